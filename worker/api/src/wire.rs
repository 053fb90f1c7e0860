//! Reads and writes MessagePack token by token. Each turn passes through here, so nothing builds a tree.

use rmp::Marker;

/// Largest integer that a float represents exactly.
const FLOAT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

/// Bytes that are not the expected MessagePack.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WireError(pub String);

/// A plain value, or the head of a list or a map.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    Nil,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    /// This many values follow.
    List(usize),
    /// This many keys follow, each with its value.
    Map(usize),
    Extension,
}

impl Token<'_> {
    /// Returns an error that names this token's kind and the `expected` one.
    pub fn unexpected(&self, expected: &str) -> WireError {
        let found = match self {
            Self::Nil => "nil",
            Self::Bool(_) => "a boolean",
            Self::Int(_) => "an integer",
            Self::Float(_) => "a float",
            Self::Text(_) => "a text",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
            Self::Extension => "an extension type",
        };
        WireError(format!("expected {expected}, found {found}"))
    }

    /// Returns an integer, or a float that stands for one exactly. JavaScript has only floats.
    pub fn as_integer(&self) -> Option<i128> {
        match *self {
            Self::Int(number) => Some(number),
            Self::Float(float) if float.fract() == 0.0 && float.abs() <= FLOAT_INTEGER_MAX => {
                Some(float as i128)
            }
            _ => None,
        }
    }
}

/// A position in MessagePack.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Reads the next token. A list or a map is never longer than the remaining bytes.
    pub fn token(&mut self) -> Result<Token<'a>, WireError> {
        Ok(match Marker::from_u8(self.array::<1>()?[0]) {
            Marker::Null => Token::Nil,
            Marker::True => Token::Bool(true),
            Marker::False => Token::Bool(false),
            Marker::FixPos(number) => Token::Int(number.into()),
            Marker::FixNeg(number) => Token::Int(number.into()),
            Marker::U8 => Token::Int(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Int(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Int(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Int(u64::from_be_bytes(self.array()?).into()),
            Marker::I8 => Token::Int(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Int(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Int(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Int(i64::from_be_bytes(self.array()?).into()),
            Marker::F32 => Token::Float(f32::from_be_bytes(self.array()?).into()),
            Marker::F64 => Token::Float(f64::from_be_bytes(self.array()?)),
            Marker::FixStr(length) => text(self.take(length.into())?),
            Marker::Str8 => text(self.sized(1)?),
            Marker::Str16 => text(self.sized(2)?),
            Marker::Str32 => text(self.sized(4)?),
            Marker::Bin8 => Token::Bytes(self.sized(1)?),
            Marker::Bin16 => Token::Bytes(self.sized(2)?),
            Marker::Bin32 => Token::Bytes(self.sized(4)?),
            Marker::FixArray(length) => Token::List(length.into()),
            Marker::Array16 => Token::List(self.length(2)?),
            Marker::Array32 => Token::List(self.length(4)?),
            Marker::FixMap(length) => Token::Map(length.into()),
            Marker::Map16 => Token::Map(self.length(2)?),
            Marker::Map32 => Token::Map(self.length(4)?),
            Marker::FixExt1 => self.extension(1)?,
            Marker::FixExt2 => self.extension(2)?,
            Marker::FixExt4 => self.extension(4)?,
            Marker::FixExt8 => self.extension(8)?,
            Marker::FixExt16 => self.extension(16)?,
            Marker::Ext8 => self.length(1).and_then(|length| self.extension(length))?,
            Marker::Ext16 => self.length(2).and_then(|length| self.extension(length))?,
            Marker::Ext32 => self.length(4).and_then(|length| self.extension(length))?,
            Marker::Reserved => return Err(WireError("the byte 0xc1 begins no value".to_owned())),
        })
    }

    /// Skips the next value with all of its parts, and returns its bytes.
    pub fn value(&mut self) -> Result<&'a [u8], WireError> {
        let (start, mut left) = (self.rest, 1_usize);
        while left > 0 {
            left = match self.token()? {
                Token::List(length) => left.saturating_add(length),
                Token::Map(length) => left.saturating_add(2 * length),
                _ => left,
            } - 1;
        }
        Ok(&start[..start.len() - self.rest.len()])
    }

    /// Reads the next value with `read`, unless it is nil.
    pub fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        match self.rest {
            [0xc0, rest @ ..] => {
                self.rest = rest;
                Ok(None)
            }
            _ => read(self).map(Some),
        }
    }

    /// Reads an integer that fits `T`.
    pub fn number<T: TryFrom<i128>>(&mut self) -> Result<T, WireError> {
        let token = self.token()?;
        let number = token.as_integer().ok_or_else(|| token.unexpected("an integer"))?;
        T::try_from(number).map_err(|_| WireError(format!("the number {number} is out of range")))
    }

    pub fn bool(&mut self) -> Result<bool, WireError> {
        match self.token()? {
            Token::Bool(value) => Ok(value),
            other => Err(other.unexpected("a boolean")),
        }
    }

    pub fn text(&mut self) -> Result<&'a str, WireError> {
        match self.token()? {
            Token::Text(text) => Ok(text),
            other => Err(other.unexpected("a text")),
        }
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        match self.token()? {
            Token::Bytes(bytes) => Ok(bytes),
            other => Err(other.unexpected("bytes")),
        }
    }

    /// Reads the head of a list, and returns its length.
    pub fn list(&mut self) -> Result<usize, WireError> {
        match self.token()? {
            Token::List(length) => Ok(length),
            other => Err(other.unexpected("a list")),
        }
    }

    /// Reads the head of a map, and returns the number of its entries.
    pub fn map(&mut self) -> Result<usize, WireError> {
        match self.token()? {
            Token::Map(length) => Ok(length),
            other => Err(other.unexpected("a map")),
        }
    }

    /// Reads a whole list.
    pub fn each<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        (0..self.list()?).map(|_| read(self)).collect()
    }

    /// Returns the bytes that are not read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or_else(truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        self.take(N)?.try_into().map_err(|_| truncated())
    }

    fn length(&mut self, width: usize) -> Result<usize, WireError> {
        let length = self.take(width)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        if length <= self.rest.len() { Ok(length) } else { Err(truncated()) }
    }

    fn sized(&mut self, width: usize) -> Result<&'a [u8], WireError> {
        let length = self.length(width)?;
        self.take(length)
    }

    fn extension(&mut self, length: usize) -> Result<Token<'a>, WireError> {
        self.take(1 + length).map(|_| Token::Extension)
    }
}

/// A text that is not UTF-8, such as one with half of a surrogate pair, counts as bytes. So it can still be skipped.
fn text(bytes: &[u8]) -> Token<'_> {
    std::str::from_utf8(bytes).map_or(Token::Bytes(bytes), Token::Text)
}

fn truncated() -> WireError {
    WireError("the value ends too early".to_owned())
}

/// Appends MessagePack to a buffer. Writing to memory can't fail, and nothing here has 4 GiB.
#[derive(Clone, Debug, Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    pub fn nil(&mut self) -> &mut Self {
        self.raw(&[0xc0])
    }

    pub fn bool(&mut self, value: bool) -> &mut Self {
        let _ = rmp::encode::write_bool(&mut self.0, value);
        self
    }

    pub fn unsigned(&mut self, number: u64) -> &mut Self {
        let _ = rmp::encode::write_uint(&mut self.0, number);
        self
    }

    pub fn signed(&mut self, number: i64) -> &mut Self {
        let _ = rmp::encode::write_sint(&mut self.0, number);
        self
    }

    pub fn float(&mut self, number: f64) -> &mut Self {
        let _ = rmp::encode::write_f64(&mut self.0, number);
        self
    }

    pub fn text(&mut self, text: &str) -> &mut Self {
        let _ = rmp::encode::write_str(&mut self.0, text);
        self
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        let _ = rmp::encode::write_bin(&mut self.0, bytes);
        self
    }

    /// Writes the head of a list.
    pub fn list(&mut self, length: usize) -> &mut Self {
        let _ = rmp::encode::write_array_len(&mut self.0, length as u32);
        self
    }

    /// Writes the head of a map.
    pub fn map(&mut self, length: usize) -> &mut Self {
        let _ = rmp::encode::write_map_len(&mut self.0, length as u32);
        self
    }

    /// Writes a value with `write`, or else nil.
    pub fn optional<T>(
        &mut self,
        value: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => write(self, value),
            None => self.nil(),
        }
    }

    /// Appends values that are encoded already.
    pub fn raw(&mut self, encoded: &[u8]) -> &mut Self {
        self.0.extend_from_slice(encoded);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_values_are_read_back() {
        let mut out = Writer::default();
        out.list(7).nil().bool(true).unsigned(u64::MAX).signed(-300).float(5.0).text("é").map(1);
        out.bytes(&[7; 300]).raw(b"\xd4\x05\x09").text("next");
        let mut reader = Reader::new(&out.0);
        assert_eq!(reader.clone().value().unwrap().len(), out.0.len() - 5);
        assert_eq!(reader.list(), Ok(7));
        assert_eq!(reader.optional(Reader::text), Ok(None));
        assert_eq!(reader.optional(Reader::bool), Ok(Some(true)));
        assert_eq!(reader.number(), Ok(u64::MAX));
        assert!(reader.clone().number::<u8>().is_err());
        assert_eq!((reader.number(), reader.number()), (Ok(-300), Ok(5)));
        assert_eq!((reader.text(), reader.map()), (Ok("é"), Ok(1)));
        assert_eq!((reader.bytes(), reader.token()), (Ok(&[7; 300][..]), Ok(Token::Extension)));
        assert_eq!(reader.list().unwrap_err().0, "expected a list, found a text");
    }

    #[test]
    fn no_bytes_make_it_panic_or_allocate() {
        for first in 0..=u8::MAX {
            for second in 0..=u8::MAX {
                let _ = Reader::new(&[first, second, 0xff, 0xff, 0xff, 0x91, 0xa1]).value();
            }
        }
        assert_eq!(Reader::new(&[0xdd, 0xff, 0xff, 0xff, 0xff]).list(), Err(truncated()));
    }
}

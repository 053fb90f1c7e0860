//! Protobuf's wire format, for code that handles messages without their schema.
//!
//! [`fields`] iterates over a message. The input is untrusted, so every length is checked. Nothing is copied.

use bytes::BufMut;
use prost::encoding::encode_varint;
use std::fmt;

/// Maximum depth of nested messages and groups.
pub(crate) const DEPTH_MAX: usize = 100;

/// One field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    pub number: u32,
    pub value: Value<'a>,
    /// The whole field, including its tag.
    pub encoded: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A string, bytes, message or packed list.
    Bytes(&'a [u8]),
    /// Any other wire type. Its value is not needed.
    Other,
}

/// A field is truncated, or has an invalid tag or value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedField {
    /// Position of the field's first byte in the message.
    pub offset: usize,
}

impl fmt::Display for MalformedField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the field at byte {} is truncated or is not valid protobuf", self.offset)
    }
}

impl std::error::Error for MalformedField {}

/// Returns the top-level fields of a message, in order. The iterator ends after the first error.
pub fn fields(message: &[u8]) -> impl Iterator<Item = Result<Field<'_>, MalformedField>> {
    let mut reader = Reader::new(message);
    std::iter::from_fn(move || {
        if reader.is_empty() {
            return None;
        }
        let offset = message.len() - reader.rest.len();
        let field = reader.field();
        if field.is_none() {
            reader.rest = &[];
        }
        Some(field.ok_or(MalformedField { offset }))
    })
}

/// Appends a field that holds bytes.
pub fn put_bytes_field(message: &mut impl BufMut, number: u32, value: &[u8]) {
    encode_varint(Wire::Bytes.tag(number), message);
    encode_varint(value.len() as u64, message);
    message.put_slice(value);
}

/// The wire type of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wire {
    Varint,
    Fixed64,
    Bytes,
    GroupStart,
    GroupEnd,
    Fixed32,
}

impl Wire {
    /// Decodes the wire type in the lower three bits of a field's tag.
    fn of(tag: u64) -> Option<Self> {
        Some(match tag & 7 {
            0 => Self::Varint,
            1 => Self::Fixed64,
            2 => Self::Bytes,
            3 => Self::GroupStart,
            4 => Self::GroupEnd,
            5 => Self::Fixed32,
            _ => return None,
        })
    }

    /// Returns the tag of a field, which precedes its value: the field's number, followed by three bits for
    /// the wire type.
    pub(crate) fn tag(self, number: u32) -> u64 {
        let wire_type = match self {
            Self::Varint => 0,
            Self::Fixed64 => 1,
            Self::Bytes => 2,
            Self::GroupStart => 3,
            Self::GroupEnd => 4,
            Self::Fixed32 => 5,
        };
        u64::from(number) << 3 | wire_type
    }
}

/// A decoded varint, and whether its encoding was as short as possible.
#[derive(Clone, Copy)]
pub(crate) struct Varint {
    pub(crate) value: u64,
    pub(crate) is_minimal: bool,
}

/// Reads values from the front of `rest`. All functions return `None` if the bytes are not a valid message.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    fn field(&mut self) -> Option<Field<'a>> {
        let start = self.rest;
        let (number, wire, _) = self.tag()?;
        let value = match wire {
            Wire::Bytes => Value::Bytes(self.bytes()?),
            _ => self.skip(number, wire).map(|()| Value::Other)?,
        };
        Some(Field { number, value, encoded: &start[..start.len() - self.rest.len()] })
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Option<Varint> {
        if let [first @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Some(Varint { value: u64::from(*first), is_minimal: true });
        }
        let mut value = 0;
        for (index, byte) in self.rest.iter().enumerate().take(10) {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.rest = &self.rest[index + 1..];
                let fits = index < 9 || *byte <= 1;
                return fits.then_some(Varint { value, is_minimal: *byte != 0 });
            }
        }
        None
    }

    /// Reads a tag. Returns the field's number, its wire type, and whether the encoding was as short as
    /// possible.
    #[inline]
    pub(crate) fn tag(&mut self) -> Option<(u32, Wire, bool)> {
        let Varint { value, is_minimal } = self.varint()?;
        let number = u32::try_from(value).ok()? >> 3;
        (number > 0).then_some((number, Wire::of(value)?, is_minimal))
    }

    #[inline]
    pub(crate) fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(taken)
    }

    /// Reads a length and returns the bytes that follow it.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.varint()?.value;
        self.take(usize::try_from(length).ok()?)
    }

    /// Reads the rest of a group, including its end tag, and returns its content.
    pub(crate) fn group(&mut self, number: u32) -> Option<&'a [u8]> {
        self.group_within(number, DEPTH_MAX)
    }

    fn group_within(&mut self, number: u32, depth: usize) -> Option<&'a [u8]> {
        let depth = depth.checked_sub(1)?;
        let content = self.rest;
        loop {
            let end = content.len() - self.rest.len();
            match self.tag()? {
                (ended, Wire::GroupEnd, _) => return (ended == number).then_some(&content[..end]),
                (inner, Wire::GroupStart, _) => drop(self.group_within(inner, depth)?),
                (inner, wire, _) => self.skip(inner, wire)?,
            }
        }
    }

    pub(crate) fn skip(&mut self, number: u32, wire: Wire) -> Option<()> {
        match wire {
            Wire::Varint => self.varint().map(drop),
            Wire::Fixed64 => self.take(8).map(drop),
            Wire::Bytes => self.bytes().map(drop),
            Wire::GroupStart => self.group(number).map(drop),
            Wire::GroupEnd => None,
            Wire::Fixed32 => self.take(4).map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn read(message: &[u8]) -> Result<Vec<(u32, Value<'_>)>, MalformedField> {
        fields(message).map(|field| field.map(|field| (field.number, field.value))).collect()
    }

    #[test]
    fn every_wire_type_is_passed_over() {
        let message = [
            0x08, 0x96, 0x01, // 1: varint
            0x11, 1, 2, 3, 4, 5, 6, 7, 8, // 2: 64 bits
            0x1a, 2, b'h', b'i', // 3: bytes
            0x23, 0x2b, 0x08, 1, 0x2c, 0x24, // 4: group with group 5
            0x35, 1, 2, 3, 4, // 6: 32 bits
        ];
        let expected = [
            (1, Value::Other),
            (2, Value::Other),
            (3, Value::Bytes(b"hi")),
            (4, Value::Other),
            (6, Value::Other),
        ];
        assert_eq!(read(&message), Ok(expected.to_vec()));
        for cut in 1..message.len() {
            let whole = [3, 12, 16, 22].contains(&cut);
            assert_eq!(read(&message[..cut]).is_ok(), whole, "cut at {cut}");
        }
    }

    #[test]
    fn broken_messages_are_refused() {
        let deep = vec![0x0b; 200];
        for bad in [
            &[0x00][..],
            &[0x02, 0],
            &[0x0c],
            &[0x0b, 0x14],
            &[0x0e],
            &[0x0f],
            &[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
            &[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02],
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 0],
            &deep,
        ] {
            assert!(read(bad).is_err(), "{bad:?} was taken");
        }
    }

    #[test]
    fn an_error_names_the_position_of_the_field() {
        assert_eq!(read(b"\x08\x01\x12\x05x"), Err(MalformedField { offset: 2 }));
    }

    #[test]
    fn random_bytes_are_accepted_exactly_if_prost_accepts_them() {
        let mut random = StdRng::seed_from_u64(0x5eed);
        for _ in 0..200_000 {
            let bytes: Vec<u8> = (0..random.random_range(0..40)).map(|_| random.random()).collect();
            assert!(fields(&bytes).count() <= bytes.len());
            let encoded: Result<Vec<_>, _> =
                fields(&bytes).map(|field| field.map(|field| field.encoded)).collect();
            // The empty message skips all fields.
            assert_eq!(encoded.is_ok(), <()>::decode(bytes.as_slice()).is_ok(), "{bytes:?}");
            if let Ok(encoded) = encoded {
                assert_eq!(encoded.concat(), bytes);
            }
        }
    }

    #[test]
    fn what_is_put_reads_back() {
        let mut message = Vec::new();
        put_bytes_field(&mut message, 536_870_911, &[7; 300]);
        put_bytes_field(&mut message, 1, b"");
        let expected = [(536_870_911, Value::Bytes(&[7; 300][..])), (1, Value::Bytes(b""))];
        assert_eq!(read(&message), Ok(expected.to_vec()));
    }
}

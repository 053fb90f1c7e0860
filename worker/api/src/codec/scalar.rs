//! Converts numbers, booleans, enums, texts and bytes, also as the keys of maps.

use super::{Failure, plan::MapKey, quoted};
use crate::wire::{Token, Writer};
use prost::encoding::{WireType, encode_varint};
use prost_reflect::Kind;
use std::{fmt, ops::RangeInclusive};

#[derive(Debug)]
pub(super) enum Scalar {
    Bool,
    Integer(Integer),
    Float,
    Double,
    String,
    Bytes,
    /// The names and numbers of the values. If a number has aliases, payloads get the first name.
    Enum(Vec<(String, i32)>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Integer {
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
}

/// A value as protobuf's wire format has it: the bits of a number, or bytes. The other part is zero.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Raw<'a> {
    pub(super) bits: u64,
    pub(super) bytes: &'a [u8],
}

/// The key of a map, ordered as in Rust. A boolean is 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key<'a> {
    Integer(i128),
    Text(&'a str),
}

impl Scalar {
    /// Returns `None` for a message.
    pub(super) fn of(kind: &Kind) -> Option<Self> {
        Some(match kind {
            Kind::Bool => Self::Bool,
            Kind::Int32 => Self::Integer(Integer::Int32),
            Kind::Int64 => Self::Integer(Integer::Int64),
            Kind::Uint32 => Self::Integer(Integer::Uint32),
            Kind::Uint64 => Self::Integer(Integer::Uint64),
            Kind::Sint32 => Self::Integer(Integer::Sint32),
            Kind::Sint64 => Self::Integer(Integer::Sint64),
            Kind::Fixed32 => Self::Integer(Integer::Fixed32),
            Kind::Fixed64 => Self::Integer(Integer::Fixed64),
            Kind::Sfixed32 => Self::Integer(Integer::Sfixed32),
            Kind::Sfixed64 => Self::Integer(Integer::Sfixed64),
            Kind::Float => Self::Float,
            Kind::Double => Self::Double,
            Kind::String => Self::String,
            Kind::Bytes => Self::Bytes,
            Kind::Enum(values) => {
                let values = &values.enum_descriptor_proto().value;
                Self::Enum(values.iter().map(|value| (value.name().to_owned(), value.number())).collect())
            }
            Kind::Message(_) => return None,
        })
    }

    pub(super) fn wire_type(&self) -> WireType {
        match self {
            Self::Float | Self::Integer(Integer::Fixed32 | Integer::Sfixed32) => WireType::ThirtyTwoBit,
            Self::Double | Self::Integer(Integer::Fixed64 | Integer::Sfixed64) => WireType::SixtyFourBit,
            Self::Bool | Self::Integer(_) | Self::Enum(_) => WireType::Varint,
            Self::String | Self::Bytes => WireType::LengthDelimited,
        }
    }

    /// Converts a payload's value.
    pub(super) fn read<'a>(&self, token: Token<'a>) -> Result<Raw<'a>, Failure> {
        let bits = match (self, token) {
            (Self::String, Token::Text(text)) => return Ok(Raw::of_bytes(text.as_bytes())),
            (Self::Bytes, Token::Bytes(bytes)) => return Ok(Raw::of_bytes(bytes)),
            (Self::Bool, Token::Bool(value)) => value.into(),
            (Self::Integer(integer), _) => integer.encode(whole(token)?)?,
            (Self::Double, _) => float(token)?.to_bits(),
            (Self::Float, _) => narrow(float(token)?)?.to_bits().into(),
            (Self::Enum(values), Token::Text(name)) => i64::from(enum_number(values, name)?) as u64,
            (Self::String | Self::Enum(_), _) => return Err(token.unexpected("a text").into()),
            (Self::Bytes, _) => return Err(token.unexpected("bytes").into()),
            (Self::Bool, _) => return Err(token.unexpected("a boolean").into()),
        };
        Ok(Raw::of_bits(bits))
    }

    /// Returns `true` if `prost` omits the value from a field without presence. It also omits -0.0.
    pub(super) fn is_zero(&self, raw: Raw) -> bool {
        match self {
            Self::Float => f32::from_bits(raw.bits as u32) == 0.0,
            Self::Double => f64::from_bits(raw.bits) == 0.0,
            _ => raw.bits == 0 && raw.bytes.is_empty(),
        }
    }

    /// Appends the value as protobuf, without its field's number.
    pub(super) fn write_protobuf(&self, raw: Raw, out: &mut Vec<u8>) {
        match self.wire_type() {
            WireType::Varint => encode_varint(raw.bits, out),
            WireType::ThirtyTwoBit => out.extend_from_slice(&(raw.bits as u32).to_le_bytes()),
            WireType::SixtyFourBit => out.extend_from_slice(&raw.bits.to_le_bytes()),
            _ => {
                encode_varint(raw.bytes.len() as u64, out);
                out.extend_from_slice(raw.bytes);
            }
        }
    }

    pub(super) fn write_payload(&self, raw: Raw, out: &mut Writer) -> Result<(), Failure> {
        match self {
            Self::Bool => out.bool(raw.bits != 0),
            Self::Integer(integer) => write_integer(integer.decode(raw.bits), out),
            Self::Float => out.float(f32::from_bits(raw.bits as u32).into()),
            Self::Double => out.float(f64::from_bits(raw.bits)),
            Self::String => out.text(utf8(raw.bytes)?),
            Self::Bytes => out.bytes(raw.bytes),
            Self::Enum(values) => match values.iter().find(|(_, number)| *number == raw.bits as i32) {
                Some((name, _)) => out.text(name),
                None => out.text(&(raw.bits as i32).to_string()),
            },
        };
        Ok(())
    }
}

impl Integer {
    /// Drops excess bits, as protobuf demands.
    pub(super) fn decode(self, bits: u64) -> i128 {
        let unzigzag = |bits: u64| i128::from((bits >> 1) as i64 ^ -((bits & 1) as i64));
        match self {
            Self::Int32 | Self::Sfixed32 => (bits as i32).into(),
            Self::Int64 | Self::Sfixed64 => (bits as i64).into(),
            Self::Uint32 | Self::Fixed32 => (bits as u32).into(),
            Self::Uint64 | Self::Fixed64 => bits.into(),
            Self::Sint32 => unzigzag((bits as u32).into()),
            Self::Sint64 => unzigzag(bits),
        }
    }

    fn encode(self, number: i128) -> Result<u64, Failure> {
        let range = self.range();
        if !range.contains(&number) {
            let (name, min, max) = (format!("{self:?}").to_lowercase(), range.start(), range.end());
            return Err(Failure::new(format!("{number} is out of range: {name} holds {min} to {max}")));
        }
        Ok(match self {
            Self::Sint32 | Self::Sint64 => (number << 1 ^ number >> 127) as u64,
            _ => number as u64,
        })
    }

    fn range(self) -> RangeInclusive<i128> {
        match self {
            Self::Int32 | Self::Sint32 | Self::Sfixed32 => i32::MIN.into()..=i32::MAX.into(),
            Self::Int64 | Self::Sint64 | Self::Sfixed64 => i64::MIN.into()..=i64::MAX.into(),
            Self::Uint32 | Self::Fixed32 => 0..=u32::MAX.into(),
            Self::Uint64 | Self::Fixed64 => 0..=u64::MAX.into(),
        }
    }
}

impl<'a> Raw<'a> {
    pub(super) fn of_bits(bits: u64) -> Self {
        Self { bits, bytes: &[] }
    }

    pub(super) fn of_bytes(bytes: &'a [u8]) -> Self {
        Self { bits: 0, bytes }
    }
}

impl MapKey {
    /// Converts a payload's key. Accepts text for all types, because JavaScript's objects have no other keys.
    pub(super) fn read<'a>(&self, token: Token<'a>) -> Result<Raw<'a>, Failure> {
        let unreadable = |text, expected| Failure::new(format!("the key {} is not {expected}", quoted(text)));
        let token = match (&self.scalar, token) {
            (Scalar::Integer(_), Token::Text(text)) => {
                Token::Int(text.parse().map_err(|_| unreadable(text, "an integer"))?)
            }
            (Scalar::Bool, Token::Text(text)) => {
                Token::Bool(text.parse().map_err(|_| unreadable(text, "\"true\" or \"false\""))?)
            }
            _ => token,
        };
        self.scalar.read(token).map_err(|failure| Failure::new(format!("in a key: {}", failure.text)))
    }

    pub(super) fn key<'a>(&self, raw: Raw<'a>) -> Result<Key<'a>, Failure> {
        Ok(match &self.scalar {
            Scalar::Integer(integer) => Key::Integer(integer.decode(raw.bits)),
            Scalar::Bool => Key::Integer((raw.bits != 0).into()),
            _ => Key::Text(utf8(raw.bytes)?),
        })
    }

    pub(super) fn write_payload(&self, key: Key, out: &mut Writer) {
        match (key, &self.scalar) {
            (Key::Text(text), _) => out.text(text),
            (Key::Integer(number), Scalar::Bool) => out.text(if number == 0 { "false" } else { "true" }),
            (Key::Integer(number), _) if self.is_text => out.text(&number.to_string()),
            (Key::Integer(number), _) => write_integer(number, out),
        };
    }
}

impl Key<'_> {
    /// Returns the key as a step of a path, without quotes.
    pub(super) fn step(&self) -> &dyn fmt::Display {
        match self {
            Self::Integer(number) => number,
            Self::Text(text) => text,
        }
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(number) => number.fmt(f),
            Self::Text(text) => f.write_str(&quoted(text)),
        }
    }
}

/// The number must fit an `i64` or a `u64`.
pub(super) fn write_integer(number: i128, out: &mut Writer) -> &mut Writer {
    if number < 0 { out.signed(number as i64) } else { out.unsigned(number as u64) }
}

fn whole(token: Token) -> Result<i128, Failure> {
    token.as_integer().ok_or_else(|| match token {
        Token::Float(float) => Failure::new(format!("expected an integer, found the float {float:?}")),
        _ => token.unexpected("an integer").into(),
    })
}

fn float(token: Token) -> Result<f64, Failure> {
    match token {
        Token::Float(float) => Ok(float),
        Token::Int(number) => Ok(number as f64),
        _ => Err(token.unexpected("a number").into()),
    }
}

fn narrow(wide: f64) -> Result<f32, Failure> {
    let narrow = wide as f32;
    if narrow.is_finite() || !wide.is_finite() {
        return Ok(narrow);
    }
    Err(Failure::new(format!("{wide:e} is out of range: float holds at most {:e}", f32::MAX)))
}

fn enum_number(values: &[(String, i32)], name: &str) -> Result<i32, Failure> {
    let known = values.iter().find(|(known, _)| known == name).map(|(_, number)| *number);
    known.or_else(|| name.parse().ok()).ok_or_else(|| {
        let names: Vec<&str> = values.iter().map(|(name, _)| name.as_str()).collect();
        Failure::new(format!("{} is not a value of the enum; use one of {}", quoted(name), names.join(", ")))
    })
}

fn utf8(bytes: &[u8]) -> Result<&str, Failure> {
    std::str::from_utf8(bytes).map_err(|_| Failure::new("the text is not UTF-8"))
}

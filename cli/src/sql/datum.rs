//! A value from the grid, whichever encoding it had. Unlike `serde_json::Value`, it never rounds a decimal.

use super::json;
use afdg_agent::{
    inspect::{JSON_DEPTH_MAX, item_to_json},
    item::{Kind, Node},
};
use afdg_schemas::Value as Avro;
use bytes::Bytes;
use data_encoding::BASE64;
use jiff::{Timestamp, fmt::temporal::Pieces, tz::Offset};
use serde::{Deserialize, Serialize};
use std::io::{self, Write};

pub type Entries = Vec<(String, Datum)>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Datum {
    Null,
    Bool(bool),
    Integer(i128),
    /// A JSON number with a point, and without an exponent.
    Decimal(String),
    Float(f64),
    Text(String),
    /// A time in RFC 3339.
    Time(String),
    /// Like `Time`, but DuckDB does not ignore the offset of a text that it is compared with.
    ZonedTime(String),
    List(Vec<Datum>),
    Object(Entries),
    Map(Entries),
    /// An entity's item. It stays in MessagePack until it is needed, because a tree takes many times the memory.
    Item(Bytes),
    /// The result of [`Datum::packed`], which saves memory in the same way.
    Packed(Bytes),
}

impl Datum {
    pub fn of_item(item: &[u8]) -> Self {
        match Node::parse(item, JSON_DEPTH_MAX) {
            Ok(root) => Self::of_node(root),
            // The JSON says why the item is unreadable.
            Err(_) => Self::of_json(&item_to_json(item).to_string()).unwrap_or(Self::Null),
        }
    }

    pub fn of_packed(packed: &[u8]) -> Self {
        postcard::from_bytes(packed).unwrap_or(Self::Null)
    }

    pub fn packed(self) -> Self {
        postcard::to_vec(&self).map_or(self, |packed| Self::Packed(packed.into()))
    }

    /// Returns `None` if the text is not JSON, or is nested too deeply.
    pub fn of_json(text: &str) -> Option<Self> {
        json::parse(text, JSON_DEPTH_MAX)
    }

    pub fn of_avro(value: Avro) -> Self {
        let entries = |all: Vec<(String, Avro)>| {
            all.into_iter().map(|(name, value)| (name, Self::of_avro(value))).collect()
        };
        match value {
            Avro::Null => Self::Null,
            Avro::Bool(value) => Self::Bool(value),
            Avro::Integer(number) => Self::Integer(number.into()),
            Avro::Decimal(digits) => json::number(&digits).unwrap_or(Self::Text(digits)),
            Avro::Float(float) => Self::Float(float),
            Avro::Text(text) => Self::Text(text),
            Avro::Time(time) => Self::ZonedTime(time),
            Avro::List(items) => Self::List(items.into_iter().map(Self::of_avro).collect()),
            Avro::Record(fields) => Self::Object(entries(fields)),
            Avro::Map(all) => Self::Map(entries(all)),
        }
    }

    /// Converts a decimal that is stored as text, such as `9.50` or `1E+3`. One with too many digits becomes a float.
    pub fn of_decimal(text: &str) -> Option<Self> {
        let float = text.parse::<f64>().ok()?;
        // A float has the digits of a short number exactly, and prints them without an exponent.
        let plain =
            if text.contains(['e', 'E']) && text.len() <= 15 { float.to_string() } else { text.to_owned() };
        match Self::of_json(&plain) {
            Some(Self::Integer(number)) if i64::try_from(number).is_err() => Some(Self::Float(float)),
            other => other.or(Some(Self::Float(float))),
        }
    }

    pub fn of_bytes(bytes: &[u8]) -> Self {
        Self::Text(BASE64.encode(bytes))
    }

    /// Converts by the shortest digits. A cast would turn 0.1 into 0.10000000149011612.
    pub fn of_f32(float: f32) -> Self {
        Self::Float(float.to_string().parse().unwrap_or(float.into()))
    }

    pub fn of_time(time: Option<Timestamp>) -> Self {
        time.map_or(Self::Null, |time| Self::Time(time.to_string()))
    }

    fn of_node(node: Node) -> Self {
        match node.kind {
            Kind::Nil => Self::Null,
            Kind::Bool(value) => Self::Bool(value),
            Kind::Unsigned(number) => Self::Integer(number.into()),
            Kind::Signed(number) => Self::Integer(number.into()),
            Kind::Wide(wide) => {
                wide.signed().map_or_else(|number| Self::Text(number.to_string()), Self::Integer)
            }
            Kind::F32(float) => Self::of_f32(float),
            Kind::F64(float) => Self::Float(float),
            Kind::Text(text) => Self::Text(text),
            Kind::Bytes(bytes) => Self::of_bytes(&bytes),
            Kind::List(nodes) => Self::List(nodes.into_iter().map(Self::of_node).collect()),
            Kind::Map(entries) => Self::of_pairs(entries),
            Kind::Extension(content) => Self::of_node(*content),
        }
    }

    /// Texts as keys make an object, integers a map, and other keys a list of entries.
    fn of_pairs(pairs: Vec<(Node, Node)>) -> Self {
        let is_object = pairs.iter().all(|(key, _)| matches!(key.kind, Kind::Text(_)));
        let is_map = pairs.iter().all(|(key, _)| matches!(key.kind, Kind::Unsigned(_) | Kind::Signed(_)));
        let pairs = pairs.into_iter().map(|(key, value)| (Self::of_node(key), Self::of_node(value)));
        if !is_object && !is_map {
            let entry =
                |(key, value)| Self::Object(vec![("key".to_owned(), key), ("value".to_owned(), value)]);
            return Self::List(pairs.map(entry).collect());
        }
        let entries = pairs.filter_map(|(key, value)| match key {
            Self::Text(name) => Some((name, value)),
            Self::Integer(number) => Some((number.to_string(), value)),
            _ => None,
        });
        if is_object { Self::Object(entries.collect()) } else { Self::Map(entries.collect()) }
    }

    pub fn to_json(&self) -> String {
        let mut json = Vec::new();
        // Writing to memory does not fail.
        let _ = self.write_json(&mut json);
        String::from_utf8_lossy(&json).into_owned()
    }

    pub fn write_json(&self, out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Null => write!(out, "null"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Integer(number) => write!(out, "{number}"),
            Self::Decimal(digits) => write!(out, "{digits}"),
            Self::Float(float) if float.is_finite() => write!(out, "{float:?}"),
            Self::Float(float) => write!(out, "\"{float}\""),
            Self::Text(text) | Self::Time(text) | Self::ZonedTime(text) => write_text(text, out),
            Self::List(items) => write_all(*b"[]", items, out, |item, out| item.write_json(out)),
            Self::Object(entries) | Self::Map(entries) => {
                write_all(*b"{}", entries, out, |(name, value), out| {
                    write_name(name, out)?;
                    value.write_json(out)
                })
            }
            Self::Item(item) => Self::of_item(item).write_json(out),
            Self::Packed(packed) => Self::of_packed(packed).write_json(out),
        }
    }
}

/// Converts a time such as `2027-01-31T09:00+01:00` to UTC. One without an offset is in UTC already.
///
/// Uses civil times, because a `jiff::Timestamp` ends before 9999-12-31.
pub fn time_in_utc(text: &str) -> Option<jiff::civil::DateTime> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC).duration_since(Offset::UTC);
    pieces.date().to_datetime(pieces.time().unwrap_or_default()).checked_sub(offset).ok()
}

/// Returns a decimal without the zeros that end its fraction, and without a point that is then last.
pub fn without_final_zeros(digits: &str) -> &str {
    if digits.contains('.') && !digits.contains(['e', 'E']) {
        digits.trim_end_matches('0').trim_end_matches('.')
    } else {
        digits
    }
}

/// Writes the members of a JSON list or object.
pub fn write_all<T>(
    [open, close]: [u8; 2],
    members: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    out.push(open);
    for (index, member) in members.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(member, out)?;
    }
    out.push(close);
    Ok(())
}

/// Writes the name of a member of a JSON object.
pub fn write_name(name: &str, out: &mut Vec<u8>) -> io::Result<()> {
    write_text(name, out)?;
    out.push(b':');
    Ok(())
}

pub fn write_text(text: &str, out: &mut Vec<u8>) -> io::Result<()> {
    Ok(serde_json::to_writer(out, text)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn items_keep_wide_integers_and_any_keys() {
        let item =
            (u64::MAX, i128::MIN, 0.1_f32, f64::NAN, BTreeMap::from([(1, "a")]), BTreeMap::from([(true, 2)]));
        assert_eq!(
            Datum::of_item(&afdg_agent::item::encode(&item).unwrap()).to_json(),
            format!(r#"[{},{},0.1,"NaN",{{"1":"a"}},[{{"key":true,"value":2}}]]"#, u64::MAX, i128::MIN)
        );
        assert!(Datum::of_item(b"\xc1").to_json().contains("unreadable"));
    }
}

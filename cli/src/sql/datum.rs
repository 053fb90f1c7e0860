//! A value from the grid, whichever encoding it had. Unlike `serde_json::Value`, it never rounds a decimal.

use afdg_agent::{
    inspect::{JSON_DEPTH_MAX, item_to_json},
    item::{Kind, Node},
};
use bytes::Bytes;
use data_encoding::BASE64;
use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use std::io::{self, Write};

/// Most digits of a decimal before and after its point. Together, they fill DuckDB's widest decimal.
const WHOLE_DIGITS_MAX: usize = 20;
const SCALE_MAX: usize = 18;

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
        postcard::to_stdvec(&self).map_or(self, |packed| Self::Packed(packed.into()))
    }

    /// Returns `None` if the text is not JSON, or is nested too deeply.
    pub fn of_json(mut text: &str) -> Option<Self> {
        serde_json::from_str::<IgnoredAny>(text).ok()?;
        take_value(&mut text, 0)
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

/// Writes the members of a JSON list or object.
pub fn write_all<T>(
    [open, close]: [u8; 2],
    members: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>) -> io::Result<()>,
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

/// Removes the next value from JSON that is known to be valid.
fn take_value(text: &mut &str, depth: usize) -> Option<Datum> {
    skip_separators(text);
    match text.as_bytes().first()? {
        b'[' | b'{' if depth == JSON_DEPTH_MAX => None,
        b'[' => {
            *text = &text[1..];
            let mut items = Vec::new();
            while !take_end(text) {
                items.push(take_value(text, depth + 1)?);
            }
            Some(Datum::List(items))
        }
        b'{' => {
            *text = &text[1..];
            let mut entries = Vec::new();
            while !take_end(text) {
                entries.push((take_text(text)?, take_value(text, depth + 1)?));
            }
            Some(Datum::Object(entries))
        }
        b'"' => take_text(text).map(Datum::Text),
        _ => {
            let end = text.find([',', ']', '}', ' ', '\t', '\r', '\n']).unwrap_or(text.len());
            let (word, rest) = text.split_at(end);
            *text = rest;
            of_word(word)
        }
    }
}

fn skip_separators(text: &mut &str) {
    *text = text.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
}

/// Removes the end of a list or an object. Returns `false` if a member follows instead.
fn take_end(text: &mut &str) -> bool {
    skip_separators(text);
    let Some(rest) = text.strip_prefix([']', '}']) else { return false };
    *text = rest;
    true
}

fn take_text(text: &mut &str) -> Option<String> {
    let all = *text;
    let mut values = serde_json::Deserializer::from_str(all).into_iter::<String>();
    let value = values.next()?.ok()?;
    *text = all.get(values.byte_offset()..)?;
    Some(value)
}

fn of_word(word: &str) -> Option<Datum> {
    let is_decimal = word.trim_start_matches('-').split_once('.').is_some_and(|(whole, fraction)| {
        whole.len() <= WHOLE_DIGITS_MAX && fraction.len() <= SCALE_MAX && !fraction.contains(['e', 'E'])
    });
    match word {
        "null" => Some(Datum::Null),
        "true" | "false" => Some(Datum::Bool(word == "true")),
        _ if is_decimal => Some(Datum::Decimal(word.to_owned())),
        _ => word.parse().ok().map(Datum::Integer).or_else(|| word.parse().ok().map(Datum::Float)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn json(datum: &Datum) -> String {
        let mut out = Vec::new();
        datum.write_json(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn json_keeps_its_digits_and_the_order_of_its_fields() {
        let text = r#"{"z":[12345678901234567890.10,-9223372036854775809,1e300],"a\"],":{"":[[],{}]},"t":"é\n:","n":null,"b":true}"#;
        assert_eq!(json(&Datum::of_json(text).unwrap()), text);
        let spaced = Datum::of_json(" {\r\n\t\"a\" : [ 1 , false ] , \"b\" : 2.5e0 } ").unwrap();
        assert_eq!(json(&spaced), r#"{"a":[1,false],"b":2.5}"#);
    }

    #[test]
    fn other_text_is_not_json() {
        let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
        for text in ["", "hello", "{\"a\":1} x", "[1,]", "{\"a\"}", "007", "\"\\ud800\"", deep.as_str()] {
            assert_eq!(Datum::of_json(text), None, "{text}");
        }
    }

    #[test]
    fn items_keep_wide_integers_and_any_keys() {
        let item =
            (u64::MAX, i128::MIN, 0.1_f32, f64::NAN, BTreeMap::from([(1, "a")]), BTreeMap::from([(true, 2)]));
        assert_eq!(
            json(&Datum::of_item(&afdg_agent::item::encode(&item).unwrap())),
            format!(r#"[{},{},0.1,"NaN",{{"1":"a"}},[{{"key":true,"value":2}}]]"#, u64::MAX, i128::MIN)
        );
        assert!(json(&Datum::of_item(b"\xc1")).contains("unreadable"));
    }
}

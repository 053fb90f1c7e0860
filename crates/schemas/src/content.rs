//! A decoded key or value.

use prost_reflect::{DynamicMessage, ReflectMessage, SerializeOptions};
use std::borrow::Cow;

#[derive(Debug)]
pub enum Content<'a> {
    /// Not checked.
    Json(&'a [u8]),
    Protobuf(DynamicMessage),
    /// With the full name of its record, if it is one.
    Avro(Option<String>, Value),
}

/// A value of Avro, with its logical type. A union is the value of its branch, and bytes are text in Base64.
#[derive(Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Integer(i64),
    /// A JSON number without an exponent.
    Decimal(String),
    Float(f64),
    Text(String),
    /// RFC 3339, in UTC.
    Time(String),
    List(Vec<Value>),
    Record(Vec<(String, Value)>),
    /// Ordered by key.
    Map(Vec<(String, Value)>),
}

impl Content<'_> {
    /// Returns the full name of the protobuf message or the Avro record.
    pub fn name(&self) -> Option<String> {
        match self {
            Self::Json(_) => None,
            Self::Protobuf(message) => Some(message.descriptor().full_name().to_owned()),
            Self::Avro(name, _) => name.clone(),
        }
    }

    /// Converts to JSON, with the schema's own names of fields.
    pub fn to_json(&self) -> Result<Cow<'_, [u8]>, String> {
        let mut json = Vec::new();
        match self {
            Self::Json(json) => return Ok(Cow::Borrowed(json)),
            Self::Protobuf(message) => {
                let options = SerializeOptions::new()
                    .use_proto_field_name(true)
                    .skip_default_fields(false)
                    .stringify_64_bit_integers(false);
                let written =
                    message.serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options);
                written.map_err(|error| error.to_string())?;
            }
            Self::Avro(_, value) => value.write_json(&mut json),
        }
        Ok(json.into())
    }

    /// Returns the text that a key stands for: a string without its quotes, and anything else as JSON.
    pub fn to_key(&self) -> Result<String, String> {
        let json = self.to_json()?;
        serde_json::from_slice(&json)
            .or_else(|_| String::from_utf8(json.into_owned()).map_err(|error| error.to_string()))
    }
}

impl Value {
    fn write_json(&self, out: &mut Vec<u8>) {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let text = match self {
            Self::Null => "null".to_owned(),
            Self::Bool(value) => value.to_string(),
            Self::Integer(number) => number.to_string(),
            Self::Decimal(digits) => digits.clone(),
            Self::Float(float) if float.is_finite() => format!("{float:?}"),
            // As in protobuf's mapping.
            Self::Float(float) => quoted(&float.to_string().replace("inf", "Infinity")),
            Self::Text(text) | Self::Time(text) => quoted(text),
            Self::List(items) => {
                return write_members(*b"[]", items.iter().map(|item| (String::new(), item)), out);
            }
            Self::Record(entries) | Self::Map(entries) => {
                return write_members(
                    *b"{}",
                    entries.iter().map(|(name, value)| (quoted(name) + ":", value)),
                    out,
                );
            }
        };
        out.extend(text.bytes());
    }
}

fn write_members<'a>(
    [open, close]: [u8; 2],
    members: impl Iterator<Item = (String, &'a Value)>,
    out: &mut Vec<u8>,
) {
    out.push(open);
    for (index, (prefix, value)) in members.enumerate() {
        out.extend((index > 0).then_some(b',').into_iter().chain(prefix.bytes()));
        value.write_json(out);
    }
    out.push(close);
}

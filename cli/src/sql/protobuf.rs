//! Protobuf messages as rows: with the names of the `.proto` file, default values, and the names of enums.

use super::{
    datum::{Datum, Entries},
    shape::Shape,
};
use afdg_plain_json::{DECIMAL, JsonOptions, Note};
use afdg_types::marks;
use jiff::{SignedDuration, civil};
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};

const TIMESTAMP: &str = "google.protobuf.Timestamp";
/// The messages that stand for arbitrary JSON.
const JSON_MESSAGES: [&str; 3] =
    ["google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue"];
/// Nested messages whose fields are taken from the descriptors. The types of further ones are inferred from the values.
const NESTED_MESSAGES_MAX: usize = 128;

pub fn entries_of(message: &DynamicMessage) -> Entries {
    let entry = |field: FieldDescriptor| {
        let is_absent = field.supports_presence() && !message.has_field(&field);
        let datum = if is_absent { Datum::Null } else { datum_of(&message.get_field(&field), &field.kind()) };
        (field.name().to_owned(), if is_decimal(&field) { with_decimals(datum) } else { datum })
    };
    let descriptor = message.descriptor();
    descriptor.fields().filter(|field| field.number() != marks::FIELD).map(entry).collect()
}

pub fn shape_of(message: &MessageDescriptor) -> Shape {
    Shapes { parents: Vec::new(), nested: 0 }.of_message(message)
}

fn is_decimal(field: &FieldDescriptor) -> bool {
    field.field_descriptor_proto().options.is_some() && Note::of(&field.options()).format == DECIMAL
}

/// Returns the field of a message that only wraps a nested list or a nullable item.
fn wrapped(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let is_wrapper = message.descriptor_proto().options.is_some() && JsonOptions::of(message).unwrap;
    message.fields().next().filter(|_| is_wrapper && message.fields().len() == 1)
}

fn with_decimals(datum: Datum) -> Datum {
    match datum {
        Datum::Text(text) if text.is_empty() => Datum::Null,
        Datum::Text(text) => Datum::of_decimal(&text).unwrap_or(Datum::Text(text)),
        Datum::List(items) => Datum::List(items.into_iter().map(with_decimals).collect()),
        Datum::Map(entries) => {
            Datum::Map(entries.into_iter().map(|(key, value)| (key, with_decimals(value))).collect())
        }
        other => other,
    }
}

fn datum_of(value: &Value, kind: &Kind) -> Datum {
    match value {
        Value::Bool(value) => Datum::Bool(*value),
        Value::I32(number) => Datum::Integer((*number).into()),
        Value::I64(number) => Datum::Integer((*number).into()),
        Value::U32(number) => Datum::Integer((*number).into()),
        Value::U64(number) => Datum::Integer((*number).into()),
        Value::F32(float) => Datum::of_f32(*float),
        Value::F64(float) => Datum::Float(*float),
        Value::String(text) => Datum::Text(text.clone()),
        Value::Bytes(bytes) => Datum::of_bytes(bytes),
        Value::EnumNumber(number) => {
            let known = kind.as_enum().and_then(|values| values.get_value(*number));
            Datum::Text(known.map_or_else(|| number.to_string(), |known| known.name().to_owned()))
        }
        Value::Message(message) => datum_of_message(message),
        Value::List(values) => Datum::List(values.iter().map(|value| datum_of(value, kind)).collect()),
        Value::Map(entries) => {
            let kind = map_value_kind(kind);
            Datum::Map(entries.iter().map(|(key, value)| (text_of(key), datum_of(value, &kind))).collect())
        }
    }
}

fn datum_of_message(message: &DynamicMessage) -> Datum {
    let descriptor = message.descriptor();
    if JSON_MESSAGES.contains(&descriptor.full_name()) {
        let json = serde_json::to_string(message).ok();
        return json.and_then(|json| Datum::of_json(&json)).unwrap_or(Datum::Null);
    }
    if descriptor.full_name() == TIMESTAMP {
        let seconds = message.get_field_by_name("seconds").and_then(|seconds| seconds.as_i64());
        let nanos = message.get_field_by_name("nanos").and_then(|nanos| nanos.as_i32());
        return seconds
            .zip(nanos)
            .and_then(|(seconds, nanos)| time_of(seconds, nanos))
            .unwrap_or(Datum::Null);
    }
    let mut entries = entries_of(message);
    match entries.pop_if(|_| wrapped(&descriptor).is_some()) {
        Some((_, datum)) => datum,
        None => Datum::Object(entries),
    }
}

/// A `jiff::Timestamp` ends before 9999-12-31, which often stands for "never".
fn time_of(seconds: i64, nanos: i32) -> Option<Datum> {
    let time = civil::date(1970, 1, 1).at(0, 0, 0, 0).checked_add(SignedDuration::from_secs(seconds)).ok()?;
    let time = time.checked_add(SignedDuration::from_nanos(nanos.into())).ok()?;
    Some(Datum::Time(format!("{time}Z")))
}

fn text_of(key: &MapKey) -> String {
    match key {
        MapKey::Bool(value) => value.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

fn map_value_kind(entry: &Kind) -> Kind {
    entry.as_message().map_or(Kind::String, |entry| entry.map_entry_value_field().kind())
}

/// Walks through descriptors, which can be recursive.
struct Shapes {
    parents: Vec<MessageDescriptor>,
    nested: usize,
}

impl Shapes {
    fn of_message(&mut self, message: &MessageDescriptor) -> Shape {
        self.parents.push(message.clone());
        let fields = message.fields().filter(|field| field.number() != marks::FIELD);
        let shape = match wrapped(message).filter(|_| self.parents.len() > 1) {
            Some(only) => self.of_field(&only),
            None => Shape::object(fields.map(|field| (field.name().to_owned(), self.of_field(&field)))),
        };
        self.parents.pop();
        shape
    }

    fn of_field(&mut self, field: &FieldDescriptor) -> Shape {
        let kind = if field.is_map() { map_value_kind(&field.kind()) } else { field.kind() };
        let shape = if is_decimal(field) { Shape::Decimal(0) } else { self.of_kind(kind) };
        if field.is_map() {
            return Shape::Map(Box::new(shape));
        }
        if field.is_list() { Shape::List(Box::new(shape)) } else { shape }
    }

    fn of_kind(&mut self, kind: Kind) -> Shape {
        match kind {
            Kind::Bool => Shape::Bool,
            Kind::Float | Kind::Double => Shape::Float,
            Kind::String | Kind::Bytes | Kind::Enum(_) => Shape::Text,
            Kind::Message(message) if message.full_name() == TIMESTAMP => Shape::Time,
            Kind::Message(message) if JSON_MESSAGES.contains(&message.full_name()) => Shape::Json,
            Kind::Message(message) if self.parents.contains(&message) => Shape::Unknown,
            Kind::Message(message) => {
                self.nested += 1;
                if self.nested > NESTED_MESSAGES_MAX { Shape::Unknown } else { self.of_message(&message) }
            }
            // A `uint64` above 2^63 widens its column when it occurs.
            _ => Shape::Integer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_day_of_protobuf_is_a_time() {
        assert_eq!(
            time_of(253_402_300_799, 500_000_000),
            Some(Datum::Time("9999-12-31T23:59:59.5Z".to_owned()))
        );
        assert_eq!([time_of(i64::MAX, 0), time_of(i64::MIN, 0)], [None, None]);
    }
}

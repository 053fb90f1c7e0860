//! The JSON schemas of protobuf messages.

use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

const SIGNED: &str = "^-?[0-9]{1,19}$";
const UNSIGNED: &str = "^[0-9]{1,20}$";

/// Collects the schemas of messages and enums, which others refer to by name.
pub(super) struct Schemas {
    prefix: String,
    /// `null` for the messages in `pending`.
    by_name: Map<String, Value>,
    /// Messages that are referred to, but not described yet. A list, because messages can be nested without limit.
    pending: Vec<MessageDescriptor>,
}

impl Schemas {
    pub(super) fn new(prefix: String) -> Self {
        Self { prefix, by_name: Map::new(), pending: Vec::new() }
    }

    /// Returns all schemas that were referred to, by name.
    pub(super) fn finish(mut self) -> Map<String, Value> {
        while let Some(message) = self.pending.pop() {
            let schema = self.describe(&message);
            self.by_name.insert(format!("{}{}", self.prefix, message.full_name()), schema);
        }
        self.by_name
    }

    pub(super) fn of_message(&mut self, message: &MessageDescriptor) -> Value {
        if let Some(schema) = self.of_well_known(message) {
            return schema;
        }
        let name = format!("{}{}", self.prefix, message.full_name());
        if !self.by_name.contains_key(&name) {
            self.by_name.insert(name.clone(), Value::Null);
            self.pending.push(message.clone());
        }
        reference(&name)
    }

    pub(super) fn of_field(&mut self, field: &FieldDescriptor) -> Value {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let values = self.of_kind(&entry.map_entry_value_field().kind());
                let keys = match entry.map_entry_key_field().kind() {
                    Kind::String => return json!({ "type": "object", "additionalProperties": values }),
                    Kind::Bool => "^(true|false)$",
                    Kind::Uint32 | Kind::Fixed32 | Kind::Uint64 | Kind::Fixed64 => UNSIGNED,
                    _ => SIGNED,
                };
                json!({ "type": "object", "propertyNames": { "pattern": keys }, "additionalProperties": values })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.of_kind(&kind) }),
            kind => self.of_kind(&kind),
        }
    }

    fn of_kind(&mut self, kind: &Kind) -> Value {
        let float = |format: &str| {
            let special = json!({ "type": "string", "enum": ["NaN", "Infinity", "-Infinity"] });
            json!({ "anyOf": [{ "type": "number", "format": format }, special] })
        };
        match kind {
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
                json!({ "type": "integer", "format": "int32", "minimum": i32::MIN, "maximum": i32::MAX })
            }
            Kind::Uint32 | Kind::Fixed32 => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({ "type": "string", "format": "int64", "pattern": SIGNED })
            }
            Kind::Uint64 | Kind::Fixed64 => {
                json!({ "type": "string", "format": "uint64", "pattern": UNSIGNED })
            }
            Kind::Float => float("float"),
            Kind::Double => float("double"),
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "format": "byte", "contentEncoding": "base64" }),
            Kind::Enum(one) => self.of_enum(one),
            Kind::Message(message) => self.of_message(message),
        }
    }

    fn of_enum(&mut self, one: &EnumDescriptor) -> Value {
        if one.full_name() == "google.protobuf.NullValue" {
            return json!({ "type": "null" });
        }
        let name = format!("{}{}", self.prefix, one.full_name());
        let values: Vec<_> = one.values().map(|value| value.name().to_owned()).collect();
        self.by_name.insert(name.clone(), json!({ "type": "string", "enum": values }));
        reference(&name)
    }

    /// Returns the schema of a message that has a form of its own in JSON.
    fn of_well_known(&mut self, message: &MessageDescriptor) -> Option<Value> {
        Some(match message.full_name().strip_prefix("google.protobuf.")? {
            "Timestamp" => json!({ "type": "string", "format": "date-time" }),
            "Duration" => json!({ "type": "string", "pattern": r"^-?[0-9]{1,12}(\.[0-9]{1,9})?s$" }),
            "FieldMask" => json!({ "type": "string" }),
            "Struct" => json!({ "type": "object" }),
            "ListValue" => json!({ "type": "array", "items": {} }),
            "Value" => json!({}),
            "Any" => json!({ "type": "object", "properties": { "@type": { "type": "string" } } }),
            "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" | "FloatValue" | "DoubleValue"
            | "BoolValue" | "StringValue" | "BytesValue" => {
                let kind = message.get_field(1)?.kind();
                kind.as_message().is_none().then(|| self.of_kind(&kind))?
            }
            _ => return None,
        })
    }

    fn describe(&mut self, message: &MessageDescriptor) -> Value {
        let (mut properties, mut exclusions) = (Map::new(), Map::new());
        for field in message.fields() {
            properties.insert(field.json_name().to_owned(), self.of_field(&field));
            let Some(oneof) = field.containing_oneof() else { continue };
            let others = oneof.fields().filter(|other| other.number() != field.number());
            let others: Vec<_> = others.map(|other| json!({ "required": [other.json_name()] })).collect();
            if !others.is_empty() {
                exclusions.insert(field.json_name().to_owned(), json!({ "not": { "anyOf": others } }));
            }
        }
        let mut schema = json!({ "type": "object", "properties": properties, "additionalProperties": false });
        if !exclusions.is_empty() {
            schema["dependentSchemas"] = Value::Object(exclusions);
        }
        schema
    }
}

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

//! The JSON schemas of protobuf messages.

use afdg_plain_json::{JsonOptions, Note};
use afdg_types::marks;
use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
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

    /// Returns the schema of a request. Only here are unknown fields forbidden: a message's own schema also describes
    /// responses, which may get new fields.
    pub(super) fn of_request(&mut self, message: &MessageDescriptor) -> Value {
        let (schema, json) = (self.of_message(message), JsonOptions::of(message));
        if json.unwrap || !json.tag.is_empty() || schema.get("$ref").is_none() {
            return schema;
        }
        let fields = message.fields().filter(|field| field.number() != marks::FIELD);
        let names = Vec::from_iter(fields.map(|field| field.json_name().to_owned()));
        match names.is_empty() {
            true => json!({ "allOf": [schema], "maxProperties": 0 }),
            false => json!({ "allOf": [schema], "propertyNames": { "enum": names } }),
        }
    }

    /// Returns all schemas that were referred to, by name.
    pub(super) fn finish(mut self) -> Map<String, Value> {
        while let Some(message) = self.pending.pop() {
            let schema = with_comment(self.describe(&message), &message.parent_file(), message.path());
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
        let note = Note::of(&field.options());
        let mut schema = self.of_content(field, &note);
        if note.is_tracked && field.supports_presence() {
            schema = or_null(schema);
        }
        with_comment(schema, &field.parent_file(), field.path())
    }

    fn of_content(&mut self, field: &FieldDescriptor, note: &Note) -> Value {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let values = self.of_element(&entry.map_entry_value_field().kind(), note);
                let keys = match entry.map_entry_key_field().kind() {
                    Kind::String => return json!({ "type": "object", "additionalProperties": values }),
                    Kind::Bool => "^(true|false)$",
                    Kind::Uint32 | Kind::Fixed32 | Kind::Uint64 | Kind::Fixed64 => UNSIGNED,
                    _ => SIGNED,
                };
                json!({ "type": "object", "propertyNames": { "pattern": keys }, "additionalProperties": values })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.of_element(&kind, note) }),
            kind => self.of_element(&kind, note),
        }
    }

    fn of_element(&mut self, kind: &Kind, note: &Note) -> Value {
        let mut schema = self.of_kind(kind);
        if *kind == Kind::String && !note.values.is_empty() {
            schema["enum"] = note.values.clone().into();
        } else if *kind == Kind::String && !note.format.is_empty() {
            schema["format"] = note.format.clone().into();
        }
        schema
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
        let json = JsonOptions::of(message);
        let (members, others): (Vec<_>, Vec<_>) = message
            .fields()
            .filter(|field| field.number() != marks::FIELD)
            .partition(|field| field.containing_oneof().is_some_and(|oneof| !oneof.is_synthetic()));
        match others.first() {
            Some(only) if json.unwrap && only.field_descriptor_proto().proto3_optional() => {
                or_null(self.of_field(only))
            }
            Some(only) if json.unwrap => self.of_field(only),
            None if json.unwrap => {
                json!({ "anyOf": Vec::from_iter(members.iter().map(|field| self.of_member(field))) })
            }
            _ if json.tag.is_empty() => self.of_fields([members, others].concat()),
            _ => {
                let variants = members.iter().filter_map(|field| self.of_variant(field, &json, &others));
                json!({ "oneOf": Vec::from_iter(variants) })
            }
        }
    }

    /// Returns the schema of a member of a union without a tag.
    fn of_member(&mut self, field: &FieldDescriptor) -> Value {
        if field.kind() == Kind::Int64 {
            json!({ "type": "integer", "format": "int64" })
        } else {
            self.of_field(field)
        }
    }

    /// Returns the schema of a member of a union with a tag. `outer` are the fields beside the oneof.
    fn of_variant(
        &mut self,
        field: &FieldDescriptor,
        json: &JsonOptions,
        outer: &[FieldDescriptor],
    ) -> Option<Value> {
        let variant = field.kind().as_message()?.clone();
        let mut schema = self.of_fields(outer.iter().cloned().chain(variant.fields()).collect());
        let own = variant.get_field_by_name(&json.tag).or_else(|| variant.get_field_by_json_name(&json.tag));
        let tag = own.as_ref().map_or(&*json.tag, FieldDescriptor::json_name);
        if own.is_none() {
            let cases = json.cases.iter().filter(|(_, name)| *name == field.name()).map(|(text, _)| text);
            schema["properties"][tag] = json!({ "type": "string", "enum": Vec::from_iter(cases) });
        }
        let others = schema["required"].as_array().into_iter().flatten().filter(|name| *name != tag).cloned();
        schema["required"] = [tag.into()].into_iter().chain(others).collect();
        schema["title"] = variant.name().into();
        Some(with_comment(schema, &variant.parent_file(), variant.path()))
    }

    fn of_fields(&mut self, fields: Vec<FieldDescriptor>) -> Value {
        let (mut properties, mut exclusions, mut required) = (Map::new(), Map::new(), Vec::new());
        for field in fields {
            properties.insert(field.json_name().to_owned(), self.of_field(&field));
            required.extend(Note::of(&field.options()).is_required.then(|| field.json_name().to_owned()));
            let Some(oneof) = field.containing_oneof() else { continue };
            let others = oneof.fields().filter(|other| other.number() != field.number());
            let others: Vec<_> = others.map(|other| json!({ "required": [other.json_name()] })).collect();
            if !others.is_empty() {
                exclusions.insert(field.json_name().to_owned(), json!({ "not": { "anyOf": others } }));
            }
        }
        let mut schema = json!({ "type": "object", "properties": properties });
        if !required.is_empty() {
            schema["required"] = required.into();
        }
        if !exclusions.is_empty() {
            schema["dependentSchemas"] = Value::Object(exclusions);
        }
        schema
    }
}

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Returns the comment above the definition at `path`.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> Option<String> {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let lines = locations.find(|location| location.path == path)?.leading_comments().lines();
    let text = Vec::from_iter(lines.map(|line| line.strip_prefix(' ').unwrap_or(line))).join("\n");
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

fn with_comment(mut schema: Value, file: &FileDescriptor, path: &[i32]) -> Value {
    if let Some(text) = comment(file, path) {
        schema["description"] = text.into();
    }
    schema
}

fn or_null(schema: Value) -> Value {
    json!({ "anyOf": [schema, { "type": "null" }] })
}

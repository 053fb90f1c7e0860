//! Translates files with an edition, such as `edition = "2023"`, to equivalent `proto3` files.
//!
//! `protoc` and `buf` support editions. The parser in this crate and the libraries that read descriptors do
//! not. All clients that get the files by reflection support `proto3`.

use crate::Error;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, UnknownField, Value, prost::Message};

/// `EDITION_2023` and `EDITION_2024` of `google.protobuf.Edition`. Their features have the same defaults.
const EDITIONS: [i32; 2] = [1_000, 1_001];
/// Values of enums in `google.protobuf.FieldDescriptorProto`.
const LABEL_REPEATED: i32 = 3;
const TYPE_STRING: i32 = 9;
const TYPE_GROUP: i32 = 10;
const TYPE_MESSAGE: i32 = 11;
const TYPE_BYTES: i32 = 12;
/// Numbers of the options `(afdg.key)` and `(afdg.cursor)`.
const PLAIN_STRING_OPTIONS: [u32; 2] = [50_903, 50_906];

/// The features of a field that affect messages, with the numbers of `google.protobuf.FeatureSet`.
#[derive(Clone, Copy)]
struct Features {
    field_presence: i32,
    repeated_field_encoding: i32,
    message_encoding: i32,
}

/// Features of a file that does not set any.
const DEFAULT: Features =
    Features { field_presence: EXPLICIT, repeated_field_encoding: PACKED, message_encoding: LENGTH_PREFIXED };
const EXPLICIT: i32 = 1;
const LEGACY_REQUIRED: i32 = 3;
const PACKED: i32 = 1;
const LENGTH_PREFIXED: i32 = 1;

/// Translates an encoded `google.protobuf.FileDescriptorSet`. The returned set contains no file
/// with an edition.
pub(crate) fn to_proto3(set: &[u8]) -> Result<Vec<u8>, Error> {
    let name = "google.protobuf.FileDescriptorSet";
    let unreadable = |error: &dyn std::fmt::Display| Error::Descriptors(error.to_string());
    let descriptor = DescriptorPool::global().get_message_by_name(name).ok_or_else(|| unreadable(&name))?;
    let mut set = DynamicMessage::decode(descriptor, set).map_err(|error| unreadable(&error))?;
    for file in each(&mut set, "file") {
        if text(file, "syntax") == "editions" {
            let name = text(file, "name");
            translate_file(file).map_err(|problem| Error::Edition { file: name, problem })?;
        }
    }
    Ok(set.encode_to_vec())
}

fn translate_file(file: &mut DynamicMessage) -> Result<(), String> {
    if !EDITIONS.contains(&number(file, "edition")) {
        return Err("its edition is not supported; use 2023 or 2024".to_owned());
    }
    let features = DEFAULT.within(file);
    file.clear_field_by_name("edition");
    file.set_field_by_name("syntax", Value::String("proto3".to_owned()));
    drop_features(file);
    for message in each(file, "message_type") {
        translate_message(message, features)?;
    }
    each(file, "enum_type").try_for_each(translate_enum)?;
    for extension in each(file, "extension") {
        translate_field(extension, features)?;
    }
    for service in each(file, "service") {
        drop_features(service);
        each(service, "method").for_each(drop_features);
    }
    Ok(())
}

fn translate_message(message: &mut DynamicMessage, features: Features) -> Result<(), String> {
    drop_features(message);
    each(message, "oneof_decl").for_each(drop_features);
    each(message, "extension_range").for_each(drop_features);
    each(message, "enum_type").try_for_each(translate_enum)?;
    for nested in each(message, "nested_type") {
        translate_message(nested, features)?;
    }
    for extension in each(message, "extension") {
        translate_field(extension, features)?;
    }
    let is_map_entry = options(message).is_some_and(|options| flag(&options, "map_entry"));
    // In `proto3`, each optional field is in a separate oneof, and these follow the declared oneofs.
    let declared = each(message, "oneof_decl").count();
    let mut optional = Vec::new();
    for field in each(message, "field") {
        if translate_field(field, features)? && !is_map_entry {
            field.set_field_by_name("proto3_optional", Value::Bool(true));
            field.set_field_by_name("oneof_index", Value::I32((declared + optional.len()) as i32));
            optional.push(text(field, "name"));
        }
    }
    // The names that the new oneofs must not have.
    let taken: Vec<String> = ["field", "oneof_decl"]
        .into_iter()
        .flat_map(|names| each(message, names).map(|named| text(named, "name")).collect::<Vec<_>>())
        .collect();
    for field in optional {
        let mut name = format!("_{field}");
        while taken.contains(&name) {
            name.insert(0, 'X');
        }
        add_oneof(message, name);
    }
    Ok(())
}

/// Translates a field of a file with an edition to an equivalent `proto3` field.
///
/// Returns `true` if the caller must mark the field as `optional`, because the field would otherwise lose its
/// explicit presence.
fn translate_field(field: &mut DynamicMessage, inherited: Features) -> Result<bool, String> {
    let features = inherited.within(field);
    drop_features(field);
    let name = text(field, "name");
    let (label, kind) = (number(field, "label"), number(field, "type"));
    let is_message = matches!(kind, TYPE_MESSAGE | TYPE_GROUP);
    let refuse = |problem: &str| Err(format!("its field '{name}' {problem}"));
    if kind == TYPE_GROUP || (is_message && features.message_encoding != LENGTH_PREFIXED) {
        return refuse("has the message encoding DELIMITED");
    }
    if field.has_field_by_name("default_value") {
        return refuse("declares a default value");
    }
    if label == LABEL_REPEATED {
        let is_packable = !is_message && !matches!(kind, TYPE_STRING | TYPE_BYTES);
        if is_packable && features.repeated_field_encoding != PACKED {
            let options = field.get_field_by_name_mut("options").and_then(Value::as_message_mut);
            options.into_iter().for_each(|options| options.set_field_by_name("packed", Value::Bool(false)));
        }
        return Ok(false);
    }
    // Fields of an edition have explicit presence by default, but a key or a cursor must not be `optional`: an
    // empty one already means that there is none.
    let is_plain = options(field).is_some_and(|options| options.unknown_fields().any(marks_plain_string));
    match features.field_presence {
        LEGACY_REQUIRED => refuse("has the presence LEGACY_REQUIRED"),
        EXPLICIT if !is_plain => {
            Ok(!is_message && !field.has_field_by_name("oneof_index") && !field.has_field_by_name("extendee"))
        }
        _ => Ok(false),
    }
}

/// Returns `true` for the options `(afdg.key) = true` and `(afdg.cursor) = true`.
fn marks_plain_string(option: &UnknownField) -> bool {
    let mut encoded = Vec::new();
    option.encode(&mut encoded);
    PLAIN_STRING_OPTIONS.contains(&option.number()) && encoded.last() == Some(&1)
}

fn translate_enum(declared: &mut DynamicMessage) -> Result<(), String> {
    drop_features(declared);
    each(declared, "value").for_each(drop_features);
    let first = each(declared, "value").next().map(|first| number(first, "number"));
    match first {
        Some(0) => Ok(()),
        _ => Err(format!("the first value of its enum '{}' is not 0", text(declared, "name"))),
    }
}

impl Features {
    /// Returns the features that apply to an element, whose own options override the inherited ones.
    fn within(self, element: &DynamicMessage) -> Self {
        let features = options(element).filter(|options| options.has_field_by_name("features"));
        let features = features.and_then(|options| Some(options.get_field_by_name("features")?.into_owned()));
        let Some(Value::Message(own)) = features else { return self };
        let or = |name, inherited| if own.has_field_by_name(name) { number(&own, name) } else { inherited };
        Self {
            field_presence: or("field_presence", self.field_presence),
            repeated_field_encoding: or("repeated_field_encoding", self.repeated_field_encoding),
            message_encoding: or("message_encoding", self.message_encoding),
        }
    }
}

/// Declares a oneof at the end of the message's list.
fn add_oneof(message: &mut DynamicMessage, name: String) {
    let Some(field) = message.descriptor().get_field_by_name("oneof_decl") else { return };
    let prost_reflect::Kind::Message(descriptor) = field.kind() else { return };
    let mut oneof = DynamicMessage::new(descriptor);
    oneof.set_field_by_name("name", Value::String(name));
    if let Some(oneofs) = message.get_field_mut(&field).as_list_mut() {
        oneofs.push(Value::Message(oneof));
    }
}

fn options(element: &DynamicMessage) -> Option<DynamicMessage> {
    if !element.has_field_by_name("options") {
        return None;
    }
    element.get_field_by_name("options")?.as_message().cloned()
}

/// Removes the option `features`, which exists only in files with an edition.
fn drop_features(element: &mut DynamicMessage) {
    if element.has_field_by_name("options")
        && let Some(options) = element.get_field_by_name_mut("options").and_then(Value::as_message_mut)
    {
        options.clear_field_by_name("features");
    }
}

/// Returns the messages in the repeated field with this name.
fn each<'a>(message: &'a mut DynamicMessage, field: &str) -> impl Iterator<Item = &'a mut DynamicMessage> {
    let list = message.get_field_by_name_mut(field).and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}

fn text(message: &DynamicMessage, field: &str) -> String {
    let value = message.get_field_by_name(field);
    value.and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

fn number(message: &DynamicMessage, field: &str) -> i32 {
    let value = message.get_field_by_name(field);
    value.and_then(|value| value.as_enum_number().or(value.as_i32())).unwrap_or_default()
}

fn flag(message: &DynamicMessage, field: &str) -> bool {
    message.get_field_by_name(field).and_then(|value| value.as_bool()).unwrap_or_default()
}

//! Protobuf's rules for names.

use crate::text::is_identifier;
use afdg_agent_build::reading::OPTIONS_PROTO_NAME;
use heck::ToSnakeCase;

pub(super) const HTTP_REQUEST: &str = afdg_types::http::REQUEST_MESSAGE;
pub(super) const RECORD: &str = "afdg.Record";
pub(super) const TIMESTAMP: &str = "google.protobuf.Timestamp";
pub(super) const VALUE: &str = "google.protobuf.Value";

/// Words that protobuf's parser does not take as the start of a type's name.
#[rustfmt::skip]
const KEYWORDS: [&str; 32] = [
    "bool", "bytes", "double", "enum", "export", "extend", "extensions", "fixed32", "fixed64", "float", "group", "int32",
    "int64", "local", "map", "message", "oneof", "option", "optional", "repeated", "required", "reserved", "returns",
    "rpc", "sfixed32", "sfixed64", "sint32", "sint64", "stream", "string", "uint32", "uint64",
];

pub(super) fn package_of(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or("", |(package, _)| package)
}

pub(super) fn short_name(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or(full_name, |(_, name)| name)
}

/// Returns the rule that the full name of a generated service or message breaks.
pub(super) fn check_full_name(name: &str) -> Result<(), &'static str> {
    let package = package_of(name);
    if package.is_empty() {
        Err("has no package; write a name such as bank.v1.Wallet")
    } else if !name.split('.').all(is_identifier) {
        Err("is no protobuf name; use only ASCII letters, digits and '_', and begin each part with a letter")
    } else if package == "afdg" || package == "google.protobuf" {
        Err("is in a built-in package; use your own package")
    } else {
        Ok(())
    }
}

/// Returns the built-in file that defines a message.
pub(super) fn built_in_file(name: &str) -> Option<&'static str> {
    if [RECORD, "afdg.Record.Header", HTTP_REQUEST, "afdg.HttpResponse"].contains(&name) {
        return Some(OPTIONS_PROTO_NAME);
    }
    Some(match name.strip_prefix("google.protobuf.")? {
        "Any" => "google/protobuf/any.proto",
        "Duration" => "google/protobuf/duration.proto",
        "Empty" => "google/protobuf/empty.proto",
        "FieldMask" => "google/protobuf/field_mask.proto",
        "ListValue" | "Struct" | "Value" => "google/protobuf/struct.proto",
        "Timestamp" => "google/protobuf/timestamp.proto",
        "BoolValue" | "BytesValue" | "DoubleValue" | "FloatValue" | "Int32Value" | "Int64Value"
        | "StringValue" | "UInt32Value" | "UInt64Value" => "google/protobuf/wrappers.proto",
        _ => return None,
    })
}

/// Returns the protobuf name of an author's field. Other letters than ASCII become their code points, such as `u00f6`.
pub(super) fn field_name(name: &str) -> String {
    let mut ascii = String::new();
    for letter in name.chars() {
        match letter.is_ascii() {
            true => ascii.push(letter),
            false => ascii.push_str(&format!("_u{:04x}_", u32::from(letter))),
        }
    }
    match ascii.to_snake_case() {
        snake if is_identifier(&snake) => snake,
        snake if snake.is_empty() => "field".to_owned(),
        snake => format!("field_{snake}"),
    }
}

/// Returns the JSON name of a field without the option `json_name`.
pub(super) fn default_json_name(name: &str) -> String {
    let mut json = String::new();
    let mut follows_underscore = false;
    for letter in name.chars() {
        if letter != '_' {
            json.push(if follows_underscore { letter.to_ascii_uppercase() } else { letter });
        }
        follows_underscore = letter == '_';
    }
    json
}

/// Returns what must differ between the names of a message's fields.
pub(super) fn collision_key(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

/// Returns the first of `usual`, `other`, `other_2`, `other_3` and so on that is free.
pub(super) fn free_name(usual: &str, other: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2..).map(|number: u64| format!("{other}_{number}"));
    let mut names = [usual.to_owned(), other.to_owned()].into_iter().chain(numbered);
    names.find(|name| !is_taken(name)).unwrap_or_default()
}

/// Returns how a file of `package` refers to a name. `is_hidden` tells the names of the enclosing service or message.
pub(super) fn reference(name: &str, package: &str, is_hidden: impl Fn(&str) -> bool) -> String {
    let is_usable = |word: &str| !KEYWORDS.contains(&word) && !is_hidden(word);
    if package_of(name) == package && is_usable(short_name(name)) {
        return short_name(name).to_owned();
    }
    // Protobuf looks for the first part in the innermost package first.
    let first = name.split('.').next().unwrap_or_default();
    let is_shadowed = package.split('.').skip(1).any(|part| part == first);
    if is_usable(first) && !is_shadowed { name.to_owned() } else { format!(".{name}") }
}

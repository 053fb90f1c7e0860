//! Finds changes of a `.proto` that break existing callers, or the requests and replies that the grid has stored.
//!
//! The rules follow <https://protobuf.dev/programming-guides/proto3/#updating>. Messages are compared by their fields, so
//! they can be renamed. Changes that are safe only for some values, such as `int32` to `int64`, are errors.

use super::Report;
use afdg_agent::host::TypeDescription;
use afdg_proto::pb::admin::AgentType;
use prost::Message;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::Label,
};
use std::collections::{BTreeMap, BTreeSet};

/// The full names of a deployed message or enum, and of the one that replaces it.
type Pair<'a> = (&'a str, &'a str);

pub(super) fn compare(deployed: &AgentType, new: &TypeDescription, report: &mut Report) {
    let (Some(before), Some(after)) =
        (Schema::decode(&deployed.descriptors), Schema::decode(&new.descriptors))
    else {
        return report.errors.push("the descriptors can't be decoded".to_owned());
    };
    compare_streaming(deployed, &before, &after, report);
    let (mut open, mut seen) = (compare_methods(deployed, new, report), BTreeSet::new());
    while let Some((name, new_name)) = open.pop() {
        if !seen.insert((name, new_name)) {
            continue;
        }
        if let Some((old, new)) = before.messages.get(name).zip(after.messages.get(new_name)) {
            open.extend(old.field.iter().filter_map(|field| compare_field(name, field, old, new, report)));
            check_added_fields(name, old, new, report);
        }
        if let Some((old, new)) = before.enums.get(name).zip(after.enums.get(new_name)) {
            compare_enums(name, old, new, report);
        }
    }
}

/// Messages, enums and methods by their full names.
#[derive(Default)]
struct Schema {
    messages: BTreeMap<String, DescriptorProto>,
    enums: BTreeMap<String, EnumDescriptorProto>,
    /// Whether each method streams its responses.
    streams: BTreeMap<String, bool>,
}

impl Schema {
    fn decode(descriptors: &[u8]) -> Option<Self> {
        let mut schema = Self::default();
        for file in FileDescriptorSet::decode(descriptors).ok()?.file {
            schema.add(file.package(), &file.message_type, &file.enum_type);
            for service in &file.service {
                for method in &service.method {
                    let name = format!("{}.{}.{}", file.package(), service.name(), method.name());
                    schema.streams.insert(name, method.server_streaming());
                }
            }
        }
        Some(schema)
    }

    fn add(&mut self, scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) {
        let full = |name: &str| format!("{scope}.{name}").trim_start_matches('.').to_owned();
        self.enums.extend(enums.iter().map(|values| (full(values.name()), values.clone())));
        for message in messages {
            self.add(&full(message.name()), &message.nested_type, &message.enum_type);
            self.messages.insert(full(message.name()), message.clone());
        }
    }
}

fn compare_streaming(deployed: &AgentType, before: &Schema, after: &Schema, report: &mut Report) {
    for method in &deployed.methods {
        let name = format!("{}.{}", deployed.name, method.name);
        let change = match before.streams.get(&name).zip(after.streams.get(&name)) {
            Some((false, true)) => "now streams its responses",
            Some((true, false)) => "no longer streams its responses",
            _ => continue,
        };
        report
            .errors
            .push(format!("method {} {change}; add a method with another name instead", method.name));
    }
}

/// Returns the requests and responses to compare.
fn compare_methods<'a>(
    deployed: &'a AgentType,
    new: &'a TypeDescription,
    report: &mut Report,
) -> Vec<Pair<'a>> {
    let mut pairs = Vec::new();
    for old in &deployed.methods {
        let mut error = |what: &str| report.errors.push(format!("method {} {what}", old.name));
        let Some(new) = new.methods.iter().find(|new| new.name == old.name) else {
            error("is missing");
            continue;
        };
        if old.read_only && !new.read_only {
            error("is no longer read-only");
        }
        if old.key_field != 0 && Some(old.key_field) != new.key_field {
            error(&format!("no longer takes the agent's key from field {}", old.key_field));
        }
        pairs.extend([(&*old.request, &*new.request), (&*old.response, &*new.response)]);
    }
    pairs
}

/// Compares a field of the message `old` with its successor in `new`. Returns their types to compare.
fn compare_field<'a>(
    message: &str,
    field: &'a FieldDescriptorProto,
    old: &DescriptorProto,
    new: &'a DescriptorProto,
    report: &mut Report,
) -> Option<Pair<'a>> {
    let (what, number) = (format!("field {message}.{}", field.name()), field.number());
    let namesake = new.field.iter().find(|other| other.name == field.name && other.number() != number);
    let problem = match (namesake, find_field(new, number)) {
        (Some(moved), _) => format!("has moved from number {number} to {}", moved.number()),
        (None, None) if is_reserved(new, number) => return None,
        (None, None) => format!("is missing; if nobody uses it, add 'reserved {number};'"),
        (None, Some(next)) if type_of(field) != type_of(next) => {
            format!("has changed from {} to {}", type_of(field), type_of(next))
        }
        (None, Some(next)) if alternatives(field, old, new) != alternatives(next, new, old) => {
            "has joined or left a oneof with other fields".to_owned()
        }
        (None, Some(next)) => {
            if field.name != next.name {
                report.warnings.push(format!("{what} is now {}, which breaks requests in JSON", next.name()));
            }
            return Some((
                field.type_name().trim_start_matches('.'),
                next.type_name().trim_start_matches('.'),
            ));
        }
    };
    report.errors.push(format!("{what} {problem}"));
    None
}

fn check_added_fields(message: &str, old: &DescriptorProto, new: &DescriptorProto, report: &mut Report) {
    for added in new.field.iter().filter(|field| find_field(old, field.number()).is_none()) {
        let what = format!("new field {message}.{}", added.name());
        if is_reserved(old, added.number()) {
            report.errors.push(format!("{what} uses the reserved number {}", added.number()));
        } else if added.label() == Label::Required {
            report.errors.push(format!("{what} is required"));
        }
    }
}

fn compare_enums(name: &str, old: &EnumDescriptorProto, new: &EnumDescriptorProto, report: &mut Report) {
    for value in &old.value {
        let (what, number) = (format!("value {} of {name}", value.name()), value.number());
        // Unlike the reserved ranges of messages, those of enums include their end.
        let is_reserved =
            new.reserved_range.iter().any(|range| (range.start()..=range.end()).contains(&number));
        if let Some(moved) =
            new.value.iter().find(|other| other.name == value.name && other.number() != number)
        {
            report.errors.push(format!("{what} has moved from number {number} to {}", moved.number()));
        } else if !is_reserved && new.value.iter().all(|other| other.number() != number) {
            report.errors.push(format!("{what} is missing; if nobody uses it, add 'reserved {number};'"));
        }
    }
}

fn find_field(message: &DescriptorProto, number: i32) -> Option<&FieldDescriptorProto> {
    message.field.iter().find(|field| field.number() == number)
}

fn is_reserved(message: &DescriptorProto, number: i32) -> bool {
    message.reserved_range.iter().any(|range| (range.start()..range.end()).contains(&number))
}

/// Returns the numbers of the other fields in a field's oneof, as far as the message's `other` version has them too.
fn alternatives(
    field: &FieldDescriptorProto,
    message: &DescriptorProto,
    other: &DescriptorProto,
) -> BTreeSet<i32> {
    let members = message
        .field
        .iter()
        .filter(|member| field.oneof_index.is_some() && member.oneof_index == field.oneof_index);
    let numbers = members.map(FieldDescriptorProto::number);
    numbers.filter(|number| *number != field.number() && find_field(other, *number).is_some()).collect()
}

/// Describes a field's type, such as `repeated int64` or `message`.
fn type_of(field: &FieldDescriptorProto) -> String {
    let label = match field.label() {
        Label::Optional => "",
        Label::Required => "required ",
        Label::Repeated => "repeated ",
    };
    format!("{label}{}", field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase())
}

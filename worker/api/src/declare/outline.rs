//! The messages and agent types to declare, independent of the target language.

use crate::{ApiError, Protos, text::doc_at};
use afdg_agent_build::reading::{AgentType, option};
use afdg_plain_json::JsonOptions;
use afdg_types::marks;
use heck::ToUpperCamelCase;
use prost_reflect::{
    EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    ServiceDescriptor,
};
use std::collections::{BTreeMap, BTreeSet};

const EMPTY: &str = "google.protobuf.Empty";

pub(super) struct Outline<'a> {
    pub(super) types: Vec<(ServiceDescriptor, &'a AgentType)>,
    /// Each message follows those that it contains, unless they form a cycle. Mere requests are left out.
    pub(super) messages: Vec<MessageDescriptor>,
    pub(super) enums: Vec<EnumDescriptor>,
    /// The full names of the messages that have been visited.
    seen: BTreeSet<String>,
}

/// The type of a single value, an item of a list, or a value of a map.
pub(super) enum Element {
    Bool,
    Int,
    Float,
    String,
    Bytes,
    Time,
    Json,
    Enum(EnumDescriptor),
    Message(MessageDescriptor),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cardinality {
    /// The field has a default instead of being absent.
    Plain,
    Optional,
    List,
    Map {
        has_integer_keys: bool,
    },
}

/// The names that a module gives to types, messages and enums, by their full names.
pub(super) struct Names(BTreeMap<String, String>);

impl<'a> Outline<'a> {
    pub(super) fn of(protos: &'a Protos, files: &[String]) -> Result<Self, ApiError> {
        let folder = protos.folder().display();
        let find = |name: &String| {
            protos.pool().get_file_by_name(name).ok_or_else(|| {
                ApiError::new(format!(
                    "{folder} has no file {name}; name a .proto file there, or another folder with --proto"
                ))
            })
        };
        let files = BTreeSet::from_iter(files).into_iter().map(find).collect::<Result<Vec<_>, _>>()?;
        let with_options = |service: ServiceDescriptor| {
            let options = protos.agents().agent_type(service.full_name())?;
            Some((service, options))
        };
        let types: Vec<_> =
            files.iter().flat_map(FileDescriptor::services).filter_map(with_options).collect();
        let methods: Vec<_> = types.iter().flat_map(|(service, _)| service.methods()).collect();
        let mut outline = Self { types, messages: Vec::new(), enums: Vec::new(), seen: BTreeSet::new() };
        for method in &methods {
            request_fields(method).iter().for_each(|field| outline.add_element(field));
            response(method).iter().for_each(|response| outline.add(response));
        }
        // Other messages may be events, and so are the requests of subscriptions.
        let is_subscribed =
            |method: &&MethodDescriptor| option(&method.options(), protos.pool(), "afdg.subscribe").is_some();
        let records = methods.iter().filter(is_subscribed).map(MethodDescriptor::input);
        let others = files.iter().flat_map(FileDescriptor::messages);
        let others = others.filter(|message| methods.iter().all(|method| method.input() != *message));
        for message in records.filter(|message| message.package_name() != "afdg").chain(others) {
            outline.add(&message);
        }
        if outline.types.is_empty() && outline.messages.is_empty() {
            return Err(ApiError::new(
                "the files have no agent types and no messages; name a file with a service that has `option (afdg.agent)`",
            ));
        }
        Ok(outline)
    }

    fn add(&mut self, message: &MessageDescriptor) {
        if self.seen.insert(message.full_name().to_owned()) {
            message_fields(message).iter().for_each(|field| self.add_element(field));
            self.messages.push(message.clone());
        }
    }

    fn add_element(&mut self, field: &FieldDescriptor) {
        match Element::of(field) {
            Element::Message(message) => self.add(&message),
            Element::Enum(values) if !self.enums.contains(&values) => self.enums.push(values),
            _ => {}
        }
    }

    /// Names everything as in its package. A name that is reserved or ambiguous gets the package as a prefix.
    pub(super) fn names(&self, is_reserved: impl Fn(&str) -> bool) -> Names {
        let types = self.types.iter().map(|(service, _)| (service.full_name(), service.package_name()));
        let messages = self.messages.iter().map(|message| (message.full_name(), message.package_name()));
        let enums = self.enums.iter().map(|values| (values.full_name(), values.package_name()));
        let all: Vec<_> = types.chain(messages).chain(enums).collect();
        let short = |(name, package): (&str, &str)| {
            name[package.len()..].trim_start_matches(['.', '_']).replace('.', "")
        };
        let mut names = Names(BTreeMap::new());
        for &entry in &all {
            let (full_name, package) = entry;
            let mut name = short(entry);
            let is_ambiguous = all.iter().filter(|other| short(**other) == name).count() > 1;
            if is_ambiguous || is_reserved(&name) || !name.starts_with(char::is_alphabetic) {
                name = format!(
                    "{}{name}",
                    if package.is_empty() { "Proto".to_owned() } else { package.to_upper_camel_case() }
                );
            }
            let name = names.unused(name, &is_reserved);
            names.0.insert(full_name.to_owned(), name);
        }
        names
    }
}

impl Names {
    pub(super) fn of(&self, full_name: &str) -> &str {
        self.0.get(full_name).map_or("", String::as_str)
    }

    /// Appends underscores until the name is free.
    fn unused(&self, mut name: String, is_reserved: impl Fn(&str) -> bool) -> String {
        while is_reserved(&name) || self.0.values().any(|taken| *taken == name) {
            name.push('_');
        }
        name
    }
}

impl Element {
    pub(super) fn of(field: &FieldDescriptor) -> Self {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => Self::of(&entry.map_entry_value_field()),
            Kind::Message(message) => match message.full_name().strip_prefix("google.protobuf.") {
                Some("Timestamp") => Self::Time,
                Some("Value" | "Struct" | "ListValue") => Self::Json,
                _ => match message.get_field_by_name("value") {
                    Some(value) if message.parent_file().name() == "google/protobuf/wrappers.proto" => {
                        Self::of(&value)
                    }
                    _ => Self::Message(message),
                },
            },
            Kind::Enum(values) => Self::Enum(values),
            Kind::Bool => Self::Bool,
            Kind::Double | Kind::Float => Self::Float,
            Kind::String => Self::String,
            Kind::Bytes => Self::Bytes,
            _ => Self::Int,
        }
    }
}

impl Cardinality {
    pub(super) fn of(field: &FieldDescriptor) -> Self {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => Self::Map {
                has_integer_keys: matches!(Element::of(&entry.map_entry_key_field()), Element::Int),
            },
            _ if field.is_list() => Self::List,
            _ if field.supports_presence() => Self::Optional,
            _ => Self::Plain,
        }
    }
}

/// Returns the fields of a message's declaration. A key is among them, because it is data outside of a request.
pub(super) fn message_fields(message: &MessageDescriptor) -> Vec<FieldDescriptor> {
    // Workers can't convert the groups of `proto2`.
    let is_of_grid =
        |field: &FieldDescriptor| is_marked(field, "afdg.cursor") || field.number() == marks::FIELD;
    message.fields().filter(|field| !field.is_group() && !is_of_grid(field)).collect()
}

pub(super) fn request_fields(method: &MethodDescriptor) -> Vec<FieldDescriptor> {
    message_fields(&method.input()).into_iter().filter(|field| !is_marked(field, "afdg.key")).collect()
}

/// Returns `true` for a list or a map in a request with marks, whose receiver can tell an empty one from an absent one.
pub(super) fn may_be_absent(field: &FieldDescriptor) -> bool {
    let message = field.parent_message();
    let has_marks = |request: &MessageDescriptor| request.get_field(marks::FIELD).is_some();
    (field.is_list() || field.is_map())
        && !JsonOptions::of(message).unwrap
        && message.parent_pool().all_messages().filter(has_marks).any(|request| contains(&request, message))
}

/// Returns `None` if the method returns nothing.
pub(super) fn response(method: &MethodDescriptor) -> Option<MessageDescriptor> {
    Some(method.output()).filter(|message| method.is_server_streaming() || message.full_name() != EMPTY)
}

fn is_marked(field: &FieldDescriptor, option: &str) -> bool {
    let option = field.parent_pool().get_extension_by_name(option);
    option.is_some_and(|option| field.options().get_extension(&option).as_bool() == Some(true))
}

/// Returns the comment above a definition.
pub(super) fn doc(file: &FileDescriptor, path: &[i32]) -> String {
    doc_at(file.file_descriptor_proto(), path)
}

/// Returns `true` if `message` is `inner`, or contains it at any depth.
pub(super) fn contains(message: &MessageDescriptor, inner: &MessageDescriptor) -> bool {
    let (mut seen, mut to_visit) = (BTreeSet::new(), vec![message.clone()]);
    while let Some(message) = to_visit.pop() {
        if seen.insert(message.full_name().to_owned()) {
            to_visit.extend(message.fields().filter_map(|field| field.kind().as_message().cloned()));
        }
    }
    seen.contains(inner.full_name())
}

/// Returns a distinct name for each of a type's methods, in their order.
pub(super) fn method_names(
    service: &ServiceDescriptor,
    convert: impl Fn(&str) -> String,
    is_reserved: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut names = Vec::new();
    for method in service.methods() {
        let mut name = convert(method.name());
        if !name.starts_with(char::is_alphabetic) {
            name.insert_str(0, "rpc");
        }
        while is_reserved(&name) || names.contains(&name) {
            name.push('_');
        }
        names.push(name);
    }
    names
}

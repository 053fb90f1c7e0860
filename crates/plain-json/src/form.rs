//! The parts of a message's descriptors that decide on its JSON.

use crate::{JsonOptions, Note};
use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use std::sync::Arc;

/// Deeper parts are copied as they are. The conversion refuses them.
pub(crate) const DEPTH_MAX: usize = 256;

/// The JSON mapping that a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Hand-written JSON. Wrappers and unions follow `(afdg.json)`.
    Plain,
    /// The SDKs' clients. They use protobuf's mapping, and write all fields that they have.
    Protobuf,
    /// Generated code. It uses protobuf's mapping, and leaves out zeros.
    Generated,
}

/// The JSON of one message. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Form {
    descriptor: MessageDescriptor,
    /// The first one is the outermost. Empty if the JSON is just protobuf's.
    pub(crate) messages: Arc<[MessageForm]>,
}

#[derive(Debug)]
pub(crate) struct MessageForm {
    pub(crate) fields: Vec<FieldForm>,
    pub(crate) json: JsonOptions,
    pub(crate) is_request: bool,
}

#[derive(Debug)]
pub(crate) struct FieldForm {
    pub(crate) descriptor: FieldDescriptor,
    pub(crate) note: Note,
    pub(crate) element: Element,
    pub(crate) is_in_oneof: bool,
}

/// A single value, an item of a list, or a value of a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Bool,
    Integer,
    Float,
    Text,
    Time,
    /// Any JSON, including `null`.
    Value,
    /// Bytes, an enum, or another of protobuf's own types.
    Other,
    /// An index into [`Form::messages`].
    Message(usize),
}

impl Form {
    pub fn of(descriptor: MessageDescriptor) -> Self {
        let (mut found, mut messages) = (vec![descriptor.clone()], Vec::new());
        while let Some(message) = found.get(messages.len()).cloned() {
            let fields = message.fields().map(|field| FieldForm::of(field, &mut found)).collect();
            let is_request = Note::of(&message.options()).is_request;
            messages.push(MessageForm { fields, json: JsonOptions::of(&message), is_request });
        }
        let is_special = |message: &MessageForm| {
            message.json.encoded_len() > 0 || message.fields.iter().any(|field| field.note.encoded_len() > 0)
        };
        if !messages.iter().any(is_special) {
            messages.clear();
        }
        Self { descriptor, messages: messages.into() }
    }

    pub fn descriptor(&self) -> &MessageDescriptor {
        &self.descriptor
    }

    /// Returns `true` if [`Dialect::Plain`] writes the message otherwise than the other dialects.
    pub fn has_plain_parts(&self) -> bool {
        self.messages.iter().any(|message| message.json.encoded_len() > 0)
    }
}

impl MessageForm {
    /// Finds a field by any of its names.
    pub(crate) fn field(&self, name: &str) -> Option<&FieldForm> {
        let fields = || self.fields.iter();
        (fields().find(|field| field.descriptor.json_name() == name))
            .or_else(|| fields().find(|field| field.descriptor.name() == name))
            .or_else(|| fields().find(|field| field.note.other_names.iter().any(|other| other == name)))
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &FieldForm> {
        self.fields.iter().filter(|field| field.is_in_oneof)
    }

    /// Returns the field of a wrapper.
    pub(crate) fn wrapped(&self) -> Option<&FieldForm> {
        self.fields.first().filter(|field| self.json.unwrap && !field.is_in_oneof)
    }
}

impl FieldForm {
    /// Adds the field's message to `found`, if it is new.
    fn of(descriptor: FieldDescriptor, found: &mut Vec<MessageDescriptor>) -> Self {
        let kind = match descriptor.kind() {
            Kind::Message(entry) if descriptor.is_map() => entry.map_entry_value_field().kind(),
            kind => kind,
        };
        let element = match kind {
            Kind::Bool => Element::Bool,
            Kind::Float | Kind::Double => Element::Float,
            Kind::String => Element::Text,
            Kind::Bytes | Kind::Enum(_) => Element::Other,
            Kind::Message(message) => match message.full_name().strip_prefix("google.protobuf.") {
                Some("Timestamp") => Element::Time,
                Some("Value") => Element::Value,
                Some(_) => Element::Other,
                None => {
                    Element::Message(found.iter().position(|known| *known == message).unwrap_or_else(|| {
                        found.push(message);
                        found.len() - 1
                    }))
                }
            },
            _ => Element::Integer,
        };
        let is_in_oneof = descriptor.containing_oneof().is_some_and(|oneof| !oneof.is_synthetic());
        Self { note: Note::of(&descriptor.options()), descriptor, element, is_in_oneof }
    }

    /// Returns `true` if a mark says that the field was given. Otherwise, a mark says that it was left out.
    pub(crate) fn is_marked_if_given(&self, outermost: &MessageForm) -> bool {
        self.note.has_own_default || outermost.is_request
    }

    pub(crate) fn is_collection(&self) -> bool {
        self.descriptor.is_list() || self.descriptor.is_map()
    }
}

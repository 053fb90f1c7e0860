//! The properties of message types on which the canonical form depends, and their extraction from
//! descriptors.

use super::RequestForms;
use crate::wire::{Reader, Wire};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use std::collections::BTreeMap;

/// Number of the key field in the entries of a map.
const KEY: u32 = 1;

/// A message type, with its fields in the order of their numbers.
#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) kind: Kind,
    pub(super) shape: Shape,
    /// Index of the oneof that the field belongs to.
    pub(super) oneof: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    /// `int32` and enums: 32 bits with sign extension to 64 bits.
    Int32,
    /// `uint32` and `sint32`.
    Bits32,
    Bits64,
    Fixed32,
    Fixed64,
    /// A string or bytes.
    Bytes,
    /// A message, by its index in [`RequestForms`].
    Message(usize),
    Group(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// A singular field. `is_implicit`: the field has no presence, so its default value is omitted.
    One {
        is_implicit: bool,
    },
    List,
    PackedList,
    /// A map. The field's kind is the message type of its entries.
    Map(KeyOrder),
}

/// How the bits of numeric map keys are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyOrder {
    Unsigned,
    Signed,
    ZigZag,
}

/// The key of a map entry, with the same order as the decoded keys in a `BTreeMap`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key<'a> {
    Number(i128),
    Text(&'a [u8]),
}

impl Message {
    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        let index = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
        self.fields.get(index)
    }

    /// Returns the bytes of the key in a map entry, if this is the message type of the entries. Empty if the
    /// entry has no key.
    pub(super) fn key_in<'a>(&self, entry: &'a [u8]) -> Option<&'a [u8]> {
        let wire = self.field(KEY)?.kind.wire();
        let mut reader = Reader::new(entry);
        let mut key = &entry[..0];
        while !reader.is_empty() {
            let (number, found, _) = reader.tag()?;
            if (number, found) == (KEY, Wire::Bytes) && wire == Wire::Bytes {
                key = reader.bytes()?;
                continue;
            }
            let value = reader.rest;
            reader.skip(number, found)?;
            if (number, found) == (KEY, wire) {
                key = &value[..value.len() - reader.rest.len()];
            }
        }
        Some(key)
    }

    /// Decodes a key that [`Message::key_in`] has returned.
    pub(super) fn key<'a>(&self, order: KeyOrder, value: &'a [u8]) -> Option<Key<'a>> {
        let kind = self.field(KEY)?.kind;
        let bits = match kind {
            Kind::Bytes | Kind::Message(_) | Kind::Group(_) => return Some(Key::Text(value)),
            _ if value.is_empty() => 0,
            Kind::Fixed32 => {
                let bits = u32::from_le_bytes(value.try_into().ok()?);
                if order == KeyOrder::Signed {
                    i64::from(bits.cast_signed()).cast_unsigned()
                } else {
                    bits.into()
                }
            }
            Kind::Fixed64 => u64::from_le_bytes(value.try_into().ok()?),
            Kind::Bool | Kind::Int32 | Kind::Bits32 | Kind::Bits64 => {
                kind.number(Reader::new(value).varint()?.value)
            }
        };
        Some(Key::Number(match order {
            KeyOrder::Unsigned => bits.into(),
            KeyOrder::Signed => bits.cast_signed().into(),
            KeyOrder::ZigZag => ((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()).into(),
        }))
    }
}

impl Kind {
    /// Returns the wire type of a value outside of a packed list.
    pub(super) fn wire(self) -> Wire {
        match self {
            Self::Bool | Self::Int32 | Self::Bits32 | Self::Bits64 => Wire::Varint,
            Self::Fixed32 => Wire::Fixed32,
            Self::Fixed64 => Wire::Fixed64,
            Self::Bytes | Self::Message(_) => Wire::Bytes,
            Self::Group(_) => Wire::GroupStart,
        }
    }

    /// Returns the value that a decoder reads from a varint, in its canonical encoding.
    pub(super) fn number(self, value: u64) -> u64 {
        match self {
            Self::Bool => u64::from(value != 0),
            Self::Int32 => i64::from(value as i32).cast_unsigned(),
            Self::Bits32 => u64::from(value as u32),
            _ => value,
        }
    }

    pub(super) fn is_packable(self) -> bool {
        !matches!(self, Self::Bytes | Self::Message(_) | Self::Group(_))
    }
}

impl Field {
    /// Returns whether a value with this wire type is valid for the field. Decoders treat other values as
    /// unknown fields.
    pub(super) fn takes(&self, wire: Wire) -> bool {
        let is_list = matches!(self.shape, Shape::List | Shape::PackedList);
        wire == self.kind.wire() || (is_list && self.kind.is_packable() && wire == Wire::Bytes)
    }
}

impl RequestForms {
    /// Reads the request messages of an agent type from its descriptors.
    ///
    /// `descriptors` is an encoded `google.protobuf.FileDescriptorSet`. `methods` contains the name of each
    /// method and the full name of its request message. If `descriptors` does not declare a message, all of
    /// its fields count as unknown.
    pub fn new<'a>(
        descriptors: &[u8],
        methods: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, prost::DecodeError> {
        let set = FileDescriptorSet::decode(descriptors)?;
        let mut declared = Declared::default();
        for file in &set.file {
            declared.add_file(file);
        }
        let mut extractor = Extractor { declared, indexes: BTreeMap::new(), names: Vec::new() };
        let mut forms = Self::default();
        for (method, request) in methods {
            let index = extractor.index_of(&format!(".{request}"));
            forms.methods.insert(method.to_owned(), index);
        }
        // Extracting a message adds the message types of its fields to `names` if they are new.
        while let Some(name) = extractor.names.get(forms.messages.len()).cloned() {
            forms.messages.push(extractor.message(&name));
        }
        Ok(forms)
    }
}

/// The declarations in all files, by their full names with a leading dot.
#[derive(Default)]
struct Declared<'a> {
    messages: BTreeMap<String, (&'a FileDescriptorProto, &'a DescriptorProto)>,
    extensions: BTreeMap<&'a str, Vec<(&'a FileDescriptorProto, &'a FieldDescriptorProto)>>,
}

impl<'a> Declared<'a> {
    fn add_file(&mut self, file: &'a FileDescriptorProto) {
        let scope = if file.package().is_empty() { String::new() } else { format!(".{}", file.package()) };
        self.add_extensions(file, &file.extension);
        for message in &file.message_type {
            self.add_message(file, &scope, message);
        }
    }

    fn add_message(&mut self, file: &'a FileDescriptorProto, scope: &str, message: &'a DescriptorProto) {
        let name = format!("{scope}.{}", message.name());
        self.add_extensions(file, &message.extension);
        for nested in &message.nested_type {
            self.add_message(file, &name, nested);
        }
        self.messages.insert(name, (file, message));
    }

    fn add_extensions(&mut self, file: &'a FileDescriptorProto, extensions: &'a [FieldDescriptorProto]) {
        for extension in extensions {
            self.extensions.entry(extension.extendee()).or_default().push((file, extension));
        }
    }
}

/// Extracts messages from their declarations, and assigns their indexes in [`RequestForms`].
struct Extractor<'a> {
    declared: Declared<'a>,
    /// The index of each message by its name.
    indexes: BTreeMap<String, usize>,
    /// The name of each message by its index. Contains messages that are not extracted yet.
    names: Vec<String>,
}

impl Extractor<'_> {
    /// Returns the index of a message. Assigns the next index if the message is new.
    fn index_of(&mut self, name: &str) -> usize {
        *self.indexes.entry(name.to_owned()).or_insert_with(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }

    /// Returns the message with this name, or a message without fields if it is not declared.
    fn message(&mut self, name: &str) -> Message {
        let Some((file, message)) = self.declared.messages.get(name).copied() else {
            return Message::default();
        };
        let is_entry = message.options.as_ref().is_some_and(|options| options.map_entry());
        let extensions = self.declared.extensions.get(name).cloned().unwrap_or_default();
        let declared = message.field.iter().map(|field| (file, field)).chain(extensions);
        let mut fields: Vec<Field> =
            declared.filter_map(|(file, field)| self.field(file, field, is_entry)).collect();
        fields.sort_by_key(|field| field.number);
        Message { fields }
    }

    fn field(
        &mut self,
        file: &FileDescriptorProto,
        field: &FieldDescriptorProto,
        in_entry: bool,
    ) -> Option<Field> {
        let kind = self.kind(field)?;
        // Every syntax except proto2 packs lists by default. Fields in editions have presence by default, and
        // `prost-types` can't read the feature that changes this.
        let is_proto3 = file.syntax() == "proto3";
        let packs = !matches!(file.syntax(), "" | "proto2");
        let is_message = matches!(kind, Kind::Message(_) | Kind::Group(_));
        let oneof = field.oneof_index.filter(|_| !field.proto3_optional());
        let shape = match (field.label(), self.key_order(field.type_name())) {
            (Label::Repeated, Some(order)) => Shape::Map(order),
            (Label::Repeated, None) => {
                let declared = field.options.as_ref().and_then(|options| options.packed);
                if kind.is_packable() && declared.unwrap_or(packs) { Shape::PackedList } else { Shape::List }
            }
            (Label::Optional | Label::Required, _) => {
                let has_presence =
                    is_message || !is_proto3 || field.oneof_index.is_some() || field.extendee.is_some();
                Shape::One { is_implicit: in_entry || !has_presence }
            }
        };
        Some(Field { number: number_of(field)?, kind, shape, oneof })
    }

    /// Returns `None` for a message type that is not declared, so that the field counts as unknown.
    fn kind(&mut self, field: &FieldDescriptorProto) -> Option<Kind> {
        Some(match field.r#type() {
            Type::Bool => Kind::Bool,
            Type::Int32 | Type::Enum => Kind::Int32,
            Type::Uint32 | Type::Sint32 => Kind::Bits32,
            Type::Int64 | Type::Uint64 | Type::Sint64 => Kind::Bits64,
            Type::Float | Type::Fixed32 | Type::Sfixed32 => Kind::Fixed32,
            Type::Double | Type::Fixed64 | Type::Sfixed64 => Kind::Fixed64,
            Type::String | Type::Bytes => Kind::Bytes,
            Type::Message | Type::Group => {
                self.declared.messages.get(field.type_name())?;
                let index = self.index_of(field.type_name());
                if field.r#type() == Type::Group { Kind::Group(index) } else { Kind::Message(index) }
            }
        })
    }

    /// Returns the order of the keys, if the message type is that of a map's entries.
    fn key_order(&self, entry: &str) -> Option<KeyOrder> {
        let (_, message) = self.declared.messages.get(entry)?;
        message.options.as_ref().filter(|options| options.map_entry())?;
        let key = message.field.iter().find(|field| field.number() == 1)?;
        Some(match key.r#type() {
            Type::Sint32 | Type::Sint64 => KeyOrder::ZigZag,
            Type::Int32 | Type::Int64 | Type::Sfixed32 | Type::Sfixed64 => KeyOrder::Signed,
            _ => KeyOrder::Unsigned,
        })
    }
}

fn number_of(field: &FieldDescriptorProto) -> Option<u32> {
    u32::try_from(field.number()).ok().filter(|number| *number > 0)
}

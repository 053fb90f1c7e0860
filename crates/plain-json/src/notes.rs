//! Reads the option `(afdg.json)`, and reads and writes the notes in descriptors.

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, Value};
use std::collections::BTreeMap;

/// The formats of texts that are compared by their values.
pub const DECIMAL: &str = "decimal";
pub const TIME: &str = "time";

/// A descriptor option with the properties that a worker reports for a field, a message or a service.
///
/// No `.proto` declares this option, so other tools skip it.
#[derive(Clone, PartialEq, Message)]
pub struct Note {
    /// The field has no default.
    #[prost(bool, tag = "1")]
    pub is_required: bool,
    /// The texts that the field may have. Empty if it may have any.
    #[prost(string, repeated, tag = "2")]
    pub values: Vec<String>,
    /// The name of the field's kind of text in JSON Schema, such as [`DECIMAL`] or `uuid`.
    #[prost(string, tag = "3")]
    pub format: String,
    /// The code tells an empty or null field from an absent one, by [`afdg_types::marks`].
    #[prost(bool, tag = "4")]
    pub is_tracked: bool,
    /// Other names of the field, such as those before a rename.
    #[prost(string, repeated, tag = "5")]
    pub other_names: Vec<String>,
    /// In this message, a tracked field without content and without a mark is absent. In others, it is empty or null.
    #[prost(bool, tag = "6")]
    pub is_request: bool,
    /// The numbers of this message's fields were chosen by `afdg proto`.
    #[prost(bool, tag = "7")]
    pub is_generated: bool,
    /// The types within the items of this service's entities. The parts of the first one are the entities.
    #[prost(message, repeated, tag = "8")]
    pub stored: Vec<StoredType>,
    /// Without content and without a mark, this tracked field is absent in any message.
    #[prost(bool, tag = "9")]
    pub has_own_default: bool,
}

/// A type within an item.
#[derive(Clone, PartialEq, Message)]
pub struct StoredType {
    /// [`DECIMAL`], [`TIME`] or empty.
    #[prost(string, tag = "1")]
    pub format: String,
    #[prost(message, repeated, tag = "2")]
    pub parts: Vec<StoredPart>,
}

#[derive(Clone, PartialEq, Message)]
pub struct StoredPart {
    /// An entity's key, a field's name, or an index. A final `*` stands for any text.
    #[prost(string, tag = "1")]
    pub name: String,
    /// An index into [`Note::stored`].
    #[prost(uint32, tag = "2")]
    pub index: u32,
}

/// `afdg.JsonOptions`.
#[derive(Clone, PartialEq, Message)]
pub struct JsonOptions {
    #[prost(bool, tag = "1")]
    pub unwrap: bool,
    #[prost(string, tag = "2")]
    pub tag: String,
    #[prost(btree_map = "string, string", tag = "3")]
    pub cases: BTreeMap<String, String>,
}

/// The options of any definition.
#[derive(Message)]
struct Options {
    #[prost(message, optional, tag = "50907")]
    json: Option<JsonOptions>,
    #[prost(message, optional, tag = "50999")]
    note: Option<Note>,
}

impl Note {
    /// Returns the note among the options of a definition, which is empty if there is none.
    pub fn of(options: &DynamicMessage) -> Self {
        options.transcode_to::<Options>().ok().and_then(|options| options.note).unwrap_or_default()
    }
}

impl JsonOptions {
    pub fn of(message: &MessageDescriptor) -> Self {
        message.options().transcode_to::<Options>().ok().and_then(|options| options.json).unwrap_or_default()
    }
}

/// Adds notes, by the full names of their definitions, to an encoded `FileDescriptorSet`.
pub fn annotate(descriptors: &[u8], notes: &BTreeMap<String, Note>) -> Option<Vec<u8>> {
    // This pool lacks the extensions, so all other options keep their bytes.
    let set = DescriptorPool::global().get_message_by_name("google.protobuf.FileDescriptorSet")?;
    let mut set = DynamicMessage::decode(set, descriptors).ok()?;
    for file in children(&mut set, "file") {
        let package = file.get_field_by_name("package")?.as_str()?.to_owned();
        annotate_children(file, &package, notes)?;
    }
    Some(set.encode_to_vec())
}

fn annotate_children(parent: &mut DynamicMessage, scope: &str, notes: &BTreeMap<String, Note>) -> Option<()> {
    for kind in ["service", "message_type", "nested_type", "field"] {
        for child in children(parent, kind) {
            let name = format!("{scope}.{}", child.get_field_by_name("name")?.as_str()?);
            if let Some(note) = notes.get(name.trim_start_matches('.')).filter(|note| note.encoded_len() > 0)
            {
                let added = Options { json: None, note: Some(note.clone()) }.encode_to_vec();
                child.get_field_by_name_mut("options")?.as_message_mut()?.merge(&added[..]).ok()?;
            }
            annotate_children(child, &name, notes)?;
        }
    }
    Some(())
}

fn children<'a>(parent: &'a mut DynamicMessage, field: &str) -> impl Iterator<Item = &'a mut DynamicMessage> {
    let list = parent.get_field_by_name_mut(field).and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}

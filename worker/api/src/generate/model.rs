//! The contents of generated files. All names of services and messages are full names without a leading dot.

use crate::hello::JsonShape;
use std::{collections::BTreeMap, fmt, ops::RangeInclusive};

/// Comments within a service that name the messages which no method does. Unlike documentation, they have no space
/// after the slashes.
pub(super) const EVENTS_NOTE: &str = "//afdg:events ";
pub(super) const PUBLISHES_NOTE: &str = "//afdg:publishes ";

/// The sentence in a file's header that marks it as [`Part::Shared`].
pub(super) const SHARED_NOTE: &str = "// It has the messages that topics or other packages use.";

/// The declaration of the field for [`afdg_types::marks`]. The grid reads that field even if a file lacks these lines.
pub(super) const MARKS: &str = "  // The fields that are given as empty or null, such as \"profile.roles\". Other empty fields count as absent.\n  \
    repeated string afdg_given = 18999;\n";

/// The two files of a package. Only `Shared` is ever imported, so agent types of two packages can use each other's
/// messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Main,
    Shared,
}

/// An agent type.
#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    /// The definition with its comment. It is copied unchanged if no hello has the type.
    pub(super) text: String,
    pub(super) methods: BTreeMap<String, Signature>,
    pub(super) events: Option<String>,
    pub(super) publishes: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Signature {
    pub(super) request: String,
    pub(super) response: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    pub(super) doc: String,
    pub(super) fields: Vec<Field>,
    pub(super) reserved_numbers: Vec<RangeInclusive<i32>>,
    pub(super) reserved_names: Vec<String>,
    /// The option `(afdg.json)`, with protobuf's names of the fields.
    pub(super) json: Option<JsonShape>,
    /// The message is a request that shows the field [`MARKS`].
    pub(super) has_marks: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) name: String,
    /// 0 in a draft.
    pub(super) number: i32,
    pub(super) kind: FieldType,
    pub(super) is_optional: bool,
    pub(super) oneof: Option<String>,
    pub(super) json_name: Option<String>,
    pub(super) role: Role,
    pub(super) doc: String,
    /// The names under which a file may have the field. Empty for a field that was read from a file.
    pub(super) former_names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Data,
    /// The author's field that selects the agent for a topic's record.
    DataAndKey,
    /// The key field that generating adds.
    Key,
    Cursor,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FieldType {
    pub(super) container: Container,
    pub(super) item: Item,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Container {
    Single,
    List,
    /// With the type of the keys.
    Map(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    Scalar(&'static str),
    Message(String),
}

impl Service {
    /// Returns the messages that the methods take and return.
    pub(super) fn method_messages(&self) -> impl Iterator<Item = &String> {
        self.methods.values().flat_map(|method| [&method.request, &method.response])
    }

    /// Returns the type's events, and the other messages that it publishes.
    pub(super) fn published(&self) -> impl Iterator<Item = &String> {
        self.events.iter().chain(&self.publishes)
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &String> {
        self.method_messages().chain(self.published())
    }
}

impl Message {
    /// Returns the messages that the fields contain.
    pub(super) fn nested(&self) -> impl Iterator<Item = &String> {
        self.fields.iter().filter_map(|field| field.kind.message())
    }

    /// Returns the field that is the same as one of another message.
    pub(super) fn counterpart(&self, other: &Field) -> Option<&Field> {
        self.fields.iter().find(|field| field.is_same(other))
    }

    /// Returns the field that one of a draft continues: the same one, or else one that it has been renamed from.
    pub(super) fn predecessor_of(&self, field: &Field, draft: &Self) -> Option<&Field> {
        let is_former = |old: &&Field| {
            !old.is_added() && field.former_names.contains(&old.name) && draft.counterpart(old).is_none()
        };
        self.counterpart(field).or_else(|| self.fields.iter().find(is_former))
    }

    pub(super) fn reserves(&self, number: i32) -> bool {
        self.reserved_numbers.iter().any(|range| range.contains(&number))
    }
}

impl Field {
    /// Returns `true` if the author's message lacks the field.
    pub(super) fn is_added(&self) -> bool {
        matches!(self.role, Role::Key | Role::Cursor)
    }

    /// Compares the author's fields by name, and added ones by role.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        if self.is_added() || other.is_added() { self.role == other.role } else { self.name == other.name }
    }
}

impl FieldType {
    pub(super) const STRING: Self = Self { container: Container::Single, item: Item::Scalar("string") };

    pub(super) fn message(&self) -> Option<&String> {
        match &self.item {
            Item::Message(name) => Some(name),
            Item::Scalar(_) => None,
        }
    }

    /// Returns the type as in a `.proto` file, with the name that `refer` returns for a message.
    pub(super) fn spell(&self, refer: impl FnOnce(&str) -> String) -> String {
        let item = match &self.item {
            Item::Scalar(name) => (*name).to_owned(),
            Item::Message(name) => refer(name),
        };
        match self.container {
            Container::Single => item,
            Container::List => format!("repeated {item}"),
            Container::Map(key) => format!("map<{key}, {item}>"),
        }
    }
}

impl fmt::Display for FieldType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.spell(str::to_owned))
    }
}

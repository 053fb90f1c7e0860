//! Finds numbers that mean something else in a program than in the grid.
//!
//! Waiting messages, recorded replies and events have only the numbers of their fields, so the program would misread them.
//! A field, a method or a message that only one side has is no contradiction: that is what a rollback looks like.

use super::Incompatible;
use crate::executor::hosted;
use afdg_agent::host::{AgentHost, TypeDescription};
use afdg_plain_json::Note;
use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The file in a node's data folder that has the [`Schemas`] of its last start.
pub const SCHEMAS_FILE: &str = "types.bin";
/// An error shows this many contradictions.
const SHOWN_MAX: usize = 4;
/// Number of earlier programs that a node remembers.
const EARLIER_MAX: usize = 10;

/// The newest version of each of some agent types.
#[derive(Clone, PartialEq, Message)]
pub struct Schemas {
    #[prost(message, repeated, tag = "1")]
    pub(super) types: Vec<Schema>,
    /// The hashes of the programs before this one, oldest first.
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) earlier: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Schema {
    #[prost(string, tag = "1")]
    pub name: String,
    /// 0 if it is unknown.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub descriptors: Bytes,
}

impl Schemas {
    pub fn of(host: &dyn AgentHost) -> Self {
        let schema = |TypeDescription { name, version, descriptors, .. }: &TypeDescription| Schema {
            name: name.clone(),
            version: *version,
            descriptors: descriptors.clone(),
        };
        Self { types: hosted::newest(&host.types()).into_values().map(schema).collect(), earlier: Vec::new() }
    }

    /// Returns a hash of the names and descriptors.
    pub(super) fn hash(&self) -> u64 {
        let hash = |one: &Schema| xxh3_64_with_seed(&one.descriptors, xxh3_64(one.name.as_bytes()));
        self.types.iter().map(hash).fold(0, u64::wrapping_add)
    }

    /// Returns the hashes of the earlier programs, and of this one.
    pub(super) fn recent(&self) -> Vec<u64> {
        self.earlier.iter().copied().chain((!self.types.is_empty()).then(|| self.hash())).collect()
    }

    /// Makes this the successor of `before`.
    pub(super) fn after(self, before: &Self) -> Self {
        let (mut earlier, own) = (before.recent(), self.hash());
        earlier.retain(|hash| *hash != own);
        earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
        Self { earlier, ..self }
    }

    /// Returns the content of a [`SCHEMAS_FILE`]. A damaged file has none.
    pub fn read(content: &[u8]) -> Self {
        Self::decode(content).unwrap_or_default()
    }

    /// Fails if a type of `new` contradicts the one here. An older version is a rollback, and is not refused.
    pub fn check(&self, new: &Self) -> Result<(), Incompatible> {
        for Schema { name, version, descriptors } in &new.types {
            let Some(old) = self.types.iter().find(|old| old.name == *name && old.version <= *version) else {
                continue;
            };
            let mut found = find(name, &old.descriptors, descriptors);
            if !found.is_empty() {
                let more = if found.len() > SHOWN_MAX { "; and more" } else { "" };
                found.truncate(SHOWN_MAX);
                return Err(Incompatible(format!(
                    "{name} contradicts the .proto that the grid has, so its stored messages would be misread: {}{more}. \
                     Restore the .proto files that were deployed, and make the change in them. If nothing is stored with \
                     these fields, set AFDG_ACCEPT_INCOMPATIBLE_TYPES=true",
                    found.join("; ")
                )));
            }
        }
        Ok(())
    }
}

/// Compares the requests and responses of a type's methods, and then all other messages that have the same name.
pub(super) fn find(agent_type: &str, before: &Bytes, after: &Bytes) -> Vec<String> {
    let pool = |descriptors: &Bytes| DescriptorPool::decode(descriptors.clone()).ok();
    let Some((before, after)) = (before != after).then(|| pool(before).zip(pool(after))).flatten() else {
        return Vec::new();
    };
    let mut comparison = Comparison::default();
    let [old_methods, new_methods] = [&before, &after].map(|pool| {
        pool.get_service_by_name(agent_type).map_or(Vec::new(), |service| service.methods().collect())
    });
    for old in &old_methods {
        for new in new_methods.iter().filter(|new| new.name() == old.name()) {
            comparison.messages(old.input(), new.input());
            comparison.messages(old.output(), new.output());
        }
    }
    // Events and records are stored with their names. The messages of methods can be renamed, and even swap names.
    let mut of_methods = Comparison::default();
    for method in before.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        of_methods.messages(method.input(), method.input());
        of_methods.messages(method.output(), method.output());
    }
    let is_named = |old: &MessageDescriptor| {
        let name = old.full_name().to_owned();
        let is_of_method = of_methods.seen.contains(&(name.clone(), name));
        !old.is_map_entry()
            && !matches!(old.package_name(), "afdg" | "google.protobuf")
            && (!is_of_method || old.parent_file().services().len() == 0)
    };
    for old in before.all_messages().filter(is_named) {
        if let Some(new) = after.get_message_by_name(old.full_name()) {
            comparison.messages(old, new);
        }
    }
    comparison.found
}

#[derive(Default)]
struct Comparison {
    seen: BTreeSet<(String, String)>,
    found: Vec<String>,
}

impl Comparison {
    fn messages(&mut self, old: MessageDescriptor, new: MessageDescriptor) {
        let mut open = vec![(old, new)];
        while let Some((old, new)) = open.pop() {
            if !self.seen.insert((old.full_name().to_owned(), new.full_name().to_owned())) {
                continue;
            }
            // `afdg proto` gives a new name a new number. In a hand-written file, a field can be renamed.
            let has_fixed_names = Note::of(&new.options()).is_generated;
            for field in old.fields() {
                let next = new.get_field(field.number());
                match contradiction(&field, next.as_ref(), &new, has_fixed_names) {
                    Some(text) => self.found.push(format!("{} {text}", field.full_name())),
                    None => open.extend(next.and_then(|next| message_of(&field).zip(message_of(&next)))),
                }
            }
            // A rollback has a field whose number and name the grid has reserved since.
            let is_reused = |field: &FieldDescriptor| {
                old.reserved_ranges().any(|range| range.contains(&field.number()))
                    && old.reserved_names().all(|name| name != field.name())
                    && old.get_field_by_name(field.name()).is_none()
            };
            let reused = new
                .fields()
                .filter(|field| has_fixed_names && old.reserved_names().len() > 0 && is_reused(field));
            self.found
                .extend(reused.map(|field| {
                    format!("{} has the reserved number {}", field.full_name(), field.number())
                }));
        }
    }
}

/// `next` is the field of `new` with the same number.
fn contradiction(
    field: &FieldDescriptor,
    next: Option<&FieldDescriptor>,
    new: &MessageDescriptor,
    has_fixed_names: bool,
) -> Option<String> {
    let number = field.number();
    // A field that was removed and then added again has a new number, and one side has reserved the other one.
    let is_retired =
        |message: &MessageDescriptor, number| message.reserved_ranges().any(|range| range.contains(&number));
    if let Some(moved) = new.get_field_by_name(field.name()).filter(|moved| moved.number() != number)
        && !is_retired(new, number)
        && !is_retired(field.parent_message(), moved.number())
    {
        return Some(format!("has moved from number {number} to {}", moved.number()));
    }
    let next = next?;
    let is_alias = |one: &FieldDescriptor, other: &FieldDescriptor| {
        let plain = |name: &str| name.replace('_', "").to_lowercase();
        Note::of(&one.options()).other_names.iter().any(|name| plain(name) == plain(other.name()))
    };
    // The grid's own fields for the key and the cursor give way to the author's names.
    let is_of_grid =
        |one: &FieldDescriptor| one.options().extensions().any(|(option, _)| option.package_name() == "afdg");
    let is_same = field.name() == next.name() || (is_of_grid(field) && is_of_grid(next));
    if has_fixed_names && !is_same && !is_alias(field, next) && !is_alias(next, field) {
        return Some(format!("has lost its number {number} to '{}'", next.name()));
    }
    (encoding_of(field) != encoding_of(next))
        .then(|| format!("has changed from {} to {}", type_of(field), type_of(next)))
}

/// Types with the same result read each other's usual values, such as `int32` and `int64`.
fn encoding_of(field: &FieldDescriptor) -> (bool, bool, String) {
    let kind = match field.kind() {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Enum(_) => "integer".to_owned(),
        Kind::Sint32 | Kind::Sint64 => "zigzag".to_owned(),
        Kind::String | Kind::Bytes => "bytes".to_owned(),
        Kind::Message(message) if message.package_name() == "google.protobuf" => {
            message.full_name().to_owned()
        }
        Kind::Message(_) => "message".to_owned(),
        other => format!("{other:?}"),
    };
    (field.is_list(), field.is_map(), kind)
}

fn type_of(field: &FieldDescriptor) -> String {
    match field.kind() {
        _ if field.is_map() => "a map".to_owned(),
        kind if field.is_list() => format!("repeated {kind:?}"),
        kind => format!("{kind:?}"),
    }
}

fn message_of(field: &FieldDescriptor) -> Option<MessageDescriptor> {
    field.kind().as_message().cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(number: usize) -> Schemas {
        let only = Schema { name: "a.B".to_owned(), version: 0, descriptors: number.to_string().into() };
        Schemas { types: vec![only], earlier: Vec::new() }
    }

    #[test]
    fn a_node_remembers_its_last_distinct_programs() {
        let recent_after = |numbers: Vec<usize>| {
            numbers
                .into_iter()
                .map(program)
                .fold(Schemas::default(), |before, next| next.after(&before))
                .recent()
        };
        assert_eq!(recent_after(vec![1, 2, 2, 2, 1]), [2, 1].map(|number| program(number).hash()));
        let kept: Vec<_> = (20 - EARLIER_MAX..=20).map(|number| program(number).hash()).collect();
        assert_eq!(recent_after((1..=20).collect()), kept);
    }
}

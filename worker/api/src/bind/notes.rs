//! Completes the descriptors that a node registers: with the files of records and events, and with [`Note`]s.

use super::Bound;
use crate::{Codec, Hello, Protos, codec::Usage, hello::StoredShape};
use afdg_plain_json::{Note, StoredPart, StoredType, annotate};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Replaces the descriptors of all hosted types.
pub(super) fn describe(hello: &Hello, protos: &Protos, bound: &mut Bound) {
    let (mut notes, mut files) = (BTreeMap::<String, Note>::new(), BTreeSet::new());
    let mut newest_first: Vec<_> = bound.hosted.iter().collect();
    newest_first.sort_by_key(|hosted| Reverse(hosted.description.version));
    for hosted in newest_first {
        let shape = &hello.types[hosted.index];
        let methods = bound.methods.iter().flatten().filter(|method| method.type_index == hosted.index);
        let records = shape.publishes.iter().chain(shape.events.iter().map(|events| &events.message));
        let records = records.flat_map(|index| &bound.messages[*index]);
        for codec in methods.flat_map(|method| [&method.request, &method.response]).chain(records) {
            files.extend(codec.notes().take(1).map(|(message, _)| message.parent_file().name().to_owned()));
            add(codec, protos, &mut notes);
        }
        let stored = shape.stored.iter().map(stored_type).collect();
        notes.entry(shape.name.clone()).or_insert(Note { stored, ..Note::default() });
    }
    for hosted in &mut bound.hosted {
        let package = hosted.description.name.rsplit_once('.').map_or("", |(package, _)| package);
        let plain = protos.descriptors_with(package, &files);
        hosted.description.descriptors = annotate(&plain, &notes).map_or(plain, Into::into);
    }
}

/// The first code with a message decides which fields are required. A text is allowed if any version allows it.
fn add(codec: &Codec, protos: &Protos, notes: &mut BTreeMap<String, Note>) {
    for (position, (message, fields)) in codec.notes().enumerate() {
        if matches!(message.package_name(), "afdg" | "google.protobuf") {
            continue;
        }
        let is_first = !notes.contains_key(message.full_name());
        let note = notes.entry(message.full_name().to_owned()).or_default();
        note.is_generated = protos.is_generated(message.parent_file().name());
        note.is_request |= position == 0 && codec.usage() == Usage::Request;
        for (name, own) in fields {
            let first = || Note { is_required: own.is_required && is_first, ..own.clone() };
            let note = notes.entry(name.clone()).or_insert_with(first);
            note.is_tracked |= own.is_tracked;
            if note.values.is_empty() || own.values.is_empty() {
                note.values.clear();
            } else {
                let more: Vec<_> =
                    own.values.iter().filter(|value| !note.values.contains(value)).cloned().collect();
                note.values.extend(more);
            }
        }
    }
}

fn stored_type(shape: &StoredShape) -> StoredType {
    let parts = shape.parts.iter().map(|(name, index)| StoredPart { name: name.clone(), index: *index });
    StoredType { format: shape.format.clone(), parts: parts.collect() }
}

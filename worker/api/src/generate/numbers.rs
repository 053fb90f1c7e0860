//! Gives the messages of a draft their field numbers.
//!
//! Stored sends, results and events have only numbers. So a message continues the numbers of its *predecessors*: the
//! messages that were in its places before, whatever their names. A place is a method's request or response, a type's
//! events, or a field of a predecessor.

use super::{
    draft::Draft,
    fields,
    folder::Folder,
    model::{Field, FieldType, Message, Role},
    names::{collision_key, free_name, short_name},
};
use crate::ApiError;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// The number of the marks, and those that protobuf reserves for itself.
const UNUSABLE: RangeInclusive<i32> = afdg_types::marks::FIELD as i32..=19_999;

/// For each message of the draft, the names of its predecessors on disk.
type Predecessors = BTreeMap<String, BTreeSet<String>>;

/// Numbers the draft's messages, and returns the names of the messages that they replace.
///
/// Code that is not in the hellos uses the `pinned` messages, so those lose no fields.
pub(super) fn assign(
    draft: &mut Draft,
    old: &Folder,
    pinned: &BTreeSet<String>,
) -> Result<BTreeSet<String>, ApiError> {
    let predecessors = predecessors(draft, old, pinned);
    let generated: BTreeSet<_> = draft.messages.keys().cloned().collect();
    let mut findings = Vec::new();
    for (name, message) in &mut draft.messages {
        let sources = predecessors.get(name).into_iter().flatten();
        let sources: Vec<_> = sources.filter_map(|name| old.messages.get_key_value(name)).collect();
        if let Some(finding) = conflict(name, &sources) {
            findings.push(finding);
            continue;
        }
        let mut base = union(sources.iter().map(|(_, source)| *source));
        rename_fields(&mut base, message);
        // Callers of a oneof that was generated without `(afdg.json)` expect protobuf's JSON.
        if base.json.is_none() && base.fields.iter().any(|field| field.oneof.is_some()) {
            message.json = None;
        }
        for field in &message.fields {
            let Some(before) = base.counterpart(field) else { continue };
            if !is_compatible(&before.kind, &field.kind, old, &generated) {
                findings.push(format!(
                    "{name}.{} has changed from `{}` to `{}`, so stored messages and other programs can't be read; give \
                     the field a new name, or delete its line in the .proto file if it was never deployed",
                    field.name, before.kind, field.kind
                ));
            }
        }
        if let Some(same) = old.messages.get(name).filter(|_| pinned.contains(name)) {
            keep_for_others(message, same);
        }
        findings.extend(fields::collision(name, message));
        continue_numbers(message, &base);
    }
    for (former, newest) in &draft.former_events {
        if let Some(message) = draft.messages.get(newest).cloned() {
            draft.messages.entry(former.clone()).or_insert(message);
        }
    }
    ApiError::check(findings)?;
    Ok(predecessors.into_values().flatten().collect())
}

fn predecessors(draft: &Draft, old: &Folder, pinned: &BTreeSet<String>) -> Predecessors {
    let mut pairs = Vec::new();
    for (name, service) in &draft.services {
        let Some(before) = old.services.get(name) else { continue };
        for (name, method) in &service.methods {
            let Some(before) = before.methods.get(name) else { continue };
            pairs.extend([(&method.request, &before.request), (&method.response, &before.response)]);
        }
        pairs.extend(service.events.iter().zip(&before.events));
        // A published message moves to another package when its first publisher changes.
        for published in service.publishes.iter().filter(|name| !before.publishes.contains(name)) {
            let moved = before.publishes.iter().filter(|name| !service.publishes.contains(name));
            let moved = moved.filter(|name| short_name(name) == short_name(published));
            pairs.extend(moved.map(|moved| (published, moved)));
        }
    }
    for (name, former_names) in &draft.former_names {
        pairs.extend(former_names.iter().map(|former| (name, former)));
    }
    let is_public = |name: &&String| pinned.contains(*name) || old.shared.contains(*name);
    pairs.extend(draft.messages.keys().filter(is_public).map(|name| (name, name)));
    let mut found = Predecessors::new();
    follow_fields(pairs, draft, old, &mut found);
    // Only a message without an earlier place goes by its name, so two classes can swap names.
    for name in draft.messages.keys() {
        if !found.contains_key(name) {
            follow_fields(vec![(name, name)], draft, old, &mut found);
        }
    }
    found
}

/// Adds pairs of a message and its predecessor, and the pairs in their fields.
fn follow_fields<'a>(
    mut pairs: Vec<(&'a String, &'a String)>,
    draft: &'a Draft,
    old: &'a Folder,
    found: &mut Predecessors,
) {
    while let Some((name, old_name)) = pairs.pop() {
        let (Some(message), Some(before)) = (draft.messages.get(name), old.messages.get(old_name)) else {
            continue;
        };
        if found.entry(name.clone()).or_default().insert(old_name.clone()) {
            let pair = |field: &'a Field| {
                field.kind.message().zip(before.predecessor_of(field, message)?.kind.message())
            };
            pairs.extend(message.fields.iter().filter_map(pair));
        }
    }
}

/// Returns the finding if no message can have the numbers of all of its predecessors.
fn conflict(name: &str, sources: &[(&String, &Message)]) -> Option<String> {
    let disagrees = |field: &Field, other: &Message| match other.counterpart(field) {
        Some(same) => {
            let are_messages = same.kind.message().and(field.kind.message()).is_some();
            same.number != field.number
                || same.kind.container != field.kind.container
                || (same.kind.item != field.kind.item && !are_messages)
        }
        None => other.fields.iter().any(|taken| taken.number == field.number),
    };
    let mut pairs = sources.iter().flat_map(|one| sources.iter().map(move |other| (one, other)));
    pairs.find_map(|((one_name, one), (other_name, other))| {
        let is_reused = |field: &Field| other.reserves(field.number) && !other.reserved_names.contains(&field.name);
        let field = one.fields.iter().find(|field| disagrees(field, other) || is_reused(field))?;
        Some(format!(
            "{name} now stands where {one_name} and {other_name} did, which disagree on the field `{}` with the number \
             {}; keep two messages, or give the changed method or field a new name, or delete its line in the .proto \
             file if it was never deployed",
            field.name, field.number
        ))
    })
}

/// Combines predecessors that don't conflict.
fn union<'a>(sources: impl Iterator<Item = &'a Message>) -> Message {
    let mut all = Message::default();
    for source in sources {
        for field in &source.fields {
            if all.counterpart(field).is_none() {
                all.fields.push(field.clone());
            }
        }
        all.json = all.json.or_else(|| source.json.clone());
        all.reserved_numbers.extend(source.reserved_numbers.iter().cloned());
        all.reserved_names.extend(source.reserved_names.iter().cloned());
    }
    all
}

/// Gives the fields of `base` the names that the code has given them since.
fn rename_fields(base: &mut Message, message: &Message) {
    for field in message.fields.iter().filter(|field| !field.is_added()) {
        let number = base.predecessor_of(field, message).map(|before| before.number);
        for before in base.fields.iter_mut().filter(|before| Some(before.number) == number) {
            before.name.clone_from(&field.name);
        }
    }
}

/// A generated message can replace another one, because it continues that one's numbers.
fn is_compatible(before: &FieldType, now: &FieldType, old: &Folder, generated: &BTreeSet<String>) -> bool {
    let is_replaced = before.message().zip(now.message());
    let is_replaced =
        is_replaced.is_some_and(|(before, now)| old.messages.contains_key(before) && generated.contains(now));
    before.container == now.container && (before.item == now.item || is_replaced)
}

/// Changes a message only by adding to it. Otherwise, two programs would keep undoing each other's changes.
fn keep_for_others(message: &mut Message, before: &Message) {
    if !before.doc.is_empty() {
        message.doc.clone_from(&before.doc);
    }
    for kept in &before.fields {
        match message.fields.iter_mut().find(|field| field.is_same(kept)) {
            None => message.fields.push(kept.clone()),
            Some(field) => {
                field.is_optional |= kept.is_optional;
                field.json_name = kept.json_name.clone().or(field.json_name.take());
                if !kept.doc.is_empty() {
                    field.doc.clone_from(&kept.doc);
                }
            }
        }
    }
}

/// Takes over the numbers of `base`, numbers the new fields, and reserves the removed ones.
fn continue_numbers(message: &mut Message, base: &Message) {
    let used = base.fields.iter().map(|field| field.number);
    let mut last = used.chain(base.reserved_numbers.iter().map(|range| *range.end())).max().unwrap_or(0);
    for field in &mut message.fields {
        field.number = base.counterpart(field).map(|before| before.number).unwrap_or_else(|| {
            last = if UNUSABLE.contains(&(last + 1)) { UNUSABLE.end() + 1 } else { last + 1 };
            last
        });
    }
    name_added_fields(message, base);
    message.fields.sort_by_key(|field| field.number);
    let removed: Vec<_> = base.fields.iter().filter(|field| message.counterpart(field).is_none()).collect();
    let numbers =
        removed.iter().map(|field| field.number..=field.number).chain(base.reserved_numbers.iter().cloned());
    message.reserved_numbers = without_fields(joined(numbers.collect()), &message.fields);
    let names: BTreeSet<_> = removed.iter().map(|field| &field.name).chain(&base.reserved_names).collect();
    let is_unused = |name: &&String| message.fields.iter().all(|field| field.name != **name);
    message.reserved_names = names.into_iter().filter(is_unused).cloned().collect();
}

/// An added field keeps its name until the author takes it, because JSON clients use that name.
fn name_added_fields(message: &mut Message, base: &Message) {
    for (role, usual, other) in [(Role::Key, "key", "agent_key"), (Role::Cursor, "cursor", "stream_cursor")] {
        let Some(index) = message.fields.iter().position(|field| field.role == role) else { continue };
        let usual = base.counterpart(&message.fields[index]).map_or(usual, |before| &before.name);
        let others = message.fields.iter().filter(|field| field.role != role);
        let taken: Vec<_> = others.map(|field| collision_key(&field.name)).collect();
        message.fields[index].name = free_name(usual, other, |name| taken.contains(&collision_key(name)));
    }
}

/// Sorts ranges, and joins those that touch.
fn joined(mut ranges: Vec<RangeInclusive<i32>>) -> Vec<RangeInclusive<i32>> {
    ranges.sort_by_key(|range| *range.start());
    let mut joined: Vec<RangeInclusive<i32>> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if *range.start() <= last.end() + 1 => {
                *last = *last.start()..=*last.end().max(range.end())
            }
            _ => joined.push(range),
        }
    }
    joined
}

/// One predecessor may have removed a field that another one still has.
fn without_fields(mut ranges: Vec<RangeInclusive<i32>>, fields: &[Field]) -> Vec<RangeInclusive<i32>> {
    for number in fields.iter().map(|field| field.number) {
        let split = |range: RangeInclusive<i32>| {
            [*range.start()..=(number - 1).min(*range.end()), (number + 1).max(*range.start())..=*range.end()]
        };
        ranges = ranges.into_iter().flat_map(split).filter(|range| !range.is_empty()).collect();
    }
    ranges
}

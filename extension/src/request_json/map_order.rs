//! Sorts the entries of maps in an encoded message.
//!
//! `prost-reflect` encodes them in random order. The digest of a request ignores that order, except inside an `Any`, where a
//! repetition would fail with `ID_REUSED`. And streams share a run only if their requests have the same bytes.

use afdg_proto::wire::{self, Value};
use prost_reflect::{Kind, MessageDescriptor};
use std::ops::Range;

/// Field numbers of `google.protobuf.Any`.
const TYPE_URL: u32 = 1;
const CONTENT: u32 = 2;

/// A field that contains a message.
struct Nested {
    descriptor: MessageDescriptor,
    number: u32,
    /// Position of the field, including its tag.
    field: Range<usize>,
    content_bytes: usize,
}

/// Sorts all maps in `encoded`, at any depth. The nesting of the JSON from which it was built limits the recursion.
pub(super) fn sort(descriptor: &MessageDescriptor, encoded: &mut [u8]) {
    let nested = nested_messages(descriptor, encoded);
    for one in &nested {
        sort(&one.descriptor, &mut encoded[one.field.end - one.content_bytes..one.field.end]);
    }
    // The encoder writes the entries of a map next to each other.
    for entries in nested.chunk_by(|one, next| one.number == next.number) {
        if let [first, .., last] = entries
            && first.descriptor.is_map_entry()
        {
            let mut sorted: Vec<_> = entries.iter().map(|entry| &encoded[entry.field.clone()]).collect();
            sorted.sort_unstable();
            let sorted = sorted.concat();
            encoded[first.field.start..last.field.end].copy_from_slice(&sorted);
        }
    }
}

fn nested_messages(descriptor: &MessageDescriptor, encoded: &[u8]) -> Vec<Nested> {
    let is_any = descriptor.full_name() == "google.protobuf.Any";
    let (mut nested, mut end, mut packed) = (Vec::new(), 0, None);
    for field in wire::fields(encoded).map_while(Result::ok) {
        let start = end;
        end += field.encoded.len();
        let Value::Bytes(content) = field.value else { continue };
        let descriptor = match (field.number, descriptor.get_field(field.number).map(|one| one.kind())) {
            (_, Some(Kind::Message(message))) => Some(message),
            (TYPE_URL, _) if is_any => {
                let name = str::from_utf8(content).ok().and_then(|url| url.rsplit('/').next());
                packed = name.and_then(|name| descriptor.parent_pool().get_message_by_name(name));
                None
            }
            (CONTENT, _) => packed.take(),
            _ => None,
        };
        if let Some(descriptor) = descriptor {
            nested.push(Nested {
                descriptor,
                number: field.number,
                field: start..end,
                content_bytes: content.len(),
            });
        }
    }
    nested
}

//! The field names and types with which a message and its nested messages are converted.

use super::{Usage, scalar::Scalar};
use crate::hello::Absent;
use afdg_plain_json::Note;
use prost_reflect::MessageDescriptor;

/// The numbers of a map entry's fields.
pub(super) const ENTRY_KEY: u32 = 1;
pub(super) const ENTRY_VALUE: u32 = 2;
/// The number of the only field of a wrapper, a `Struct` and a `ListValue`.
pub(super) const CONTENT: u32 = 1;
/// The numbers of the fields of `google.protobuf.Timestamp`.
pub(super) const SECONDS: u32 = 1;
pub(super) const NANOS: u32 = 2;
/// The numbers of the fields of `google.protobuf.Value`, which form a oneof.
pub(super) const NULL_VALUE: u32 = 1;
pub(super) const NUMBER_VALUE: u32 = 2;
pub(super) const STRING_VALUE: u32 = 3;
pub(super) const BOOL_VALUE: u32 = 4;
pub(super) const STRUCT_VALUE: u32 = 5;
pub(super) const LIST_VALUE: u32 = 6;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) full_name: String,
    /// The first one is the outermost.
    pub(super) messages: Vec<MessagePlan>,
    /// The number of the outermost message's field with the option `(afdg.key)`.
    pub(super) key: Option<u32>,
    pub(super) has_tracked_fields: bool,
}

#[derive(Debug)]
pub(super) struct MessagePlan {
    /// The fields of the code, ordered by group and number.
    pub(super) fields: Vec<FieldPlan>,
    /// Field numbers in ascending order, each with its group. Includes the members of a oneof that the code lacks, because
    /// each member replaces the others.
    pub(super) groups: Vec<(u32, u32)>,
    /// Payloads have the value of the only field in place of the message.
    pub(super) is_wrapper: bool,
    pub(super) descriptor: MessageDescriptor,
    /// By the full names of the fields.
    pub(super) notes: Vec<(String, Note)>,
}

#[derive(Debug)]
pub(super) struct FieldPlan {
    /// The key in payloads.
    pub(super) name: String,
    pub(super) proto_name: String,
    pub(super) number: u32,
    /// The field's number, or the lowest one of its oneof. `prost` writes fields in this order.
    pub(super) group: u32,
    pub(super) repetition: Repetition,
    pub(super) element: Element,
    /// Zero is written, because protobuf tells it from an absent value.
    pub(super) has_presence: bool,
    pub(super) absent: Absent,
    /// The code needs the field, and protobuf tells whether it is there.
    pub(super) is_required: bool,
    /// See [`crate::hello::FieldRules::tracked`].
    pub(super) is_tracked: bool,
    /// Tracked, and it can be given without content.
    pub(super) needs_marks: bool,
    pub(super) has_own_default: bool,
    /// The encoded field with its default, if `proto2` declares one that is not zero.
    pub(super) default: Vec<u8>,
}

#[derive(Debug)]
pub(super) enum Repetition {
    Single,
    List { is_packed: bool },
    Map(MapKey),
}

#[derive(Debug)]
pub(super) struct MapKey {
    pub(super) scalar: Scalar,
    /// Payloads have the key as text, even if it is an integer or a boolean.
    pub(super) is_text: bool,
}

/// The keys of `google.protobuf.Struct`.
pub(super) static STRUCT_KEY: MapKey = MapKey { scalar: Scalar::String, is_text: true };

/// A single value, an item of a list, or a value of a map.
#[derive(Debug)]
pub(super) enum Element {
    Scalar(Scalar),
    /// Such as `google.protobuf.Int64Value`.
    Wrapper(Scalar),
    Timestamp,
    Value,
    Struct,
    ListValue,
    /// An index into [`Plan::messages`].
    Message(usize),
}

impl FieldPlan {
    /// Returns `true` if a mark says that the field was given. Otherwise, a mark says that it was left out.
    pub(super) fn is_marked_if_given(&self, usage: Usage) -> bool {
        self.has_own_default || usage == Usage::Request
    }
}

impl MessagePlan {
    pub(super) fn group(&self, number: u32) -> Option<u32> {
        let index = self.groups.binary_search_by_key(&number, |(known, _)| *known).ok()?;
        Some(self.groups[index].1)
    }
}

//! The part of an index that a search has to read.

use crate::{
    Condition,
    indexed_value::{encode_number, encode_other, is_indexable, split_value},
};
use afdg_types::{
    indexes::{INDEXED_BYTES_MAX, Index},
    prefix_end,
};
use std::cmp::Ordering::{Equal, Greater, Less};

/// A range of [indexed values](crate::indexed_values) of one kind. The bounds also hold for values that other bytes follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRange {
    start: Vec<u8>,
    end: Vec<u8>,
}

impl ValueRange {
    /// Returns a range that has a value of each item that meets all conditions. Returns `None` if no condition other than
    /// `!=` has the index's path.
    pub fn of(conditions: &[Condition], index: &Index) -> Option<Self> {
        if !is_indexable(&index.fields) {
            return None;
        }
        let has_path =
            |one: &&Condition| one.path().entity == index.entity && one.path().fields == index.fields;
        let ranges: Vec<Self> = conditions.iter().filter(has_path).filter_map(Self::of_condition).collect();
        let first = ranges.iter().find(|range| range.is_one_value()).or(ranges.first())?;
        // An item can meet conditions of two kinds with two different values.
        let of_same_kind = ranges.iter().filter(|range| range.start.first() == first.start.first());
        of_same_kind
            .cloned()
            .reduce(|one, other| Self { start: one.start.max(other.start), end: one.end.min(other.end) })
    }

    /// Returns `true` if the range contains exactly one value, which is [`ValueRange::start`].
    pub fn is_one_value(&self) -> bool {
        split_value(&self.start).is_some_and(|(_, rest)| rest.is_empty())
            && prefix_end(&self.start).as_ref() == Some(&self.end)
    }

    /// Returns the inclusive lower bound.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// Returns the exclusive upper bound. The range is empty unless it is above [`ValueRange::start`].
    pub fn end(&self) -> &[u8] {
        &self.end
    }

    fn of_condition(condition: &Condition) -> Option<Self> {
        if condition.accepts(None) {
            return None;
        }
        let (operand, number) = condition.operand();
        let value = number.map(encode_number).or_else(|| encode_other(operand))?;
        let (kind, after) = (*value.first()?, prefix_end(&value)?);
        // Smaller and greater texts can have the same encoding as a long one.
        let is_long = operand.as_str().is_some_and(|text| text.len() >= INDEXED_BYTES_MAX);
        let (start, end) =
            if condition.accepts(Some(Equal)) || is_long { (value, after) } else { (after, value) };
        Some(Self {
            start: if condition.accepts(Some(Less)) { vec![kind] } else { start },
            end: if condition.accepts(Some(Greater)) { vec![kind + 1] } else { end },
        })
    }
}

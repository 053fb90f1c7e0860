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
    /// Returns ranges that together have a value of each item that meets all conditions: [`ValueRange::of`], and for a
    /// number, the texts that may be such decimals.
    pub fn all(conditions: &[Condition], index: &Index) -> Option<Vec<Self>> {
        let (decisive, range) = Self::with_condition(conditions, index)?;
        let beginnings = match decisive.decimal() {
            None => Vec::new(),
            Some(_) if decisive.accepts(Some(Less)) || decisive.accepts(Some(Greater)) => {
                return Some(vec![range, Self { start: text_bound("-"), end: text_bound(":") }]);
            }
            Some(number) => number.beginnings(INDEXED_BYTES_MAX),
        };
        let texts = beginnings.iter().map(|beginning| text_bound(beginning));
        let texts = texts.filter_map(|start| Some(Self { end: prefix_end(&start)?, start }));
        Some([range].into_iter().chain(texts).collect())
    }

    /// Returns the range of the matching values that are of the same kind as their operand. Returns `None` if no condition
    /// other than `!=` has the index's path.
    pub fn of(conditions: &[Condition], index: &Index) -> Option<Self> {
        Self::with_condition(conditions, index).map(|(_, range)| range)
    }

    /// Also returns the condition that has decided on the kind.
    fn with_condition<'a>(conditions: &'a [Condition], index: &Index) -> Option<(&'a Condition, Self)> {
        if !is_indexable(&index.fields) {
            return None;
        }
        let has_path =
            |one: &&Condition| one.path().entity == index.entity && one.path().fields == index.fields;
        let with_range = |one| Some((one, Self::of_condition(one)?));
        let ranges: Vec<_> = conditions.iter().filter(has_path).filter_map(with_range).collect();
        let (decisive, first) = ranges.iter().find(|(_, range)| range.is_one_value()).or(ranges.first())?;
        // An item can meet conditions of two kinds with two different values.
        let all = ranges.iter().map(|(_, range)| range);
        let of_same_kind = all.filter(|range| range.start.first() == first.start.first()).cloned();
        let common =
            |one: Self, other: Self| Self { start: one.start.max(other.start), end: one.end.min(other.end) };
        Some((decisive, of_same_kind.reduce(common)?))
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
        let (start, end) = match condition.time() {
            // The date in a stored time is that of its zone, so it can differ by a day.
            Some(time) => {
                let bound = |days, open| time.date_after(days).map_or(vec![open], |date| text_bound(&date));
                (bound(-1, kind), bound(2, kind + 1))
            }
            None if condition.accepts(Some(Equal)) || is_long => (value, after),
            None => (after, value),
        };
        Some(Self {
            start: if condition.accepts(Some(Less)) { vec![kind] } else { start },
            end: if condition.accepts(Some(Greater)) { vec![kind + 1] } else { end },
        })
    }
}

/// Returns the bytes with which the entries of all texts with this beginning begin.
fn text_bound(beginning: &str) -> Vec<u8> {
    let mut encoded = encode_other(&beginning.into()).unwrap_or_default();
    encoded.pop();
    encoded
}

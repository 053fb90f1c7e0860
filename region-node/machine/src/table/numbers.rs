//! The next number that the region assigns. Key: `0x02`. Value: the number (u64 BE).
//!
//! Sends, dead letters and schedules are numbered in the order in which they are stored. A number is never
//! reused.
//!
//! Once the region has had a [deletion](super::deletions), the empty row `0x09` exists, and replies store the next number too.

use super::{NUMBERS, NUMBERS_REPLIES};
use afdg_types::{Rows, RowsError, RowsMut};
use bytes::Bytes;

/// Assigns numbers. Keeps a copy of the stored rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Numbers {
    next: u64,
    numbers_replies: bool,
}

impl Numbers {
    pub(crate) fn restore(rows: &dyn Rows) -> Result<Self, RowsError> {
        let numbers_replies = rows.get(&[NUMBERS_REPLIES])?.is_some();
        let Some(value) = rows.get(&[NUMBERS])? else { return Ok(Self { next: 0, numbers_replies }) };
        let next = value.as_ref().try_into().map(u64::from_be_bytes);
        next.map(|next| Self { next, numbers_replies })
            .map_err(|_| RowsError(format!("the next number has {} bytes, not 8", value.len())))
    }

    pub(crate) fn next(self) -> u64 {
        self.next
    }

    /// Returns the [number](super::replies::Reply::number) of a reply that is stored now.
    pub(crate) fn of_reply(self) -> u64 {
        if self.numbers_replies { self.next } else { 0 }
    }

    /// Returns the number of a deletion: greater than those of all stored replies and sends, and than no later one.
    pub(crate) fn assign_to_deletion(&mut self, rows: &mut dyn RowsMut) -> u64 {
        if !std::mem::replace(&mut self.numbers_replies, true) {
            begin_numbering_replies(rows);
        }
        self.assign(1, rows) + 1
    }

    /// Skips all numbers below `next`.
    pub(crate) fn raise(&mut self, next: u64, rows: &mut dyn RowsMut) {
        self.assign(next.saturating_sub(self.next), rows);
    }

    /// Assigns `count` consecutive numbers, and returns the first one.
    pub(crate) fn assign(&mut self, count: u64, rows: &mut dyn RowsMut) -> u64 {
        let first = self.next;
        self.next += count;
        rows.put(Bytes::from_static(&[NUMBERS]), Bytes::copy_from_slice(&self.next.to_be_bytes()));
        first
    }
}

/// Makes later replies store their numbers. A [`Numbers`] has to be restored afterwards.
pub(super) fn begin_numbering_replies(rows: &mut dyn RowsMut) {
    rows.put(Bytes::from_static(&[NUMBERS_REPLIES]), Bytes::new());
}

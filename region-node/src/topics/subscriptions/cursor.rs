//! Which records of its partition a reader still has to deliver.

use std::collections::BTreeSet;

/// Holds only offsets, so that a reader that waits for a retry needs little memory.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    /// All records below this offset are skipped, accepted or `open`.
    end: u64,
    /// The records of the current delivery that are not accepted yet. No further delivery begins while there are any.
    open: BTreeSet<u64>,
    /// No region has accepted a record from this offset on.
    accepted_end: u64,
}

impl Cursor {
    pub fn at(offset: u64) -> Self {
        Self { end: offset, open: BTreeSet::new(), accepted_end: offset }
    }

    /// Returns the offset below which all records are skipped or accepted.
    pub fn offset(&self) -> u64 {
        self.open.first().copied().unwrap_or(self.end)
    }

    /// Returns `true` if a new generation that starts at [`Cursor::offset`] would repeat no record.
    pub fn is_exact(&self) -> bool {
        self.accepted_end <= self.offset()
    }

    pub fn has_open_records(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns `true` if the record belongs to the next attempt.
    pub fn wants(&self, offset: u64) -> bool {
        if self.open.is_empty() { offset >= self.end } else { self.open.contains(&offset) }
    }

    /// Returns `true` if the next attempt has no record from `offset` on.
    pub fn ends_before(&self, offset: u64) -> bool {
        self.open.last().is_some_and(|last| *last < offset)
    }

    /// Notes that `offsets` are those of the wanted records below `next` that have a receiver.
    pub fn begin_attempt(&mut self, offsets: impl Iterator<Item = u64>, next: u64) {
        if self.open.is_empty() {
            self.end = self.end.max(next);
        }
        self.open = self.open.split_off(&next);
        self.open.extend(offsets);
    }

    pub fn note_accepted(&mut self, offset: u64) {
        self.open.remove(&offset);
        self.note_possibly_accepted(offset);
    }

    pub fn note_possibly_accepted(&mut self, offset: u64) {
        self.accepted_end = self.accepted_end.max(offset + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(cursor: &Cursor) -> Vec<u64> {
        (0..12).filter(|offset| cursor.wants(*offset)).collect()
    }

    #[test]
    fn only_unaccepted_records_are_repeated_and_they_hold_the_offset() {
        let mut cursor = Cursor::at(2);
        cursor.begin_attempt([3, 4, 6, 7].into_iter(), 10);
        assert_eq!((cursor.offset(), cursor.is_exact()), (3, true));
        cursor.note_accepted(3);
        cursor.note_accepted(6);
        assert_eq!((cursor.offset(), cursor.is_exact(), wanted(&cursor)), (4, false, vec![4, 7]));
        assert_eq!([7, 8].map(|offset| cursor.ends_before(offset)), [false, true]);

        cursor.begin_attempt([4].into_iter(), 5);
        cursor.note_accepted(4);
        assert_eq!((cursor.offset(), cursor.is_exact(), wanted(&cursor)), (7, true, vec![7]));
        cursor.begin_attempt([7].into_iter(), 11);
        cursor.note_accepted(7);
        assert_eq!((cursor.offset(), cursor.is_exact(), wanted(&cursor)), (10, true, vec![10, 11]));
    }

    #[test]
    fn an_unknown_outcome_is_inexact_until_the_record_is_settled() {
        let mut cursor = Cursor::at(0);
        cursor.begin_attempt([0].into_iter(), 1);
        cursor.note_possibly_accepted(0);
        assert_eq!((cursor.offset(), cursor.is_exact()), (0, false));
        // Compaction has removed the record.
        cursor.begin_attempt([].into_iter(), 4);
        assert_eq!((cursor.offset(), cursor.is_exact()), (1, true));
    }
}

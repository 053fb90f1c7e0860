//! Ranges of keys that contain no row although their deleted rows are still in memory.
//!
//! A deleted row stays in a table until a checkpoint has removed it from the tree. A scan that starts before
//! many deleted rows, as in a queue, would walk over all of them every time. So a scan remembers a long run
//! of deleted rows as a *gap*, and later scans skip it. This bounds how often each deletion is walked over. A
//! row that is put into a gap splits it.
//!
//! The gaps are only a cache: the results of scans do not depend on them.

use super::merge::{KeyRange, after};
use afdg_types::planted::{self, Bug, planted};
use bytes::Bytes;
use std::{collections::BTreeMap, ops::Bound};

/// Returns the minimum number of consecutive deletions for a gap to be remembered. Smaller in tests and in the
/// simulator, whose histories are short.
pub fn gap_rows_min() -> usize {
    if cfg!(test) || planted::simulating() { 2 } else { 64 }
}
/// Maximum number of gaps. Beyond it, all gaps are discarded, and later scans find those that they need
/// again.
const GAPS_MAX: usize = 4_096;
/// Maximum number of rows put into a watched range. Beyond it, the gaps that its scan has found are
/// discarded.
const FILLED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Start (inclusive) and end (exclusive) of each gap. Gaps neither overlap nor are empty.
    known: BTreeMap<Bytes, Bytes>,
    /// Scans that are still reading the tree.
    watches: Vec<Watch>,
    last_watch: u64,
}

/// The rows that were put into a range since its scan has read the tables.
#[derive(Debug)]
struct Watch {
    id: u64,
    from: Bytes,
    /// `None` means no upper bound.
    to: Option<Bytes>,
    filled: Vec<Bytes>,
}

impl Gaps {
    /// Returns the gap that contains `key`.
    pub fn around(&self, key: &[u8]) -> Option<KeyRange> {
        let upto = (Bound::Unbounded, Bound::Included(key));
        let (start, end) = self.known.range::<[u8], _>(upto).next_back()?;
        (key < end.as_ref()).then(|| (start.clone(), end.clone()))
    }

    /// Returns the start of the gap that contains the greatest keys below `before`.
    pub fn start_before(&self, before: &[u8]) -> Option<&Bytes> {
        let below = (Bound::Unbounded, Bound::Excluded(before));
        let (start, end) = self.known.range::<[u8], _>(below).next_back()?;
        (before <= end.as_ref()).then_some(start)
    }

    /// Returns `true` if there are neither gaps nor watches, so that [`Self::fill`] need not be called.
    pub fn is_idle(&self) -> bool {
        self.known.is_empty() && self.watches.is_empty()
    }

    /// Registers that a row is put at `key`.
    pub fn fill(&mut self, key: &Bytes) {
        if let Some((start, end)) = self.around(key) {
            self.known.remove(&start);
            self.insert(start, key.clone());
            self.insert(after(key).into(), end);
        }
        for watch in &mut self.watches {
            let is_inside = watch.from <= *key && watch.to.as_ref().is_none_or(|to| key < to);
            if is_inside && watch.filled.len() <= FILLED_MAX {
                watch.filled.push(key.clone());
            }
        }
    }

    /// Starts to record the rows that are put into `from..to`, so that [`Self::learn`] can exclude them from
    /// the gaps found. Returns the id of the watch. Must be called while the tables can't change.
    pub fn watch(&mut self, from: &[u8], to: Option<&[u8]>) -> u64 {
        self.last_watch += 1;
        self.watches.push(Watch {
            id: self.last_watch,
            from: Bytes::copy_from_slice(from),
            to: to.map(Bytes::copy_from_slice),
            filled: Vec::new(),
        });
        self.last_watch
    }

    /// Ends a watch and remembers the gaps that its scan has found. A gap into which rows were put since then
    /// ends before the first of them.
    pub fn learn(&mut self, watch: u64, found: Vec<KeyRange>) {
        let Some(at) = self.watches.iter().position(|known| known.id == watch) else { return };
        let Watch { filled, .. } = self.watches.swap_remove(at);
        if filled.len() > FILLED_MAX || planted(Bug::DeletedRowsWalkedAgain) {
            return;
        }
        for (start, end) in found {
            let first_filled = filled.iter().filter(|key| start <= **key && **key < end).min();
            let end = first_filled.cloned().unwrap_or(end);
            self.insert(start, end);
        }
    }

    /// Discards all gaps and the watches of running scans. Called after the rows were replaced, and after a
    /// checkpoint has removed the deleted rows from memory.
    pub fn clear(&mut self) {
        *self = Self { last_watch: self.last_watch, ..Self::default() };
    }

    /// Adds a gap and merges it with the gaps that it touches.
    fn insert(&mut self, mut start: Bytes, mut end: Bytes) {
        if start >= end {
            return;
        }
        let touching = (Bound::Unbounded, Bound::Included(end.as_ref()));
        let touched = self.known.range::<[u8], _>(touching).rev();
        let touched: Vec<Bytes> =
            touched.take_while(|(_, other)| **other >= start).map(|(other, _)| other.clone()).collect();
        for other in touched {
            if let Some(other_end) = self.known.remove(&other) {
                start = start.min(other);
                end = end.max(other_end);
            }
        }
        if self.known.len() >= GAPS_MAX {
            self.known.clear();
        }
        self.known.insert(start, end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(gaps: &Gaps) -> String {
        let text = |bytes: &Bytes| bytes.escape_ascii().to_string();
        gaps.known
            .iter()
            .map(|(from, to)| format!("{}..{}", text(from), text(to)))
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn learned(found: &[(&'static str, &'static str)]) -> Gaps {
        let mut gaps = Gaps::default();
        let watch = gaps.watch(b"", None);
        gaps.learn(watch, found.iter().map(|(from, to)| (Bytes::from(*from), Bytes::from(*to))).collect());
        gaps
    }

    #[test]
    fn gaps_that_touch_are_one_and_a_row_splits_them() {
        let mut gaps = learned(&[("b", "d"), ("f", "h"), ("d", "e")]);
        assert_eq!(text(&gaps), "b..e f..h");
        assert_eq!(gaps.around(b"c"), Some((Bytes::from("b"), Bytes::from("e"))));
        assert_eq!((gaps.around(b"a"), gaps.around(b"e")), (None, None));
        assert_eq!(gaps.start_before(b"h"), Some(&Bytes::from("f")));
        assert_eq!((gaps.start_before(b"b"), gaps.start_before(b"i")), (None, None));
        gaps.fill(&Bytes::from("c"));
        assert_eq!(text(&gaps), "b..c c\\x00..e f..h");
        gaps.fill(&Bytes::from("f"));
        assert_eq!(text(&gaps), "b..c c\\x00..e f\\x00..h");
    }

    #[test]
    fn a_row_that_is_put_while_a_scan_reads_ends_its_gap() {
        let mut gaps = Gaps::default();
        let watch = gaps.watch(b"b", Some(b"m"));
        gaps.fill(&Bytes::from("d"));
        gaps.fill(&Bytes::from("z"));
        gaps.learn(watch, vec![(Bytes::from("b"), Bytes::from("g")), (Bytes::from("h"), Bytes::from("k"))]);
        assert_eq!(text(&gaps), "b..d h..k");
    }

    #[test]
    fn what_a_scan_found_is_discarded_after_too_many_rows_or_a_replacement() {
        let mut gaps = Gaps::default();
        let found = || vec![(Bytes::from("b"), Bytes::from("g"))];
        let watch = gaps.watch(b"b", None);
        (0..=FILLED_MAX).for_each(|_| gaps.fill(&Bytes::from("x")));
        gaps.learn(watch, found());
        let watch = gaps.watch(b"b", None);
        gaps.clear();
        gaps.learn(watch, found());
        assert!(gaps.is_idle());
    }
}

//! Copies all rows to another server while the group continues to change them.
//!
//! A [`RowCopy`] reads the rows range by range, each as of another moment. Meanwhile, the store records which keys
//! change. Their ranges are read again, and again, until few are left. Only the last round reads a snapshot, so
//! checkpoints are held back for a moment and not for the whole copy. The log that the receiver needs afterwards begins
//! at this last round. Migrations of running virtual machines work in the same way (Clark et al., Live Migration of
//! Virtual Machines, NSDI 2005).

use super::{
    RowSnapshot, RowStore,
    copy_reads::{GAP_BYTES_MAX, read_from, read_ranges},
    merge,
};
use afdg_types::RowsError;
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    sync::Arc,
};

/// Maximum number of separate ranges of changed keys. Beyond it, neighbouring ranges are joined.
const CHANGED_RANGES_MAX: usize = 50_000;
/// The first round is interrupted to copy changes when there are this many. Joined ranges would cover most rows of a large
/// and busy group, and every further round would take as long as the first.
const EARLY_RANGES: usize = CHANGED_RANGES_MAX / 4;
/// The last round begins when no more than this number of ranges has changed.
const LAST_RANGES_MAX: usize = 2_000;
/// Maximum number of rounds over changed ranges before the last one.
const ROUNDS_MAX: usize = 8;

/// All rows in a range of keys, as of one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedRange {
    pub from: Bytes,
    /// Exclusive. `None`: no upper bound.
    pub to: Option<Bytes>,
    pub rows: Vec<(Bytes, Bytes)>,
}

impl CopiedRange {
    pub(super) fn bytes(&self) -> usize {
        self.rows.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Replaces the rows of this range in a map.
    pub fn replace_in(self, rows: &mut BTreeMap<Bytes, Bytes>) {
        let end = self.to.map_or(Bound::Unbounded, Bound::Excluded);
        let replaced = rows.range((Bound::Included(self.from), end)).map(|(key, _)| key.clone());
        for key in replaced.collect::<Vec<_>>() {
            rows.remove(&key);
        }
        rows.extend(self.rows);
    }
}

/// Keys that have changed, as ranges from the first to the last key (inclusive).
#[derive(Debug, Default)]
pub(super) struct ChangedKeys {
    ranges: BTreeMap<Bytes, Bytes>,
    /// All rows were replaced, so the copy can't continue.
    pub is_void: bool,
}

impl ChangedKeys {
    pub fn add(&mut self, key: &Bytes) {
        let below = self.ranges.range::<Bytes, _>(..=key).next_back();
        if below.is_some_and(|(_, last)| last >= key) {
            return;
        }
        // Copied, because the key may be a slice of a large buffer.
        let key = Bytes::copy_from_slice(key);
        self.ranges.insert(key.clone(), key);
        if self.ranges.len() > CHANGED_RANGES_MAX {
            self.join_neighbours();
        }
    }

    /// Halves the number of ranges.
    fn join_neighbours(&mut self) {
        let mut ranges = std::mem::take(&mut self.ranges).into_iter();
        while let Some((first, last)) = ranges.next() {
            let last = ranges.next().map_or(last, |(_, last)| last);
            self.ranges.insert(first, last);
        }
    }

    /// Forgets the changes of keys from `from` on, which are about to be read.
    fn forget_from(&mut self, from: &[u8]) {
        let mut rest = self.ranges.split_off(from);
        rest.clear();
        if let Some((_, last)) = self.ranges.iter_mut().next_back()
            && last.as_ref() >= from
        {
            *last = Bytes::copy_from_slice(from);
        }
    }
}

/// A copy in progress. The store records changes for it until it is dropped.
pub struct RowCopy {
    store: Arc<RowStore>,
    id: u64,
    /// Start of the next range in the first round. `None` once that is complete.
    next: Option<Bytes>,
    /// Changed ranges that are read before the first round continues.
    early: VecDeque<(Bytes, Option<Bytes>)>,
    /// Bytes that the first round must read before its next interruption. Each interruption adds its own size, so the
    /// first round ends even if rows change faster than they are copied.
    owed_bytes: usize,
    /// Ranges of the current round over changed keys.
    changed: VecDeque<(Bytes, Option<Bytes>)>,
    rounds: usize,
    /// The work of the current round so far, and of the one before, in bytes.
    work: usize,
    work_before: usize,
    /// The snapshot of the last round.
    last: Option<RowSnapshot>,
}

impl RowStore {
    /// Begins to copy all rows.
    pub fn begin_copy(self: &Arc<Self>) -> RowCopy {
        let mut layers = self.lock();
        let id = layers.copies.keys().next_back().map_or(0, |last| last + 1);
        layers.copies.insert(id, ChangedKeys::default());
        RowCopy {
            store: Arc::clone(self),
            id,
            next: Some(Bytes::new()),
            early: VecDeque::new(),
            owed_bytes: 0,
            changed: VecDeque::new(),
            rounds: 0,
            work: 0,
            work_before: usize::MAX,
            last: None,
        }
    }
}

impl RowCopy {
    /// Returns the next range, or `None` if only the last round is left: see [`Self::begin_last`]. The rows have about
    /// `bytes_target` bytes, and at least one row. Blocks.
    pub fn next_range(&mut self, bytes_target: usize) -> Result<Option<CopiedRange>, RowsError> {
        let range = self.read(bytes_target)?;
        // However small a range is, both servers handle a block for it.
        self.work += range.as_ref().map_or(0, |range| range.bytes() + GAP_BYTES_MAX);
        Ok(range)
    }

    /// Returns `true` if the round that has just ended was at least a quarter shorter than the one before. Otherwise, rows
    /// change about as fast as they are copied, and further rounds would not shorten the last one.
    fn is_catching_up(&self) -> bool {
        self.work <= self.work_before / 4 * 3
    }

    fn read(&mut self, bytes_target: usize) -> Result<Option<CopiedRange>, RowsError> {
        if !self.early.is_empty() {
            let range = read_ranges(&*self.store, &mut self.early, bytes_target)?;
            self.owed_bytes += range.as_ref().map_or(0, CopiedRange::bytes);
            return Ok(range);
        }
        if let Some(from) = self.next.take() {
            self.early = exclusive(self.with_changes(|changes| {
                changes.forget_from(&from);
                let is_due = changes.ranges.len() >= EARLY_RANGES && self.owed_bytes == 0;
                if is_due { std::mem::take(&mut changes.ranges) } else { BTreeMap::new() }
            })?);
            let (range, next) = read_from(&*self.store, from, bytes_target)?;
            self.next = next;
            self.owed_bytes = self.owed_bytes.saturating_sub(range.bytes());
            return Ok(Some(range));
        }
        if self.last.is_none() && self.changed.is_empty() {
            let is_last = self.rounds == ROUNDS_MAX || !self.is_catching_up();
            let ranges = self.with_changes(|changes| {
                let are_few = changes.ranges.len() <= LAST_RANGES_MAX;
                if is_last || are_few { BTreeMap::new() } else { std::mem::take(&mut changes.ranges) }
            })?;
            if ranges.is_empty() {
                return Ok(None);
            }
            self.rounds += 1;
            self.work_before = std::mem::take(&mut self.work);
            self.changed = exclusive(ranges);
        }
        match &self.last {
            Some(snapshot) => read_ranges(snapshot, &mut self.changed, bytes_target),
            None => read_ranges(&*self.store, &mut self.changed, bytes_target),
        }
    }

    /// Takes a snapshot for the last round, and returns its mark. The mark is `None` if the store was never written to.
    ///
    /// Afterwards, [`Self::next_range`] returns the last ranges, as of this snapshot. The copy is then equal to the snapshot.
    pub fn begin_last(&mut self) -> Result<Option<Bytes>, RowsError> {
        let snapshot = {
            let mut layers = self.store.lock();
            let changes = layers.copies.get_mut(&self.id).filter(|changes| !changes.is_void);
            let ranges = std::mem::take(&mut changes.ok_or_else(replaced)?.ranges);
            self.changed.extend(exclusive(ranges));
            self.store.snapshot_of(&mut layers)
        };
        let mark = snapshot.mark().cloned();
        self.last = Some(snapshot);
        Ok(mark)
    }

    /// Marks a range to be read again, because the receiver has not got it.
    pub fn repeat(&mut self, from: Bytes, to: Option<Bytes>) {
        self.changed.push_back((from, to));
    }

    fn with_changes<T>(&self, action: impl FnOnce(&mut ChangedKeys) -> T) -> Result<T, RowsError> {
        let mut layers = self.store.lock();
        let changes = layers.copies.get_mut(&self.id).filter(|changes| !changes.is_void);
        changes.map(action).ok_or_else(replaced)
    }
}

impl Drop for RowCopy {
    fn drop(&mut self) {
        self.store.lock().copies.remove(&self.id);
    }
}

fn replaced() -> RowsError {
    RowsError("all rows were replaced while they were copied".to_owned())
}

/// Converts ranges with an inclusive end into ranges with an exclusive one.
fn exclusive(ranges: BTreeMap<Bytes, Bytes>) -> VecDeque<(Bytes, Option<Bytes>)> {
    ranges.into_iter().map(|(first, last)| (first, Some(merge::after(&last).into()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row_store::{CheckpointStore, MemoryStore};
    use afdg_types::Rows;

    fn key(number: u32) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn store_with(rows: u32) -> Arc<RowStore> {
        let store = Arc::new(RowStore::open(MemoryStore::default().tree(1).unwrap()).unwrap());
        let value = Bytes::from_static(b"old");
        store.write((0..rows).map(|number| (key(number), Some(value.clone()))).collect(), mark(0));
        store
    }

    fn mark(number: u32) -> Bytes {
        key(number)
    }

    /// A receiver's rows.
    #[derive(Default)]
    struct Received(BTreeMap<Bytes, Bytes>);

    impl Received {
        fn put(&mut self, range: CopiedRange) {
            let is_inside = |key: &Bytes| *key >= range.from && range.to.as_ref().is_none_or(|to| key < to);
            assert!(range.rows.iter().all(|(key, _)| is_inside(key)));
            range.replace_in(&mut self.0);
        }
    }

    #[test]
    fn close_changes_share_a_part_and_distant_ones_do_not() {
        for (step, parts) in [(10, 1), (1_000, 5)] {
            let store = store_with(5_000);
            let (mut copy, mut received) = (store.begin_copy(), Received::default());
            while let Some(range) = copy.next_range(1 << 20).unwrap() {
                received.put(range);
            }
            store.write((0..5_000).step_by(step).map(|at| (key(at), None)).collect(), mark(1));
            copy.begin_last().unwrap();
            let ranges = Vec::from_iter(std::iter::from_fn(|| copy.next_range(1 << 20).unwrap()));
            assert_eq!(ranges.len(), parts);
            ranges.into_iter().for_each(|range| received.put(range));
            assert_eq!(Vec::from_iter(received.0), store.scan(b"", None, usize::MAX).unwrap());
        }
    }

    #[test]
    fn rows_that_change_during_the_copy_arrive_as_of_one_moment() {
        let store = store_with(5_000);
        let (mut copy, mut received) = (store.begin_copy(), Received::default());
        let mut changes = 0;
        let mut change = |times: u32| {
            for _ in 0..times {
                changes += 1;
                // Changes, deletions and new rows, before and after the current position.
                let at = changes % 6_000 * 7_919 % 6_000;
                let value = (changes % 3 > 0).then(|| key(changes));
                store.write(vec![(key(at), value)], mark(changes));
            }
        };
        while let Some(range) = copy.next_range(2_000).unwrap() {
            received.put(range);
            change(if copy.rounds == 0 { 400 } else { 1 });
        }
        assert!(copy.rounds > 0);
        let last = copy.begin_last().unwrap();
        let expected: BTreeMap<_, _> = store.scan(b"", None, usize::MAX).unwrap().into_iter().collect();
        assert_eq!(last, store.mark());
        change(500);
        while let Some(range) = copy.next_range(2_000).unwrap() {
            received.put(range);
        }
        assert!(received.0 == expected);
        assert_eq!(store.snapshots(), 1);
        drop(copy);
        assert_eq!(store.snapshots(), 0);
        assert!(store.lock().copies.is_empty());
    }

    #[test]
    fn a_busy_group_is_not_copied_again_as_a_whole() {
        const ROWS: u32 = 160_000;
        // The two rows between changed ones are too large to travel with them.
        let [old, new] = [0, 1].map(|byte| Bytes::from(vec![byte; GAP_BYTES_MAX / 2]));
        let (store, part_bytes) = (store_with(0), 600 * (key(0).len() + old.len()));
        store.write((0..ROWS).map(|number| (key(number), Some(old.clone()))).collect(), mark(0));
        let (mut copy, mut received) = (store.begin_copy(), Received::default());
        let (mut changed, mut copied) = (0, 0);
        while let Some(range) = copy.next_range(part_bytes).unwrap() {
            copied += range.rows.len();
            // Every third row of a part changes after it was read: more than can be recorded separately.
            if range.rows.len() > 100 && copy.rounds == 0 {
                let rows: Vec<_> =
                    range.rows.iter().step_by(3).map(|(key, _)| (key.clone(), Some(new.clone()))).collect();
                changed += rows.len();
                store.write(rows, mark(1));
            }
            received.put(range);
        }
        copy.begin_last().unwrap();
        while let Some(range) = copy.next_range(part_bytes).unwrap() {
            copied += range.rows.len();
            received.put(range);
        }
        assert!(changed > CHANGED_RANGES_MAX);
        assert_eq!(copied, ROWS as usize + changed);
        assert!(received.0.into_iter().eq(store.scan(b"", None, usize::MAX).unwrap()));
    }

    #[test]
    fn the_first_round_ends_although_rows_change_as_fast_as_they_are_copied() {
        const ROWS: u32 = 80_000;
        let store = store_with(ROWS);
        let (mut copy, mut copied) = (store.begin_copy(), 0);
        while copy.next.is_some() {
            let rows = copy.next_range(7_000).unwrap().unwrap().rows;
            copied += rows.len();
            assert!(copied <= 3 * ROWS as usize);
            let changes = rows.into_iter().step_by(3).map(|(key, _)| (key, Some("new".into())));
            store.write(changes.collect(), mark(1));
        }
        assert!(copied > ROWS as usize);
    }

    #[test]
    fn rounds_continue_only_while_they_become_shorter() {
        // Numbers of rows that change during each round, and the number of rounds before the last one.
        let falling: &[u32] = &[20_000, 10_000, 5_000, 2_500, 1_250];
        for (changes, rounds) in [(falling, 4), (&[20_000; 9], 2), (&[40_000; 9], 1)] {
            let store = store_with(40_000);
            let (mut copy, mut received) = (store.begin_copy(), Received::default());
            while let Some(range) = copy.next_range(1 << 20).unwrap() {
                received.put(range);
                let rows = (0..changes[copy.rounds]).map(|at| (key(at), Some(key(copy.rounds as u32))));
                store.write(rows.collect(), mark(1));
            }
            assert_eq!(copy.rounds, rounds);
            copy.begin_last().unwrap();
            while let Some(range) = copy.next_range(1 << 20).unwrap() {
                received.put(range);
            }
            assert!(received.0.into_iter().eq(store.scan(b"", None, usize::MAX).unwrap()));
        }
    }

    /// A range has to fit into one message, whatever the sizes of its values are.
    #[test]
    fn a_range_with_large_values_stays_small() {
        let store = store_with(300);
        let large = Bytes::from(vec![0; 100_000]);
        store.write((50..200).map(|number| (key(number), Some(large.clone()))).collect(), mark(1));
        let (mut copy, mut received) = (store.begin_copy(), Received::default());
        while let Some(range) = copy.next_range(1_000).unwrap() {
            assert!(range.rows.iter().map(|(_, value)| value.len()).sum::<usize>() < 1_000 + large.len());
            received.put(range);
        }
        assert_eq!(received.0.into_iter().collect::<Vec<_>>(), store.scan(b"", None, usize::MAX).unwrap());
    }

    #[test]
    fn a_range_that_got_lost_is_read_again() {
        let store = store_with(300);
        let (mut copy, mut received) = (store.begin_copy(), Received::default());
        let lost = copy.next_range(500).unwrap().unwrap();
        while let Some(range) = copy.next_range(500).unwrap() {
            received.put(range);
        }
        copy.repeat(lost.from, lost.to);
        copy.begin_last().unwrap();
        while let Some(range) = copy.next_range(500).unwrap() {
            received.put(range);
        }
        assert_eq!(received.0.len(), 300);
    }

    #[test]
    fn a_copy_of_replaced_rows_ends_with_an_error() {
        let store = store_with(300);
        let mut copy = store.begin_copy();
        copy.next_range(500).unwrap();
        store.replace_all([], mark(1)).unwrap();
        assert!(copy.next_range(500).is_err() && copy.begin_last().is_err());
    }

    #[test]
    fn the_recorded_changes_are_bounded() {
        let mut changes = ChangedKeys::default();
        (0..300_000).for_each(|number| changes.add(&key(number * 3 % 299_993)));
        assert!(changes.ranges.len() <= CHANGED_RANGES_MAX);
        let covers = |number: u32| {
            let below = changes.ranges.range::<Bytes, _>(..=key(number)).next_back();
            below.is_some_and(|(_, last)| *last >= key(number))
        };
        assert!((0..299_993).all(covers));
    }
}

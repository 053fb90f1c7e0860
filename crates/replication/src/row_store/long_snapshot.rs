//! All rows of one moment, for a reader that takes long.
//!
//! Unlike a [`RowSnapshot`](super::RowSnapshot), this snapshot lets checkpoints continue. Before a checkpoint changes a
//! row of the tree, it copies the old row into the snapshot's memory (copy-on-write).

use super::{
    CheckpointTree, CopiedRange, RowStore, merge,
    table::{Layers, ROW_BYTES, Table},
};
use afdg_types::RowsError;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

/// The rows as of the moment when the snapshot was taken.
pub struct LongSnapshot {
    /// The changes that were not in the tree yet. Newest first.
    tables: Vec<Arc<Table>>,
    /// An error if a row could not be preserved.
    tree: Mutex<Result<OldTree, RowsError>>,
}

/// A tree that changes, read as it was.
struct OldTree {
    tree: Arc<dyn CheckpointTree>,
    /// By the first key of the range. Outside of these ranges, the tree is unchanged.
    preserved: BTreeMap<Bytes, Preserved>,
    bytes: usize,
    /// Rows before this key are released.
    start: Bytes,
}

/// The old content of the tree from a changed key up to the next old row. One range covers any number of new rows, such
/// as those that are appended to a table.
struct Preserved {
    /// The old value of the first key.
    value: Option<Bytes>,
    /// Key of the next old row, or `None` if there is none.
    next: Option<Bytes>,
}

impl Preserved {
    fn bytes(&self, key: &Bytes) -> usize {
        ROW_BYTES + key.len() + self.value.iter().chain(&self.next).map(Bytes::len).sum::<usize>()
    }
}

impl RowStore {
    /// Takes a snapshot without copying rows.
    pub fn long_snapshot(&self) -> Arc<LongSnapshot> {
        let mut layers = self.lock();
        layers.freeze();
        let (preserved, start) = (BTreeMap::new(), Bytes::new());
        let tree = Mutex::new(Ok(OldTree { tree: layers.tree.clone(), preserved, bytes: 0, start }));
        let snapshot = Arc::new(LongSnapshot { tables: layers.frozen.iter().rev().cloned().collect(), tree });
        layers.long_snapshots.retain(|snapshot| snapshot.strong_count() > 0);
        layers.long_snapshots.push(Arc::downgrade(&snapshot));
        snapshot
    }
}

impl LongSnapshot {
    /// Reads the beginning of the range `from..to`: at most `limit` rows from the tree, and as many from memory. The end
    /// of the returned range equals `to` if nothing is left. `limit` must be positive. Blocks.
    pub fn read(&self, from: Bytes, mut to: Option<Bytes>, limit: usize) -> Result<CopiedRange, RowsError> {
        let changes = Layers::new(self.tables.iter().map(|table| &**table), &from, to.as_deref());
        let mut changes: Vec<_> =
            changes.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect();
        if let Some((last, _)) = changes.get(limit - 1) {
            to = Some(merge::after(last).into());
        }
        let stored =
            self.tree.lock().as_ref().map_err(RowsError::clone)?.scan(from.clone(), to.as_ref(), limit)?;
        if let Some((last, _)) = stored.get(limit - 1) {
            changes.retain(|(key, _)| key <= last);
            to = Some(merge::after(last).into());
        }
        let mut rows: BTreeMap<_, _> = stored.into_iter().map(|(key, value)| (key, Some(value))).collect();
        rows.extend(changes);
        let rows = rows.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        Ok(CopiedRange { from, to, rows })
    }

    /// Stops keeping the old rows before `key`. Reading them fails afterwards.
    pub fn release_before(&self, key: &Bytes) {
        if let Ok(tree) = self.tree.lock().as_mut() {
            tree.release_before(key);
        }
    }

    /// Returns the approximate memory that old rows use. It grows with every checkpoint.
    pub fn preserved_bytes(&self) -> usize {
        self.tree.lock().as_ref().map_or(0, |tree| tree.bytes)
    }

    /// Keeps the old row of a key that a checkpoint is about to change. Blocks.
    pub(super) fn preserve(&self, key: &Bytes) {
        let mut tree = self.tree.lock();
        if let Ok(Err(error)) = tree.as_mut().map(|tree| tree.preserve(key)) {
            *tree = Err(error);
        }
    }
}

impl OldTree {
    fn preserve(&mut self, key: &Bytes) -> Result<(), RowsError> {
        if *key < self.start || self.range_around(key).is_some() {
            return Ok(());
        }
        let mut rows = self.scan(key.clone(), None, 2)?.into_iter().peekable();
        // Copied, because a slice would keep its whole block in memory.
        let value = rows.next_if(|(first, _)| first == key).map(|(_, value)| Bytes::copy_from_slice(&value));
        let next = rows.next().map(|(next, _)| Bytes::copy_from_slice(&next));
        let preserved = Preserved { value, next };
        self.bytes += preserved.bytes(key);
        self.preserved.insert(Bytes::copy_from_slice(key), preserved);
        Ok(())
    }

    fn release_before(&mut self, key: &Bytes) {
        if *key <= self.start {
            return;
        }
        self.start = Bytes::copy_from_slice(key);
        let first_needed = self.range_around(key).map_or(key, |(first, _)| first).clone();
        let needed = self.preserved.split_off(&first_needed);
        let released = std::mem::replace(&mut self.preserved, needed);
        self.bytes -= released.iter().map(|(key, range)| range.bytes(key)).sum::<usize>();
    }

    /// Returns a preserved range that contains the key. Ranges that overlap have the same end.
    fn range_around(&self, key: &Bytes) -> Option<(&Bytes, &Preserved)> {
        let last = self.preserved.range::<Bytes, _>(..=key).next_back();
        last.filter(|(_, range)| range.next.as_ref().is_none_or(|next| key < next))
    }

    fn scan(&self, from: Bytes, to: Option<&Bytes>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        if from < self.start {
            return Err(RowsError("these rows of the snapshot were released".to_owned()));
        }
        let (mut rows, mut next) = (Vec::new(), Some(from));
        while let Some(from) = next.filter(|from| rows.len() < limit && to.is_none_or(|to| from < to)) {
            if let Some((first, range)) = self.range_around(&from) {
                rows.extend(range.value.clone().filter(|_| *first == from).map(|value| (from, value)));
                next = range.next.clone();
            } else {
                next = self.preserved.range::<Bytes, _>(&from..).next().map(|(first, _)| first.clone());
                let end = next.iter().chain(to).min();
                rows.extend(self.tree.scan(&from, end.map(Bytes::as_ref), limit - rows.len())?);
            }
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row_store::{CheckpointStore, MemoryStore};
    use afdg_types::Rows;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn store() -> Arc<RowStore> {
        Arc::new(RowStore::open(MemoryStore::default().tree(1).unwrap()).unwrap())
    }

    fn checkpoint(store: &Arc<RowStore>) {
        let checkpoint = store.begin_checkpoint().expect("snapshots don't hold checkpoints back");
        checkpoint.write().unwrap();
        checkpoint.finish();
    }

    fn all(snapshot: &LongSnapshot, limit: usize) -> Vec<(Bytes, Bytes)> {
        let (mut rows, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(from) = next {
            let range = snapshot.read(from, None, limit).unwrap();
            rows.extend(range.rows);
            next = range.to;
        }
        rows
    }

    #[test]
    fn released_rows_use_no_memory_and_leave_the_others_exact() {
        for seed in 0..50 {
            let (store, mut random) = (store(), StdRng::seed_from_u64(seed));
            let mut change = |step: u8| {
                let value = random.random_bool(0.6).then(|| vec![step].into());
                store.write(vec![(vec![random.random_range(0..30)].into(), value)], vec![step].into());
                checkpoint(&store);
            };
            (0..20).for_each(&mut change);
            let (snapshot, rows) = (store.long_snapshot(), store.scan(b"", None, usize::MAX).unwrap());
            for step in 1..=30 {
                let start = Bytes::from(vec![step]);
                snapshot.release_before(&start);
                (0..3).for_each(|number| change(20 + 3 * step + number));
                let expected: Vec<_> = rows.iter().filter(|(key, _)| *key >= start).cloned().collect();
                assert_eq!(snapshot.read(start, None, 100).unwrap().rows, expected);
            }
            assert!(
                snapshot.preserved_bytes() <= ROW_BYTES + 3 && snapshot.read(Bytes::new(), None, 1).is_err()
            );
        }
    }

    #[test]
    fn snapshots_keep_their_rows_through_writes_and_checkpoints() {
        for seed in 0..50 {
            let (store, mut random, mut snapshots) = (store(), StdRng::seed_from_u64(seed), Vec::new());
            for step in 0..200 {
                let value = random.random_bool(0.6).then(|| vec![step].into());
                store.write(vec![(vec![random.random_range(0..60)].into(), value)], vec![step].into());
                match random.random_range(0..10) {
                    0 => checkpoint(&store),
                    1 => snapshots.push((store.long_snapshot(), store.scan(b"", None, usize::MAX).unwrap())),
                    _ => {}
                }
            }
            for (snapshot, rows) in snapshots {
                assert_eq!(all(&snapshot, random.random_range(1..9)), rows, "seed {seed}");
            }
        }
    }

    #[test]
    fn appended_rows_cost_a_snapshot_no_memory() {
        let store = store();
        let snapshot = store.long_snapshot();
        for key in 0..200 {
            store.write(vec![(vec![key].into(), Some(Bytes::new()))], Bytes::new());
            checkpoint(&store);
        }
        assert_eq!((all(&snapshot, 4), snapshot.preserved_bytes()), (Vec::new(), ROW_BYTES + 1));
    }
}

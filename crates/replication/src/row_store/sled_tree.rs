//! One group's tree in sled.
//!
//! | key | value |
//! | --- | --- |
//! | `0` + `state` | the sum of all blocks ([`super::sum`]), and the mark |
//! | `0` + `progress` | during a batch: the sums that the blocks may have ([`writes`]) |
//! | `2` + a block's bound | the block ([`super::blocks`]) |
//! | `3`... | a piece of a value that is too large for a block ([`super::large_values`]) |
//!
//! **sled's batches are not used.** After a failed write, sled has recovered with a part of a batch. Rows
//! newer than their mark would be worse than missing rows, because the log is applied to them again. A sled
//! batch would also block all other reads for about 14 µs per value. So a batch is applied in these steps:
//!
//! 1. Write the batch to a file ([`super::redo`]) and make it durable.
//! 2. Write its blocks to sled and make them durable.
//! 3. Write the new state as one value and make it durable. This completes the batch.
//! 4. Remove the file.
//!
//! After a crash between steps 1 and 3, the batch is applied again ([`recovery`]).

mod recovery;
mod writes;

pub(super) use recovery::Unrecovered;

use super::{
    Change, CheckpointTree, CopiedRange, StoreError, TreeReplacement,
    blocks::{self, BlockRows, RowChange, Value},
    database::{DatabaseTree, TreeReader},
    inventory::TreeVersion,
    large_values::{LargeValue, LargeValues},
    redo::{Batch, Redo},
    sled_cache::hasten_eviction,
    sled_store::Shared,
    sum::BlockSum,
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use sled::IVec;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};
use writes::{BlockWrites, PROGRESS};

const STATE: &[u8] = b"\0state";
/// First byte of a block's key. The block's bound follows.
const BLOCK: u8 = 2;
/// Upper bound of all keys of blocks.
const BLOCKS_END: &[u8] = &[BLOCK + 1];
/// Number of changes that are merged into blocks at once. Merging needs about as much memory as the changes themselves.
const MERGED_CHANGES_MAX: usize = 4_096;

pub(super) struct SledTree {
    tree: DatabaseTree,
    group: u64,
    pub generation: u64,
    /// Weak, because the store holds its trees.
    store: Weak<Shared>,
    last_keys: LastKeys,
    /// Sum of the current blocks.
    sum: Mutex<BlockSum>,
    large_values: LargeValues,
    redo: Redo,
    /// Set while a batch is applied. Remains set if the batch fails.
    is_changing: AtomicBool,
}

/// For each first byte of keys, an upper bound of the keys that begin with it.
///
/// Most ids are looked up to find out that they are new, and newer ids have greater keys. These lookups are
/// answered here, without a read from sled.
#[derive(Default)]
struct LastKeys(RwLock<BTreeMap<u8, Bytes>>);

impl LastKeys {
    fn may_hold(&self, key: &[u8]) -> bool {
        let Some(first) = key.first() else { return true };
        let last = self.0.read();
        last.get(first).is_some_and(|last| key <= last.as_ref())
    }

    fn raise(&self, key: &Bytes) {
        let Some(&first) = key.first() else { return };
        if !self.may_hold(key) {
            // Copied, because the key may be a slice of a large buffer.
            let key = Bytes::copy_from_slice(key);
            self.0.write().insert(first, key);
        }
    }
}

struct SledReplacement {
    tree: Option<Arc<SledTree>>,
    store: Arc<Shared>,
}

fn block_key(bound: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(bound.len() + 1);
    stored.push(BLOCK);
    stored.extend_from_slice(bound);
    stored
}

fn lost_value() -> StoreError {
    StoreError::Malformed { found: "a row whose value is not whole".into() }
}

fn bytes(value: &IVec) -> Bytes {
    Bytes::copy_from_slice(value)
}

/// Returns a function that converts an error of sled and records the failure in the store.
fn failing(
    store: Weak<Shared>,
    action: &'static str,
    group: u64,
) -> impl FnOnce(sled::Error) -> StoreError + use<> {
    move |source| {
        if let Some(store) = store.upgrade() {
            store.note_failure();
        }
        StoreError::Tree { action, group, source }
    }
}

impl SledTree {
    /// Checks the tree and recovers it.
    pub fn open(store: &Arc<Shared>, group: u64, generation: u64) -> Result<SledTree, StoreError> {
        Self::check(store, group, generation)?.recover()
    }

    /// Reads the whole tree, and returns an error if it is damaged.
    pub fn check(store: &Arc<Shared>, group: u64, generation: u64) -> Result<Unrecovered, StoreError> {
        let failed = || failing(Arc::downgrade(store), "open the rows", group);
        let tree = store.database.tree(&name(group, generation));
        let tree = SledTree {
            large_values: LargeValues::open(tree.clone()).map_err(failed())?,
            redo: Redo::new(&store.database.options.folder, &name(group, generation)),
            tree,
            group,
            generation,
            store: Arc::downgrade(store),
            last_keys: LastKeys::default(),
            sum: Mutex::default(),
            is_changing: AtomicBool::new(false),
        };
        Unrecovered::new(tree)
    }

    pub fn name(&self) -> String {
        name(self.group, self.generation)
    }

    fn store(&self) -> Result<Arc<Shared>, StoreError> {
        let closed = || self.writing()(sled::Error::Unsupported("the store is closed".into()));
        self.store.upgrade().ok_or_else(closed)
    }

    fn reading(&self) -> impl FnOnce(sled::Error) -> StoreError + use<> {
        failing(self.store.clone(), "read the rows", self.group)
    }

    fn writing(&self) -> impl FnOnce(sled::Error) -> StoreError + use<> {
        failing(self.store.clone(), "write the rows", self.group)
    }

    fn reader(&self) -> Result<TreeReader, StoreError> {
        self.tree.read().map_err(self.reading())
    }

    fn sum(&self) -> MutexGuard<'_, BlockSum> {
        self.sum.lock()
    }

    /// Returns the value of a row that was just read. `None` if the row has been deleted since.
    fn load(&self, key: &[u8], value: Value) -> Result<Option<Bytes>, StoreError> {
        match value {
            Value::Inline(value) => Ok(Some(value)),
            Value::Large(value) => match self.large_values.get(value).map_err(self.reading())? {
                None => self.get(key),
                whole => Ok(whole),
            },
        }
    }

    /// Stores `changes`, which must be in key order. Returns the large values that no row refers to anymore.
    fn put_changes(&self, changes: &[Change]) -> Result<Vec<LargeValue>, StoreError> {
        let mut replaced = Vec::new();
        for part in changes.chunks(MERGED_CHANGES_MAX) {
            replaced.extend(self.change(&self.store_large(part)?)?);
        }
        Ok(replaced)
    }

    /// Stores the values that don't fit into a block. Returns the changes with references to these values.
    fn store_large(&self, changes: &[Change]) -> Result<Vec<RowChange>, StoreError> {
        let store = |(key, value): &Change| {
            let value = match value {
                Some(value) if !blocks::fits(key, value) => {
                    Some(Value::Large(self.large_values.put(value).map_err(self.writing())?))
                }
                value => value.clone().map(Value::Inline),
            };
            Ok((key.clone(), value))
        };
        changes.iter().map(store).collect()
    }

    /// Returns the encoded state. Empty if there is none.
    fn stored_state(&self) -> Result<Bytes, StoreError> {
        let state = self.reader()?.get(STATE).map_err(self.reading())?;
        Ok(state.map_or_else(Bytes::new, |state| bytes(&state)))
    }

    pub fn version(&self) -> Result<TreeVersion, StoreError> {
        Ok(TreeVersion::new(self.generation, &self.stored_state()?))
    }

    /// Returns the sum of the blocks as of the last batch, and the mark.
    fn state(&self) -> Result<Option<(BlockSum, Bytes)>, StoreError> {
        let mut sum = self.stored_state()?;
        if sum.is_empty() {
            return Ok(None);
        }
        if sum.len() < BlockSum::BYTES {
            return Err(StoreError::Malformed { found: "a broken mark".into() });
        }
        let mark = sum.split_off(BlockSum::BYTES);
        Ok(Some((BlockSum::decode(&sum)?, mark)))
    }

    /// Stores the current sum and `mark`. This completes all writes before it as one batch.
    fn put_state(&self, mark: &[u8]) -> Result<(), StoreError> {
        let state = [&self.sum().encode(), mark].concat();
        self.tree.insert(STATE, state).and_then(|()| self.tree.remove(PROGRESS)).map_err(self.writing())
    }

    /// Returns the bound and the content of the block that `key` belongs to. Both are empty if there is none.
    fn block_of(&self, key: &[u8]) -> Result<(Vec<u8>, Bytes), StoreError> {
        let upto = block_key(key);
        let found = self.reader()?.range([BLOCK].as_slice()..=&upto).next_back();
        Ok(match found.transpose().map_err(self.reading())? {
            Some((bound, block)) => (bound[1..].to_vec(), bytes(&block)),
            None => (Vec::new(), Bytes::new()),
        })
    }

    /// Returns the bound of the next block.
    fn bound_after(&self, bound: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let after = self.reader()?.get_gt(block_key(bound)).map_err(self.reading())?;
        Ok(after.filter(|(key, _)| key.first() == Some(&BLOCK)).map(|(key, _)| key[1..].to_vec()))
    }

    /// Returns `true` if the block at `bound` was split after a reader had located it, so that the row may
    /// now be in the next block. `is_missed` returns whether a block with the given bound could contain the
    /// row.
    fn is_split(&self, bound: &[u8], is_missed: impl Fn(&[u8]) -> bool) -> Result<bool, StoreError> {
        Ok(self.bound_after(bound)?.is_some_and(|next| is_missed(&next)))
    }

    /// Applies `changes`, which must be in key order, block by block. Returns the large values that no row
    /// refers to anymore.
    fn change(&self, changes: &[RowChange]) -> Result<Vec<LargeValue>, StoreError> {
        let mut replaced = Vec::new();
        let mut left = changes;
        let mut writes = BlockWrites::new(self);
        while let Some((key, _)) = left.first() {
            let (bound, block) = self.block_of(key)?;
            let end = self.bound_after(&bound)?;
            let here = match &end {
                Some(end) => left.partition_point(|(key, _)| key.as_ref() < end.as_slice()),
                None => left.len(),
            };
            let (changed, rest) = left.split_at(here);
            changed
                .iter()
                .filter(|(_, value)| value.is_some())
                .for_each(|(key, _)| self.last_keys.raise(key));
            let rewritten = blocks::rewrite(&bound, end.as_deref(), block.clone(), changed.iter())?;
            writes.replace(&bound, &block, rewritten.blocks)?;
            replaced.extend(rewritten.replaced);
            left = rest;
        }
        writes.finish()?;
        Ok(replaced)
    }

    fn read_last_keys(&self) -> Result<(), StoreError> {
        let mut before: Option<u8> = None;
        loop {
            let end = before.map_or_else(|| BLOCKS_END.to_vec(), |first| block_key(&[first]));
            let Some(last) = self.last_row(&[], &end)? else { return Ok(()) };
            let Some(&first) = last.0.first() else { return Ok(()) };
            self.last_keys.raise(&last.0);
            before = Some(first);
        }
    }

    /// Returns the row with the greatest key that is at least `from` and below `end`, which is a block's key.
    fn last_row(&self, from: &[u8], end: &[u8]) -> Result<Option<blocks::Row>, StoreError> {
        'again: loop {
            let mut upto = (end != BLOCKS_END).then(|| end[1..].to_vec());
            for block in self.reader()?.range([BLOCK].as_slice()..end).rev() {
                let (bound, block) = block.map_err(self.reading())?;
                let bound = &bound[1..];
                if self.is_split(bound, |next| upto.as_ref().is_none_or(|upto| next < upto.as_slice()))? {
                    continue 'again;
                }
                let mut last = None;
                for row in BlockRows::new(bytes(&block)).before(upto.as_deref()) {
                    last = Some(row?);
                }
                let last = last.filter(|(key, _)| key.as_ref() >= from);
                if last.is_some() || bound <= from {
                    return Ok(last);
                }
                upto = Some(bound.to_vec());
            }
            return Ok(None);
        }
    }

    /// Passes the rows of `from..to` to `read`, in key order, until it has returned `limit` results.
    fn scan_with<T>(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
        read: impl Fn(Bytes, Value) -> Result<Option<T>, StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        let mut found = Vec::new();
        if to.is_some_and(|to| to <= from) {
            return Ok(found);
        }
        let first = block_key(&self.block_of(from)?.0);
        let tree = self.reader()?;
        let mut blocks = tree.range(first.as_slice()..BLOCKS_END).peekable();
        while let Some(block) = blocks.next() {
            let (bound, block) = block.map_err(self.reading())?;
            // Not for the first block, because most scans of a turn end in it.
            if bound != first {
                hasten_eviction(&tree, &bound).map_err(self.reading())?;
            }
            // Bound of the next block. If that block can't be read, the next iteration returns the error.
            let end = blocks.peek().and_then(|next| next.as_ref().ok()).map(|(bound, _)| bound[1..].to_vec());
            for row in BlockRows::new(bytes(&block)).before(end.as_deref()) {
                let (key, value) = row?;
                if found.len() == limit || to.is_some_and(|to| key.as_ref() >= to) {
                    return Ok(found);
                }
                if key.as_ref() >= from {
                    found.extend(read(key, value)?);
                }
            }
        }
        Ok(found)
    }

    /// Completes a batch after its blocks were written.
    fn end_batch(&self, mark: &[u8]) -> Result<(), StoreError> {
        // The mark must not reach the disk before its rows. The batch's file must remain until the mark is
        // durable.
        self.store()?.make_durable()?;
        self.put_state(mark)?;
        self.store()?.note_checkpoint(self.group, self.version()?);
        self.store()?.make_durable()?;
        self.redo.remove()
    }
}

impl CheckpointTree for SledTree {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if !self.last_keys.may_hold(key) {
            return Ok(None);
        }
        let mut lost = None;
        loop {
            let (bound, block) = self.block_of(key)?;
            match blocks::find(block, key)? {
                Some(Value::Inline(value)) => return Ok(Some(value)),
                Some(Value::Large(value)) => match self.large_values.get(value).map_err(self.reading())? {
                    // A concurrent batch may have replaced the value. If the row still refers to it when read
                    // again, the value is lost.
                    None if lost != Some(value) => lost = Some(value),
                    None => return Err(lost_value()),
                    whole => return Ok(whole),
                },
                None if self.is_split(&bound, |next| next <= key)? => {}
                None => return Ok(None),
            }
        }
    }

    fn last_before(&self, from: &[u8], before: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        if from >= before {
            return Ok(None);
        }
        while let Some((key, value)) = self.last_row(from, &block_key(before))? {
            if let Some(value) = self.load(&key, value)? {
                return Ok(Some((key, value)));
            }
        }
        Ok(None)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.scan_with(from, to, limit, |key, value| Ok(self.load(&key, value)?.map(|value| (key, value))))
    }

    fn apply(&self, batch: Vec<Change>, mark: Bytes) -> Result<(), StoreError> {
        // A batch that has failed halfway must be completed or discarded before the next one.
        if self.is_changing.swap(true, Ordering::Relaxed) {
            self.recover()?;
        }
        let batch = Batch { changes: sorted(batch), before: self.stored_state()?, mark };
        // The batch's file must be durable before any of its rows reaches the disk.
        self.redo.write(&batch)?;
        let replaced = self.put_changes(&batch.changes)?;
        self.end_batch(&batch.mark)?;
        self.large_values.remove(&replaced).map_err(self.writing())?;
        self.is_changing.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn mark(&self) -> Result<Option<Bytes>, StoreError> {
        Ok(self.state()?.map(|(_, mark)| mark))
    }

    fn stored_bytes(&self) -> u64 {
        self.tree.bytes()
    }

    fn begin_replacement(&self) -> Result<Box<dyn TreeReplacement>, StoreError> {
        let store = self.store()?;
        Ok(Box::new(SledReplacement { tree: Some(store.new_generation(self.group)?), store }))
    }
}

impl TreeReplacement for SledReplacement {
    fn put_range(&mut self, range: CopiedRange) -> Result<(), StoreError> {
        let Some(tree) = &self.tree else { return Ok(()) };
        let CopiedRange { from, to, rows } = range;
        let mut changes: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        let replaced = tree.scan_with(&from, to.as_deref(), usize::MAX, |key, _| Ok(Some((key, None))))?;
        changes.extend(replaced);
        changes.extend(rows.into_iter().map(|(key, value)| (key, Some(value))));
        let changes: Vec<Change> = changes.into_iter().collect();
        let replaced = tree.put_changes(&changes)?;
        tree.large_values.remove(&replaced).map_err(tree.writing())
    }

    fn finish(mut self: Box<Self>, mark: Bytes) -> Result<Arc<dyn CheckpointTree>, StoreError> {
        let Some(tree) = &self.tree else {
            return Err(StoreError::Malformed { found: "no replacement".into() });
        };
        let tree = tree.clone();
        tree.put_state(&mark)?;
        self.store.replace(tree.group, tree.clone())?;
        self.tree = None;
        Ok(tree)
    }
}

impl Drop for SledReplacement {
    fn drop(&mut self) {
        if let Some(unfinished) = self.tree.take() {
            self.store.retire(unfinished);
        }
    }
}

/// Sorts changes by key and keeps only the last change of each key.
fn sorted(mut changes: Vec<Change>) -> Vec<Change> {
    let is_sorted = changes.windows(2).all(|pair| pair[0].0 < pair[1].0);
    if !is_sorted {
        changes.sort_by(|one, other| one.0.cmp(&other.0));
        changes.reverse();
        changes.dedup_by(|earlier, kept| earlier.0 == kept.0);
        changes.reverse();
    }
    changes
}

fn name(group: u64, generation: u64) -> String {
    format!("group-{group}-{generation}")
}

#[cfg(test)]
mod tests;

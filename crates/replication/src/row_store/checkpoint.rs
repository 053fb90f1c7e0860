//! Operations that change the tree below a [`RowStore`]: checkpoints, and replacements by a snapshot.

use super::{
    Change, CheckpointTree, CopiedRange, RowStore, StoreError, TreeReplacement, merge,
    table::{self, Table},
};
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// Number of rows that [`RowStore::replace_all`] puts into a replacement at once.
const REPLACEMENT_ROWS: usize = 1024;

/// A checkpoint in progress: call [`Checkpoint::write`], then
/// [`make_durable`](super::CheckpointStore::make_durable), then [`Checkpoint::finish`].
///
/// If the checkpoint is dropped before it is finished, its tables stay in memory. Readers still see them, and
/// the next checkpoint includes them.
pub struct Checkpoint {
    store: Arc<RowStore>,
    tree: Arc<dyn CheckpointTree>,
    /// Oldest first.
    tables: Vec<Arc<Table>>,
    mark: Bytes,
    replacements: u64,
}

/// A snapshot that is being installed. Readers see the old rows until it is finished. The old rows remain if
/// it is dropped unfinished, and after a crash.
pub struct Replacement {
    store: Arc<RowStore>,
    tree: Box<dyn TreeReplacement>,
}

impl RowStore {
    /// Freezes the changes since the last checkpoint. Returns `None` if there are none, if another checkpoint
    /// is running, or if a snapshot needs the tree unchanged.
    pub fn begin_checkpoint(self: &Arc<Self>) -> Option<Checkpoint> {
        let mut layers = self.lock();
        if layers.checkpoint_running || layers.snapshots > 0 {
            return None;
        }
        layers.freeze();
        if layers.frozen.is_empty() && layers.mark == layers.tree_mark {
            return None;
        }
        let mark = layers.mark.clone()?;
        layers.checkpoint_running = true;
        Some(Checkpoint {
            store: self.clone(),
            tree: layers.tree.clone(),
            tables: layers.frozen.clone(),
            mark,
            replacements: layers.replacements,
        })
    }

    /// Starts to replace all rows.
    pub fn begin_replacement(self: &Arc<Self>) -> Result<Replacement, StoreError> {
        let tree = self.read().tree.clone();
        Ok(Replacement { store: self.clone(), tree: tree.begin_replacement()? })
    }

    /// Replaces all rows with `rows`, and the mark with `mark`. Blocks.
    ///
    /// The new rows are durable when this function returns. After a crash before that, the old rows are
    /// unchanged.
    pub fn replace_all(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
        mark: Bytes,
    ) -> Result<(), StoreError> {
        let mut replacement = self.begin_replacement()?;
        let mut rows = rows.into_iter();
        loop {
            let chunk: Vec<_> = rows.by_ref().take(REPLACEMENT_ROWS).collect();
            if chunk.is_empty() {
                return replacement.finish(mark);
            }
            // The rows may be in any order.
            for (key, value) in chunk {
                let (from, to) = (key.clone(), Some(merge::after(&key).into()));
                replacement.put_range(CopiedRange { from, to, rows: vec![(key, value)] })?;
            }
        }
    }
}

impl Checkpoint {
    /// Returns the mark of the rows in this checkpoint.
    pub fn mark(&self) -> &Bytes {
        &self.mark
    }

    pub fn rows(&self) -> usize {
        self.tables.iter().map(|table| table.len()).sum()
    }

    /// Applies the tables to the tree. Blocks.
    pub fn write(&self) -> Result<(), StoreError> {
        let tables = self.tables.iter().rev().map(|table| &**table);
        // A growing vector would leave as much memory behind as it uses.
        let mut batch: Vec<Change> = Vec::with_capacity(self.rows());
        batch.extend(table::Layers::new(tables, &[], None).map(|(key, value)| (key.clone(), value.clone())));
        // A snapshot that is taken later contains this checkpoint's tables.
        let snapshots = self.store.read().long_snapshots.clone();
        for snapshot in snapshots.iter().filter_map(Weak::upgrade) {
            batch.iter().for_each(|(key, _)| snapshot.preserve(key));
        }
        self.store.lock().tree_changes += 1;
        self.tree.apply(batch, self.mark.clone())
    }

    /// Removes the tables that are now durable in the tree from memory, and returns the tree's mark. Returns
    /// `None` if all rows were replaced in the meantime, so that the checkpoint has no effect.
    ///
    /// Freeing a large table takes time, so call this function where blocking is allowed.
    pub fn finish(self) -> Option<Bytes> {
        let mut layers = self.store.lock();
        if layers.replacements != self.replacements {
            return None;
        }
        // Snapshots may have frozen more tables since then. Those are left for the next checkpoint.
        let taken = layers.frozen.drain(..self.tables.len()).collect::<Vec<_>>();
        layers.tree_mark = Some(self.mark.clone());
        // Most of the deletions that the gaps cover have left memory.
        self.store.gaps().clear();
        drop(layers);
        drop(taken);
        Some(self.mark.clone())
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        let mut layers = self.store.lock();
        if layers.replacements == self.replacements {
            layers.checkpoint_running = false;
        }
    }
}

impl Replacement {
    /// Returns the rows that are being replaced.
    pub(crate) fn store(&self) -> Arc<RowStore> {
        Arc::clone(&self.store)
    }

    /// Replaces the rows in a range of keys. Blocks.
    pub fn put_range(&mut self, range: CopiedRange) -> Result<(), StoreError> {
        self.tree.put_range(range)
    }

    /// Makes the new rows durable, then replaces the old rows with them. Blocks.
    pub fn finish(self, mark: Bytes) -> Result<(), StoreError> {
        let tree = self.tree.finish(mark.clone())?;
        let mut layers = self.store.lock();
        let old = (std::mem::take(&mut layers.active), std::mem::take(&mut layers.frozen));
        layers.tree = tree;
        layers.tree_changes += 1;
        layers.mark = Some(mark.clone());
        layers.tree_mark = Some(mark);
        layers.checkpoint_running = false;
        layers.snapshots = 0;
        layers.copies.values_mut().for_each(|copy| copy.is_void = true);
        layers.replacements += 1;
        layers.version += 1;
        self.store.gaps().clear();
        drop(layers);
        drop(old);
        Ok(())
    }
}

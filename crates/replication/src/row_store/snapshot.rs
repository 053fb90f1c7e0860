//! All rows of one moment, which can be read while the group continues.

use super::{
    CheckpointTree, RowStore,
    merge::{self, TreeRows},
    rows::{Layers, PAGE_ROWS_MAX},
    table::{self, Table},
};
use afdg_types::{Rows, RowsError};
use bytes::Bytes;
use std::sync::Arc;

/// The rows as of the moment when the snapshot was taken.
///
/// While a snapshot exists, no checkpoint can begin, so memory use and the log grow. Read the snapshot and
/// drop it soon.
pub struct RowSnapshot {
    store: Arc<RowStore>,
    tree: Arc<dyn CheckpointTree>,
    /// Oldest first.
    tables: Vec<Arc<Table>>,
    mark: Option<Bytes>,
    replacements: u64,
}

impl RowStore {
    /// Takes a snapshot without copying rows: freezes the active table and starts a new one.
    pub fn snapshot(self: &Arc<Self>) -> RowSnapshot {
        self.snapshot_of(&mut self.lock())
    }

    pub(super) fn snapshot_of(self: &Arc<Self>, layers: &mut Layers) -> RowSnapshot {
        layers.freeze();
        layers.snapshots += 1;
        RowSnapshot {
            store: self.clone(),
            tree: layers.tree.clone(),
            tables: layers.frozen.clone(),
            mark: layers.mark.clone(),
            replacements: layers.replacements,
        }
    }
}

impl RowSnapshot {
    /// Returns the mark of the snapshot's rows. `None` if nothing was ever written.
    pub fn mark(&self) -> Option<&Bytes> {
        self.mark.as_ref()
    }
}

/// Blocks.
impl Rows for RowSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        let rows = self.scan(key, Some(&merge::after(key)), 1)?;
        Ok(rows.into_iter().next().map(|(_, value)| value))
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        Ok(self.scan(from, Some(&merge::after(at)), usize::MAX)?.pop())
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        let tables = self.tables.iter().rev().map(|table| &**table);
        let mut overlay =
            table::Layers::new(tables, from, to).map(|(key, value)| (key.clone(), value.clone())).peekable();
        let mut tree = TreeRows::new(&*self.tree, from, to, limit.min(PAGE_ROWS_MAX));
        let mut rows = Vec::new();
        while rows.len() < limit
            && let Some(row) = merge::next_row(&mut overlay, &mut tree)?
        {
            rows.push(row);
        }
        Ok(rows)
    }
}

impl Drop for RowSnapshot {
    fn drop(&mut self) {
        let mut layers = self.store.lock();
        // A tree that was replaced gets no more checkpoints, so there is nothing to release.
        if layers.replacements == self.replacements {
            layers.snapshots -= 1;
        }
    }
}

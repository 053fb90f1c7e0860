//! The changes of one call of a machine's `apply`, collected until they are committed as one batch.

use super::{RowStore, table::Table};
use crate::segments::SegmentChange;
use afdg_types::{Rows, RowsError, RowsMut, segments::SegmentId};
use bytes::Bytes;

/// A batch of uncommitted changes. Reads through the writer include them.
///
/// Other readers see the changes only after [`RowWriter::commit`]. Dropping the writer discards them. Keys
/// and values are not copied, so a slice keeps its whole buffer in memory.
pub struct RowWriter<'a> {
    store: &'a RowStore,
    changes: Table,
    segments: Vec<SegmentChange>,
}

impl<'a> RowWriter<'a> {
    pub fn new(store: &'a RowStore) -> Self {
        Self { store, changes: Table::default(), segments: Vec::new() }
    }

    /// Makes all changes visible in one step, and sets the mark.
    pub fn commit(self, mark: Bytes) {
        if let Some(files) = self.store.segments().filter(|_| !self.segments.is_empty()) {
            files.apply(self.segments, self.store.version() + 1);
        }
        self.store.put_all(self.changes, mark);
    }
}

impl Rows for RowWriter<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        match self.changes.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.store.get(key),
        }
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.store.last_under(&self.changes, from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        self.store.scan_under(&self.changes, from, to, limit)
    }
}

impl RowsMut for RowWriter<'_> {
    fn put(&mut self, key: Bytes, value: Bytes) {
        self.changes.put((key, Some(value)));
    }

    fn delete(&mut self, key: Bytes) {
        self.changes.put((key, None));
    }

    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes) {
        self.segments.push(SegmentChange::Write { id, position, chunk });
    }

    fn remove_segment(&mut self, id: SegmentId) {
        self.segments.push(SegmentChange::Remove(id));
    }
}

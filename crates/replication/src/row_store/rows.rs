//! The rows of one group, as seen by its readers and its single writer.

use super::{
    Change, CheckpointTree, LongSnapshot, StoreError,
    copy::ChangedKeys,
    gaps::{Gaps, gap_rows_min},
    merge::{self, KeyRange, LastAbove, Overlay, TreeRows, Wanted},
    table::{Layers as Tables, LayersBackwards, Table},
};
use crate::segments::SegmentFiles;
use afdg_types::{Rows, RowsError};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// The rows of one group. Any number of threads may read. Only one may write, through [`RowStore::write`] or
/// a [`super::RowWriter`].
///
/// Each call sees whole batches only. The lock is held for work in memory, never while the tree is read.
pub struct RowStore {
    layers: RwLock<Layers>,
    /// Must be locked after `layers`, never before.
    gaps: Mutex<Gaps>,
    costs: Costs,
    /// `None` for rows that belong to no server.
    segments: Option<Arc<SegmentFiles>>,
}

#[derive(Default)]
struct Costs {
    reads: AtomicU64,
    deletions: AtomicU64,
    walked: AtomicU64,
}

/// Accumulated costs of reading ranges of rows.
///
/// Deleted rows must not slow down reads for long. So reads walk over each deletion only a few times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCosts {
    /// Number of scans and of searches for a last row.
    pub reads: u64,
    /// Number of deletions.
    pub deletions: u64,
    /// Number of deleted rows that reads have walked over. A row counts each time.
    pub walked: u64,
}

impl ReadCosts {
    /// Returns `true` if reads have walked over no more deletions than the number of reads and deletions
    /// allows.
    pub fn are_bounded(self) -> bool {
        /// Maximum number of walks over one deletion: when a scan first finds it, after a checkpoint, and
        /// again for each scan that has to start over.
        const WALKS_MAX: u64 = 6;
        self.walked <= WALKS_MAX * self.deletions + 2 * gap_rows_min() as u64 * self.reads
    }
}

/// Guarded by one lock, so that a reader takes the tables and the tree of the same moment.
pub(super) struct Layers {
    pub tree: Arc<dyn CheckpointTree>,
    /// Incremented before the tree changes. A reader that took its layers before the change and read the tree
    /// after it may lack the table that the tree now contains a part of. Such a reader starts over.
    pub tree_changes: u64,
    pub active: Table,
    /// Immutable tables, oldest first.
    pub frozen: Vec<Arc<Table>>,
    /// Mark of the newest rows.
    pub mark: Option<Bytes>,
    /// Mark of the rows in the tree.
    pub tree_mark: Option<Bytes>,
    pub checkpoint_running: bool,
    /// Number of snapshots that need the tree unchanged.
    pub snapshots: usize,
    /// Snapshots for which checkpoints have to preserve the rows that they change.
    pub long_snapshots: Vec<Weak<LongSnapshot>>,
    /// Keys that have changed since the copies in progress have read them, by the copies' ids.
    pub copies: BTreeMap<u64, ChangedKeys>,
    /// Number of times that the tree was replaced. A checkpoint that began before a replacement has no
    /// effect.
    pub replacements: u64,
    /// Incremented with every batch and every replacement that becomes visible.
    pub version: u64,
}

/// The place where a row was found. For a missing row, the last place searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    InMemory,
    /// In the tree of the last checkpoint, on disk or in the tree's cache.
    InTree,
}

impl RowStore {
    /// Opens the rows as of the last checkpoint.
    pub fn open(tree: Arc<dyn CheckpointTree>) -> Result<RowStore, RowsError> {
        let mark = tree.mark()?;
        Ok(RowStore {
            layers: RwLock::new(Layers {
                tree,
                tree_changes: 0,
                active: Table::default(),
                frozen: Vec::new(),
                mark: mark.clone(),
                tree_mark: mark,
                checkpoint_running: false,
                snapshots: 0,
                long_snapshots: Vec::new(),
                copies: BTreeMap::new(),
                replacements: 0,
                version: 0,
            }),
            gaps: Mutex::default(),
            costs: Costs::default(),
            segments: None,
        })
    }

    /// Attaches the files that contain the segments of these rows.
    pub(crate) fn with_segments(self, files: Arc<SegmentFiles>) -> Self {
        Self { segments: Some(files), ..self }
    }

    pub(crate) fn segments(&self) -> Option<&Arc<SegmentFiles>> {
        self.segments.as_ref()
    }

    /// Returns the mark of the last batch.
    pub fn mark(&self) -> Option<Bytes> {
        self.read().mark.clone()
    }

    /// Returns the mark of the last checkpoint in the tree.
    pub fn checkpoint_mark(&self) -> Option<Bytes> {
        self.read().tree_mark.clone()
    }

    /// Applies a batch. Readers see all of it or nothing. Only one thread may write.
    pub fn write(&self, changes: Vec<Change>, mark: Bytes) {
        let mut table = Table::default();
        changes.into_iter().for_each(|change| table.put(change));
        self.put_all(table, mark);
    }

    /// Returns a number that grows with every visible batch and replacement. Reads during which the number
    /// stays the same see one consistent state.
    pub fn version(&self) -> u64 {
        self.read().version
    }

    /// Returns how often a peer's rows have replaced all rows.
    pub fn replacements(&self) -> u64 {
        self.read().replacements
    }

    /// Returns the approximate memory used by rows that wait for a checkpoint.
    pub fn dirty_bytes(&self) -> usize {
        let layers = self.read();
        layers.active.bytes + layers.frozen.iter().map(|table| table.bytes).sum::<usize>()
    }

    /// Returns the number of rows that wait for a checkpoint. A row that changed again after a freeze counts
    /// twice.
    pub fn dirty_rows(&self) -> usize {
        let layers = self.read();
        layers.active.len() + layers.frozen.iter().map(|table| table.len()).sum::<usize>()
    }

    /// Returns the size of the rows of the last checkpoint on disk.
    pub fn stored_bytes(&self) -> u64 {
        self.read().tree.stored_bytes()
    }

    /// Returns the accumulated costs of reads.
    pub fn read_costs(&self) -> ReadCosts {
        let Costs { reads, deletions, walked } = &self.costs;
        ReadCosts {
            reads: reads.load(Relaxed),
            deletions: deletions.load(Relaxed),
            walked: walked.load(Relaxed),
        }
    }

    /// Returns the number of live snapshots. Each of them holds checkpoints back.
    pub fn snapshots(&self) -> usize {
        self.read().snapshots
    }

    /// Returns a row, and where it was found.
    pub fn get_from(&self, key: &[u8]) -> Result<(Option<Bytes>, Found), RowsError> {
        let layers = self.read();
        if let Some(value) = layers.active.get(key) {
            return Ok((value.clone(), Found::InMemory));
        }
        if let Some(value) = layers.frozen.iter().rev().find_map(|table| table.get(key)) {
            return Ok((value.clone(), Found::InMemory));
        }
        // No consistency check is needed for a single row: if the tree changes in the meantime, the newer
        // value is also correct.
        let tree = layers.tree.clone();
        drop(layers);
        Ok((tree.get(key)?, Found::InTree))
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, Layers> {
        self.layers.read()
    }

    pub(super) fn lock(&self) -> RwLockWriteGuard<'_, Layers> {
        self.layers.write()
    }

    /// Reads from the tables and the tree of the same moment, but does not hold the lock while it reads the
    /// tree.
    ///
    /// `collect` reads the tables. It also returns the range in which `read` may find gaps. `read` completes
    /// the result from the tree, and returns the gaps that it has found. Both are repeated if the tree
    /// changes in the meantime.
    fn consistent<T, R>(
        &self,
        collect: impl Fn(&Layers) -> (T, Option<WatchedRange>),
        read: impl Fn(T, &dyn CheckpointTree) -> Result<(R, Vec<KeyRange>), StoreError>,
    ) -> Result<R, RowsError> {
        loop {
            let layers = self.read();
            let (tree, changes) = (layers.tree.clone(), layers.tree_changes);
            let (collected, watched) = collect(&layers);
            let watch = watched.map(|(from, to)| {
                let id = self.gaps().watch(&from, to.as_deref());
                GapWatch { store: self, id, found: Vec::new() }
            });
            drop(layers);
            let (result, found) = read(collected, &*tree)?;
            // At most one more round for each checkpoint that begins in the meantime.
            if self.read().tree_changes == changes {
                if let Some(mut watch) = watch {
                    watch.found = found;
                }
                return Ok(result);
            }
        }
    }

    /// Implements [`Rows::last_at_or_before`] for a writer with the uncommitted changes `own`.
    pub(super) fn last_under(
        &self,
        own: &Table,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        let before = merge::after(at);
        let gap_start = |before: &[u8]| self.gaps().start_before(before).cloned();
        self.consistent(
            |layers| {
                let rows = LayersBackwards { own, tables: layers.newest_first(), from };
                let last = LastAbove::read(&rows, &before, gap_start);
                self.count_read(last.deletions());
                let watched = last.gap_end().map(|end| (from.to_vec(), Some(end)));
                (last, watched)
            },
            |last, tree| last.over(tree, from, &before),
        )
    }

    /// Implements [`Rows::scan`] for a writer with the uncommitted changes `own`.
    pub(super) fn scan_under(
        &self,
        own: &Table,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        if limit == 0 || to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        let gap_around = |key: &[u8]| self.gaps().around(key);
        let mut wanted = Wanted { rows: limit, deletions_max: deletions_at_once() };
        loop {
            let (rows, is_complete) = self.consistent(
                |layers| {
                    let tables = Tables::under(Some(own), layers.newest_first(), from, to);
                    let overlay = Overlay::read(tables, gap_around, wanted);
                    self.count_read(overlay.deletions);
                    let watched = overlay.has_runs().then(|| (from.to_vec(), to.map(<[u8]>::to_vec)));
                    (overlay, watched)
                },
                |mut overlay, tree| {
                    let end = overlay.end.take();
                    let (changes, skipped, runs) = overlay.into_parts();
                    let page_rows = limit.min(PAGE_ROWS_MAX);
                    let mut tree =
                        TreeRows::new(tree, from, end.as_deref().or(to), page_rows).without(skipped);
                    let mut changes = changes.into_iter().peekable();
                    let mut rows = Vec::new();
                    while rows.len() < limit
                        && let Some(row) = merge::next_row(&mut changes, &mut tree)?
                    {
                        rows.push(row);
                    }
                    let stopped = rows.len() == limit;
                    let gaps = Overlay::gaps(runs, &rows, stopped);
                    Ok(((rows, stopped || end.is_none()), gaps))
                },
            )?;
            if is_complete {
                return Ok(rows);
            }
            // The limit grows by a factor, so that all rounds together cost little more than the last one.
            wanted.deletions_max = wanted.deletions_max.saturating_mul(8);
        }
    }

    pub(super) fn gaps(&self) -> MutexGuard<'_, Gaps> {
        // After a panic, some gaps may be missing, but none is wrong.
        self.gaps.lock()
    }

    fn count_read(&self, walked: usize) {
        self.costs.reads.fetch_add(1, Relaxed);
        if walked > 0 {
            self.costs.walked.fetch_add(walked as u64, Relaxed);
        }
    }

    /// Makes a batch visible to readers in one step.
    pub(super) fn put_all(&self, changes: Table, mark: Bytes) {
        self.costs.deletions.fetch_add(changes.deletions, Relaxed);
        let mut layers = self.lock();
        let mut gaps = self.gaps();
        if !gaps.is_idle() {
            changes.puts().for_each(|key| gaps.fill(key));
        }
        drop(gaps);
        for copy in layers.copies.values_mut() {
            changes.keys().for_each(|key| copy.add(key));
        }
        layers.active.put_all(changes);
        layers.mark = Some(mark);
        layers.version += 1;
    }
}

/// A range of keys from the first (inclusive) to the second (exclusive, `None`: no upper bound).
type WatchedRange = (Vec<u8>, Option<Vec<u8>>);

/// A scan that may find gaps. They are registered when the watch is dropped.
struct GapWatch<'a> {
    store: &'a RowStore,
    id: u64,
    found: Vec<KeyRange>,
}

impl Drop for GapWatch<'_> {
    fn drop(&mut self) {
        self.store.gaps().learn(self.id, std::mem::take(&mut self.found));
    }
}

/// Returns the number of deletions that a scan walks over before it checks whether the tree has enough rows before them.
/// Walking over deletions after the last returned row is useless work, repeated by every scan.
fn deletions_at_once() -> usize {
    2 * gap_rows_min()
}

/// Maximum number of rows read from a tree at once. Large enough to hide the cost of a seek, small enough for
/// large values.
pub(super) const PAGE_ROWS_MAX: usize = 64;

impl Layers {
    fn newest_first(&self) -> Vec<&Table> {
        std::iter::once(&self.active).chain(self.frozen.iter().rev().map(|table| &**table)).collect()
    }

    /// Freezes the active table and starts a new one.
    pub fn freeze(&mut self) {
        if !self.active.is_empty() {
            self.frozen.push(Arc::new(std::mem::take(&mut self.active)));
        }
    }
}

impl Rows for RowStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        Ok(self.get_from(key)?.0)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.last_under(&Table::default(), from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        self.scan_under(&Table::default(), from, to, limit)
    }
}

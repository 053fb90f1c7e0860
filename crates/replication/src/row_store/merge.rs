//! Merges the rows of the tables in memory with the rows of the tree.

use super::{Change, CheckpointTree, StoreError, gaps::gap_rows_min, table};
use bytes::Bytes;
use std::{collections::VecDeque, iter::Peekable};

/// A key and its value.
type Row = (Bytes, Bytes);
/// Keys from the first (inclusive) to the second (exclusive).
pub(super) type KeyRange = (Bytes, Bytes);

/// Rows of the tree, read page by page.
pub(super) struct TreeRows<'a> {
    tree: &'a dyn CheckpointTree,
    /// Key at which the next page starts.
    from: Vec<u8>,
    to: Option<Vec<u8>>,
    page: VecDeque<Row>,
    page_rows: usize,
    ended: bool,
    /// Ranges to skip, in key order.
    skipped: VecDeque<KeyRange>,
}

impl<'a> TreeRows<'a> {
    pub fn new(tree: &'a dyn CheckpointTree, from: &[u8], to: Option<&[u8]>, page_rows: usize) -> Self {
        Self {
            tree,
            from: from.to_vec(),
            to: to.map(<[u8]>::to_vec),
            page: VecDeque::new(),
            page_rows: page_rows.max(1),
            ended: false,
            skipped: VecDeque::new(),
        }
    }

    /// Excludes the rows of `ranges`, which must be in key order.
    pub fn without(mut self, ranges: Vec<KeyRange>) -> Self {
        self.skipped = ranges.into();
        self
    }

    fn peek(&mut self) -> Result<Option<&Bytes>, StoreError> {
        loop {
            if self.page.is_empty() && !self.ended {
                self.read_page()?;
            }
            let Some((key, _)) = self.page.front() else { return Ok(None) };
            while self.skipped.front().is_some_and(|(_, end)| end <= key) {
                self.skipped.pop_front();
            }
            match self.skipped.front() {
                Some((start, end)) if start <= key => {
                    let gone = self.page.partition_point(|(key, _)| key < end);
                    self.page.drain(..gone);
                }
                _ => break,
            }
        }
        Ok(self.page.front().map(|(key, _)| key))
    }

    fn read_page(&mut self) -> Result<(), StoreError> {
        let within = |(start, end): &&(Bytes, Bytes)| *start <= self.from[..] && self.from[..] < *end;
        if let Some((_, end)) = self.skipped.iter().find(within) {
            self.from = end.to_vec();
        }
        if self.to.as_ref().is_some_and(|to| *to <= self.from) {
            self.ended = true;
            return Ok(());
        }
        let rows = self.tree.scan(&self.from, self.to.as_deref(), self.page_rows)?;
        self.ended = rows.len() < self.page_rows;
        if let Some((key, _)) = rows.last() {
            self.from = after(key);
        }
        self.page = rows.into();
        Ok(())
    }
}

/// Returns the smallest key greater than `key`.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

/// Returns the next row of `tree` with the changes of `overlay` applied.
pub(super) fn next_row(
    overlay: &mut Peekable<impl Iterator<Item = Change>>,
    tree: &mut TreeRows<'_>,
) -> Result<Option<Row>, StoreError> {
    loop {
        let below = tree.peek()?;
        let order = match (overlay.peek(), below) {
            (None, None) => return Ok(None),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (Some((above, _)), Some(below)) => above.cmp(below),
        };
        if order.is_ge()
            && let Some(row) = tree.page.pop_front()
            && order.is_gt()
        {
            return Ok(Some(row));
        }
        if let Some((key, Some(value))) = overlay.next() {
            return Ok(Some((key, value)));
        }
    }
}

/// The content of the tables in memory for a range of keys.
#[derive(Default)]
pub(super) struct Overlay {
    /// In key order.
    pub changes: Vec<Change>,
    /// Gaps that were skipped. Neither the tables nor the tree have a row in them.
    pub skipped: Vec<KeyRange>,
    /// Key at which reading the tables stopped. `None` if the whole range was read.
    pub end: Option<Bytes>,
    /// Number of deletions that were walked over.
    pub deletions: usize,
    /// Ranges for which the tables contain many deletions and nothing else.
    runs: Vec<KeyRange>,
}

/// Limits for reading the tables for a scan.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub rows: usize,
    /// Maximum number of deletions to walk over.
    pub deletions_max: usize,
}

impl Overlay {
    /// Reads the tables until they contain enough rows regardless of the tree, or until there are too many
    /// deletions. `gap_around` returns the gap that contains a key.
    pub fn read(
        mut layers: table::Layers<'_>,
        gap_around: impl Fn(&[u8]) -> Option<KeyRange>,
        wanted: Wanted,
    ) -> Self {
        let mut overlay = Self::default();
        let mut run = Run::default();
        let (mut rows, mut in_a_row) = (0, 0);
        while let Some(row) = layers.next_row() {
            if rows == wanted.rows || overlay.deletions == wanted.deletions_max {
                // All changes before this key have been read.
                overlay.end = Some(row.key.clone());
                break;
            }
            if row.value.is_some() || row.is_own {
                run.close(&mut overlay.runs);
            } else {
                run.extend(row.key);
            }
            overlay.changes.push((row.key.clone(), row.value.clone()));
            if row.value.is_some() {
                (rows, in_a_row) = (rows + 1, 0);
                continue;
            }
            overlay.deletions += 1;
            in_a_row += 1;
            if in_a_row == gap_rows_min() {
                in_a_row = 0;
                if let Some(gap) = gap_around(row.key) {
                    layers.skip_to(&gap.1);
                    run.skip(row.key, &gap);
                    overlay.skipped.push((row.key.clone(), gap.1));
                }
            }
        }
        run.close(&mut overlay.runs);
        overlay
    }

    /// Returns `true` if the scan may find gaps that are worth remembering.
    pub fn has_runs(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Returns the gaps that a scan has proved. `rows` is the result of merging the tables with the tree. If
    /// the scan stopped at its limit, nothing is known about the keys after its last row.
    pub fn gaps(runs: Vec<KeyRange>, rows: &[Row], stopped: bool) -> Vec<KeyRange> {
        let mut gaps = Vec::new();
        for (start, end) in runs {
            let (first, next) =
                (rows.partition_point(|(key, _)| *key < start), rows.partition_point(|(key, _)| *key < end));
            let is_complete = !stopped || next < rows.len();
            // The tree may have rows between the deletions.
            match &rows[first..next] {
                [] if is_complete => gaps.push((start, end)),
                [] => {}
                [one, .., last] | [one @ last] => {
                    gaps.push((start, one.0.clone()));
                    if is_complete {
                        gaps.push((after(&last.0).into(), end));
                    }
                }
            }
        }
        gaps
    }

    pub fn into_parts(self) -> (Vec<Change>, Vec<KeyRange>, Vec<KeyRange>) {
        (self.changes, self.skipped, self.runs)
    }
}

/// Consecutive deletions without a row between them.
#[derive(Default)]
struct Run {
    start: Option<Bytes>,
    end: Bytes,
    /// Number of deletions after the last known gap.
    deletions: usize,
    /// Number of known gaps in the run.
    gaps: usize,
    /// The run begins before a known gap.
    is_wider: bool,
}

impl Run {
    fn extend(&mut self, key: &Bytes) {
        self.start.get_or_insert_with(|| key.clone());
        self.deletions += 1;
        if self.deletions >= gap_rows_min() {
            self.end = after(key).into();
        }
    }

    fn skip(&mut self, key: &Bytes, (gap_start, end): &KeyRange) {
        let start = self.start.get_or_insert_with(|| key.clone());
        self.is_wider |= *start < gap_start;
        self.deletions = 0;
        self.gaps += 1;
        self.end = end.clone();
    }

    /// Ends the run and adds it to `runs` if it is worth remembering. Several known gaps become one, so that
    /// their number does not grow.
    fn close(&mut self, runs: &mut Vec<KeyRange>) {
        let Self { start, end, deletions, gaps, is_wider } = std::mem::take(self);
        if let Some(start) = start.filter(|_| deletions >= gap_rows_min() || gaps > 1 || is_wider) {
            runs.push((start, end));
        }
    }
}

/// The content of the tables in memory for a search for the last row of a range.
pub(super) struct LastAbove {
    row: Option<Row>,
    /// Deleted keys after `row`, in descending order.
    deleted: Vec<Bytes>,
    /// Gaps that were skipped.
    skipped: Vec<KeyRange>,
    /// Some of the deletions are a writer's uncommitted changes.
    own_deleted: bool,
}

impl LastAbove {
    /// Searches the tables backwards from `before`. `gap_start` returns the start of the gap that contains
    /// the greatest keys below a key.
    pub fn read(
        rows: &table::LayersBackwards<'_>,
        before: &[u8],
        gap_start: impl Fn(&[u8]) -> Option<Bytes>,
    ) -> Self {
        let mut last = Self { row: None, deleted: Vec::new(), skipped: Vec::new(), own_deleted: false };
        let (mut before, mut store_before) = (Bytes::copy_from_slice(before), Bytes::copy_from_slice(before));
        while let Some(row) = rows.last(&before, &store_before) {
            if let Some(value) = row.value {
                last.row = Some((row.key.clone(), value.clone()));
                break;
            }
            last.deleted.push(row.key.clone());
            last.own_deleted |= row.is_own;
            store_before = store_before.min(row.key.clone());
            before = row.key.clone();
            if last.deleted.len().is_multiple_of(gap_rows_min())
                && let Some(start) = gap_start(&store_before)
            {
                last.skipped.push((start.clone(), store_before));
                store_before = start;
            }
        }
        last
    }

    /// Returns the number of deletions that were walked over.
    pub fn deletions(&self) -> usize {
        self.deleted.len()
    }

    /// Returns the end of the gap that the search may find, if it is worth remembering.
    pub fn gap_end(&self) -> Option<Vec<u8>> {
        let greatest =
            self.deleted.first().filter(|_| !self.own_deleted && self.deleted.len() >= gap_rows_min());
        greatest.map(|key| after(key))
    }

    /// Returns the last row of `from..before` in the tables and `tree`, and the gap after it.
    pub fn over(
        self,
        tree: &dyn CheckpointTree,
        from: &[u8],
        before: &[u8],
    ) -> Result<(Option<Row>, Vec<KeyRange>), StoreError> {
        let below = self.last_of(tree, before, self.row.as_ref().map_or(from, |(key, _)| key))?;
        let gap_end = self.gap_end();
        let last = below.filter(|below| self.row.as_ref().is_none_or(|above| below.0 > above.0)).or(self.row);
        let gap_start = last.as_ref().map_or_else(|| from.to_vec(), |(key, _)| after(key));
        Ok((last, gap_end.map(|end| (gap_start.into(), end.into())).into_iter().collect()))
    }

    /// Returns the last row of the tree in `from..before` that is not deleted in the tables.
    fn last_of(
        &self,
        tree: &dyn CheckpointTree,
        before: &[u8],
        from: &[u8],
    ) -> Result<Option<Row>, StoreError> {
        let mut before = before.to_vec();
        while from < before.as_slice()
            && let Some(row) = tree.last_before(from, &before)?
        {
            if let Some((start, _)) = self.skipped.iter().find(|(start, end)| *start <= row.0 && row.0 < *end)
            {
                before = start.to_vec();
            } else if self.deleted.binary_search_by(|gone| row.0.cmp(gone)).is_ok() {
                before = row.0.to_vec();
            } else {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }
}

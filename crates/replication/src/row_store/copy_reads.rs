//! Reads the ranges of a copy with few scans, because a scan costs far more than a small row.

use super::{CopiedRange, merge};
use afdg_types::{Rows, RowsError};
use bytes::Bytes;
use std::collections::VecDeque;

/// Two changed ranges share a part if the rows between them are smaller than this. Another part would make the receiver
/// rewrite a block again.
pub(super) const GAP_BYTES_MAX: usize = 4 * 1024;

/// Number of rows that are read first for a part. It doubles with every read, so few large values are read in vain.
const READ_ROWS_MIN: usize = 2;
/// Maximum number of rows that are read at once. Their values may be large.
const READ_ROWS_MAX: usize = 16;

/// Reads rows from `from` on. See [`Cursor::read`].
pub(super) fn read_from(
    rows: &dyn Rows,
    from: Bytes,
    bytes_target: usize,
) -> Result<(CopiedRange, Option<Bytes>), RowsError> {
    Cursor::new(rows, &from).read(from, None, bytes_target)
}

/// Takes the first of `ranges`, and those that follow it closely, and reads them as one. `None` if there is no range.
pub(super) fn read_ranges(
    rows: &dyn Rows,
    ranges: &mut VecDeque<(Bytes, Option<Bytes>)>,
    bytes_target: usize,
) -> Result<Option<CopiedRange>, RowsError> {
    let Some((from, _)) = ranges.front() else { return Ok(None) };
    let mut cursor = Cursor::new(rows, from);
    let (mut joined, mut bytes) = (CopiedRange { from: from.clone(), to: None, rows: Vec::new() }, 0);
    while let Some((from, to)) = ranges.pop_front() {
        let (range, rest) = cursor.read(from, to.clone(), bytes_target - bytes)?;
        bytes += range.bytes();
        joined.to = range.to;
        joined.rows.extend(range.rows);
        if let Some(rest) = rest {
            ranges.push_front((rest, to));
            break;
        }
        // Repeated ranges are out of order.
        let (Some(end), Some((next, _))) = (&joined.to, ranges.front()) else { break };
        if next < end {
            break;
        }
        if next > end {
            let (gap, rest) = cursor.read(end.clone(), Some(next.clone()), GAP_BYTES_MAX)?;
            bytes += gap.bytes();
            if rest.is_some() || gap.bytes() > GAP_BYTES_MAX || bytes >= bytes_target {
                break;
            }
            joined.rows.extend(gap.rows);
        } else if bytes >= bytes_target {
            break;
        }
    }
    Ok(Some(joined))
}

/// Reads adjacent ranges, and keeps the rows of a scan that belong to the next ones.
///
/// A cursor serves one part only. Between two parts, the copy may forget which of its rows have changed.
struct Cursor<'a> {
    rows: &'a dyn Rows,
    page: VecDeque<(Bytes, Bytes)>,
    /// Start of the next scan. `None` after the last row.
    next: Option<Bytes>,
    read_rows: usize,
}

impl<'a> Cursor<'a> {
    fn new(rows: &'a dyn Rows, from: &Bytes) -> Self {
        Self { rows, page: VecDeque::new(), next: Some(from.clone()), read_rows: READ_ROWS_MIN }
    }

    /// Reads rows until they have `bytes_target` bytes. `from` is where the previous range has ended. Returns the rows with
    /// the range that they cover, and the start of the rest, if there is any.
    ///
    /// The result has at most one row more than fits into `bytes_target`.
    fn read(
        &mut self,
        from: Bytes,
        to: Option<Bytes>,
        bytes_target: usize,
    ) -> Result<(CopiedRange, Option<Bytes>), RowsError> {
        let (mut range, mut bytes) = (CopiedRange { from, to, rows: Vec::new() }, 0);
        while self.peek_key()?.is_some_and(|key| range.to.as_ref().is_none_or(|to| key < to)) {
            if let Some((last, _)) = range.rows.last().filter(|_| bytes >= bytes_target) {
                let rest = Bytes::from(merge::after(last));
                range.to = Some(rest.clone());
                return Ok((range, Some(rest)));
            }
            let row = self.page.pop_front().inspect(|(key, value)| bytes += key.len() + value.len());
            range.rows.extend(row);
        }
        Ok((range, None))
    }

    /// Returns the key of the next row. Scans further rows if the page is empty.
    fn peek_key(&mut self) -> Result<Option<&Bytes>, RowsError> {
        if self.page.is_empty()
            && let Some(next) = &self.next
        {
            let page = self.rows.scan(next, None, self.read_rows)?;
            let last = page.last().filter(|_| page.len() == self.read_rows);
            self.next = last.map(|(key, _)| merge::after(key).into());
            self.page = page.into();
            self.read_rows = (2 * self.read_rows).min(READ_ROWS_MAX);
        }
        Ok(self.page.front().map(|(key, _)| key))
    }
}

//! The storage interface of state machines: ordered rows of bytes.

use crate::{encoding::DecodeError, segments::SegmentId};
use bytes::Bytes;

/// Read access to ordered rows. State machines read their state only through this trait.
pub trait Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError>;

    /// Returns the row with the greatest key in `from..=at`, if there is one.
    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError>;

    /// Returns at most `limit` rows in key order, from `from` (inclusive) to `to` (exclusive). Without `to`,
    /// the scan continues to the last row.
    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError>;
}

/// Write access to rows. Only available to a state machine's `apply`.
pub trait RowsMut: Rows {
    fn put(&mut self, key: Bytes, value: Bytes);
    fn delete(&mut self, key: Bytes);

    /// Writes to the end of a segment's file, which is at `position`. Only for [`crate::segments::append`].
    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes);

    /// Removes a segment's file. Only for [`crate::segments::delete`].
    fn remove_segment(&mut self, id: SegmentId);
}

/// The stored rows can't be read. The replica that owns them must stop and be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("stored rows can't be read: {0}")]
pub struct RowsError(pub String);

/// A committed entry can't be applied. The replica must stop: if it continued without the entry, it would have other rows
/// than the others, and could be elected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Rows(#[from] RowsError),
    #[error(transparent)]
    Entry(#[from] DecodeError),
    #[error(
        "an entry needs format version {needed}, and this server reads version {known}: start a newer server"
    )]
    Format { needed: u32, known: u32 },
}

/// Returns the smallest key that is greater than all keys with this prefix. `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

/// Rows in memory, for tests of state machines and for the simulator.
impl Rows for std::collections::BTreeMap<Bytes, Bytes> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        Ok(std::collections::BTreeMap::get(self, key).cloned())
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        if from > at {
            return Ok(None);
        }
        Ok(self
            .range::<[u8], _>((std::ops::Bound::Included(from), std::ops::Bound::Included(at)))
            .next_back()
            .map(|(k, v)| (k.clone(), v.clone())))
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        let range = self.range::<[u8], _>((Included(from), to.map_or(Unbounded, Excluded)));
        Ok(range.take(limit).map(|(k, v)| (k.clone(), v.clone())).collect())
    }
}

impl RowsMut for std::collections::BTreeMap<Bytes, Bytes> {
    fn put(&mut self, key: Bytes, value: Bytes) {
        self.insert(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.remove(&key);
    }

    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes) {
        self.insert(id.chunk_key(position), chunk);
    }

    fn remove_segment(&mut self, id: SegmentId) {
        let chunks = id.chunk_key(0)..=id.chunk_key(u64::MAX);
        self.retain(|key, _| !chunks.contains(key));
    }
}

#[cfg(test)]
mod tests {
    use super::prefix_end;

    #[test]
    fn the_end_of_a_prefix_is_past_all_its_keys() {
        assert_eq!(prefix_end(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }
}

//! The row that says which offsets a partition has, and where their records are.

use super::{VALUE_VERSION_WITH_FRONT, decode_value, encode_value};
use afdg_types::{RowsError, encoding};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Offset of the oldest record, or of skipped or compacted offsets before it.
    pub first_offset: u64,
    /// The offset after the last record.
    pub end_offset: u64,
    /// Total size of the segments and the compacted records.
    pub bytes: u64,
    /// Base offset of the last segment, which may have been deleted. After a recovery, that of the next one.
    pub last_segment: u64,
    /// Number of [`super::producers`].
    pub producers: u32,
    /// `None` if the partition consists of whole segments.
    #[serde(skip)]
    pub front: Option<Front>,
}

/// The beginning of a partition that is compacted, or whose first offset lies within a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Front {
    /// Base offset of the first segment, or of skipped offsets before it. Without segments, the end offset.
    pub first_segment: u64,
    /// Records before this offset are read from [`super::compacted`], even if a segment still contains them.
    pub compacted_end: u64,
    /// Size of the compacted records.
    pub compacted_bytes: u64,
}

impl Head {
    /// Returns the offset of the next record. Exceeds `end_offset` from a recovery until the next append.
    pub fn next_offset(&self) -> u64 {
        self.end_offset.max(self.last_segment)
    }

    /// See [`Front::first_segment`].
    pub fn first_segment(&self) -> u64 {
        self.front.map_or(self.first_offset, |front| front.first_segment)
    }

    /// Returns the first offset that is read from segments.
    pub fn uncompacted_from(&self) -> u64 {
        self.first_offset.max(self.front.map_or(0, |front| front.compacted_end))
    }

    pub fn compacted_bytes(&self) -> u64 {
        self.front.map_or(0, |front| front.compacted_bytes)
    }

    pub fn segment_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.compacted_bytes())
    }

    /// Returns the front, which is created if needed.
    pub(crate) fn front_mut(&mut self) -> &mut Front {
        self.front.get_or_insert(Front { first_segment: self.first_offset, ..Front::default() })
    }

    /// Deletes the records before `offset` for readers. Their rows and segments remain.
    pub(crate) fn raise_first_offset(&mut self, offset: u64) {
        // The front keeps the place of the first segment.
        self.front_mut();
        self.first_offset = self.first_offset.max(offset.min(self.end_offset));
    }

    /// Omits a front that says nothing, so that the row has the bytes of format version 7.
    pub(super) fn encode(&self) -> Result<Bytes, RowsError> {
        let is_needed = |front: &Front| {
            front.first_segment != self.first_offset
                || front.compacted_end > self.first_offset
                || front.compacted_bytes > 0
        };
        let Some(front) = self.front.filter(is_needed) else { return encode_value(self) };
        encoding::encode(VALUE_VERSION_WITH_FRONT, &(self, front))
            .map_err(|error| RowsError(error.to_string()))
    }

    pub(super) fn decode(value: &[u8]) -> Result<Self, RowsError> {
        if value.first() != Some(&VALUE_VERSION_WITH_FRONT) {
            return decode_value("head of a partition", value);
        }
        let (head, front): (Self, Front) =
            encoding::decode(VALUE_VERSION_WITH_FRONT, "a stored head of a partition", value)
                .map_err(|error| RowsError(error.to_string()))?;
        Ok(Self { front: Some(front), ..head })
    }
}

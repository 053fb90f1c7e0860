//! Segments: append-only files that belong to a replica's rows, and contain the records of topics.
//!
//! Each segment has a row with its length and checksum. The rows decide: a file without a row is deleted, a longer file is
//! truncated, and a shorter one is fetched from another replica. Key: [`SEGMENTS`], the [`SegmentId`]. Value: [`Extent`].

use crate::{Rows, RowsError, RowsMut, encoding, prefix_end, topics::PartitionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// First byte of the keys of the segments' rows. No state machine may use it for another table.
pub const SEGMENTS: u8 = 0xf0;
/// First byte of the keys under which the content of segments is kept where there are no files: see [`SegmentId::chunk_key`].
pub const CHUNKS: u8 = 0xf1;
/// The method of a partition's agent that deletes the records before an offset. The request is that offset, or `u64::MAX`
/// for the end. The response is the partition's first offset afterwards. Both are u64, big-endian.
pub const DELETE_RECORDS_METHOD: &str = "DeleteRecords";
const VALUE_VERSION: u8 = 1;

/// Identifies a segment. Never reused for other content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentId {
    pub partition: PartitionId,
    /// Offset of the first record.
    pub base_offset: u64,
}

/// The length of a segment, and the checksum of that many bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub bytes: u64,
    pub crc32c: u32,
}

impl Extent {
    /// Returns the extent after `chunk` is appended.
    pub fn extended(self, chunk: &[u8]) -> Self {
        Self { bytes: self.bytes + chunk.len() as u64, crc32c: crc32c::crc32c_append(self.crc32c, chunk) }
    }
}

impl SegmentId {
    /// Returns the key of the segment's row.
    pub fn key(self) -> Bytes {
        [&[SEGMENTS][..], &self.partition.to_bytes(), &self.base_offset.to_be_bytes()].concat().into()
    }

    /// Returns the key for content that begins at `position`.
    pub fn chunk_key(self, position: u64) -> Bytes {
        [&[CHUNKS][..], &self.key()[1..], &position.to_be_bytes()].concat().into()
    }

    /// Decodes the id in either kind of key, and returns the rest of the key too.
    pub fn from_key(key: &[u8]) -> Option<(Self, &[u8])> {
        let (partition, rest) = PartitionId::from_bytes(key.get(1..)?)?;
        let (base_offset, rest) = rest.split_first_chunk()?;
        Some((Self { partition, base_offset: u64::from_be_bytes(*base_offset) }, rest))
    }
}

/// Returns the extent of a segment, if it exists.
pub fn get(rows: &dyn Rows, id: SegmentId) -> Result<Option<Extent>, RowsError> {
    rows.get(&id.key())?.map(|value| decode_extent(&value)).transpose()
}

/// Returns the first `limit` segments of a partition, or of all partitions, in order.
pub fn list(
    rows: &dyn Rows,
    partition: Option<PartitionId>,
    limit: usize,
) -> Result<Vec<(SegmentId, Extent)>, RowsError> {
    let prefix: Vec<u8> =
        [SEGMENTS].into_iter().chain(partition.into_iter().flat_map(PartitionId::to_bytes)).collect();
    rows.scan(&prefix, prefix_end(&prefix).as_deref(), limit)?
        .iter()
        .map(|(key, value)| decode(key, value))
        .collect()
}

/// Appends the chunks to a segment, which is created if needed. Returns the position of the first chunk.
pub fn append(
    rows: &mut dyn RowsMut,
    id: SegmentId,
    chunks: impl IntoIterator<Item = Bytes>,
) -> Result<u64, RowsError> {
    let before = get(rows, id)?.unwrap_or_default();
    let mut extent = before;
    for chunk in chunks {
        let position = extent.bytes;
        extent = extent.extended(&chunk);
        rows.write_segment(id, position, chunk);
    }
    rows.put(
        id.key(),
        encoding::encode(VALUE_VERSION, &extent).map_err(|error| RowsError(error.to_string()))?,
    );
    Ok(before.bytes)
}

/// Appends a chunk that begins at `position`, unless the segment has it already. Returns `false` if earlier bytes are
/// missing, or if the segment ends within the chunk.
pub fn append_at(
    rows: &mut dyn RowsMut,
    id: SegmentId,
    position: u64,
    chunk: Bytes,
) -> Result<bool, RowsError> {
    let end = get(rows, id)?.unwrap_or_default().bytes;
    if position != end {
        return Ok(position.saturating_add(chunk.len() as u64) <= end);
    }
    append(rows, id, [chunk]).map(|_| true)
}

/// Deletes a segment.
pub fn delete(rows: &mut dyn RowsMut, id: SegmentId) {
    rows.delete(id.key());
    rows.remove_segment(id);
}

/// Decodes a segment's row.
pub fn decode(key: &[u8], value: &[u8]) -> Result<(SegmentId, Extent), RowsError> {
    let (id, _) = SegmentId::from_key(key)
        .ok_or_else(|| RowsError(format!("the key of a segment can't be read: {key:?}")))?;
    Ok((id, decode_extent(value)?))
}

fn decode_extent(value: &[u8]) -> Result<Extent, RowsError> {
    encoding::decode(VALUE_VERSION, "the row of a segment", value)
        .map_err(|error| RowsError(error.to_string()))
}

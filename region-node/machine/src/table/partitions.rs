//! The partitions of topics. Their batches are stored in [segments](afdg_types::segments), which these rows describe.
//!
//! | key | value |
//! | --- | --- |
//! | `0x60`, partition | [`Head`] |
//! | `0x61`, partition, a segment's base offset | [`Summary`] |
//! | `0x62`, partition, a batch's base offset | [`IndexEntry`] |
//! | `0x65`, partition | empty: the partition is deleted |
//! | `0x66`, partition | [`SkippedOffsets`], if the region was recovered |
//!
//! Offsets in keys are u64 BE. The row of a deleted partition stays, so that a leader with old routes can't create the
//! partition and its segments again.

pub use super::partition_head::{Front, Head};

use super::{
    BATCH_INDEX, COMPACTED_RECORDS, DELETED_PARTITIONS, PARTITION_HEADS, SEGMENT_SUMMARIES, SKIPPED_OFFSETS,
    TOMBSTONES, compacted, decode_value, encode_value, producers, restore::Gap,
};
use afdg_records::Batch;
use afdg_types::{
    Rows, RowsError, RowsMut, SkippedOffsets,
    segments::{self, SegmentId},
    topic_options::TopicOptions,
    topics::{PartitionId, TopicLimits},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::ops::Range;

/// A batch gets an index entry if it is the first of its segment, or begins at least this far after the last indexed one.
pub const INDEX_INTERVAL_BYTES: u64 = 64 * 1024;
const SEGMENT_BYTES_MIN: u64 = 4 * 1024;
const SEGMENT_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Retention deletes whole segments, so each covers only this fraction of a topic's limits.
const SEGMENTS_PER_LIMIT: u64 = 4;
/// Each segment costs syncs of its file and of its folder. So a short retention must not give each batch its own segment.
const SEGMENT_MS_MIN: u64 = 250;
/// Segments grow to this fraction of a partition that is far above its retention, so that deletions keep up with appends.
const SEGMENTS_PER_BACKLOG: u64 = 16;
/// Rows per read.
const ROWS_AT_ONCE: usize = 256;

/// Describes one segment. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The offset after the last record.
    pub end_offset: u64,
    pub bytes: u64,
    /// The latest time of any record, as its producer has set it.
    pub max_time_ms: i64,
    /// The leader's time at the first append, and at the last one.
    pub created_ms: u64,
    pub changed_ms: u64,
    /// Base offset and position of the last batch.
    last_batch: (u64, u64),
    /// Position of the last batch with an index entry.
    last_indexed: u64,
}

/// The place of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    /// Base offset of the segment.
    segment: u64,
    position: u64,
    /// The latest time of the segment's earlier records.
    max_time_before_ms: i64,
}

/// Decides when a partition begins a new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollover {
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    pub after_bytes: u64,
    pub after_ms: Option<u64>,
}

impl Rollover {
    /// Returns the rule for a partition that has about `stored_bytes`.
    pub fn new(limits: TopicLimits, stored_bytes: u64, now_ms: u64) -> Self {
        // Retention has to be able to delete a segment before the partition is full.
        let headroom =
            limits.bytes_max.zip(limits.retain_bytes).and_then(|(max, retained)| max.checked_sub(retained));
        let bytes = [limits.retain_bytes, limits.bytes_max, headroom.filter(|bytes| *bytes > 0)]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(u64::MAX);
        // `bytes_max` bounds the backlog, and larger segments might not fit into its headroom.
        let bytes_min = if limits.bytes_max.is_none() { stored_bytes / SEGMENTS_PER_BACKLOG } else { 0 };
        let after_bytes =
            (bytes / SEGMENTS_PER_LIMIT).max(bytes_min).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let after_ms = limits.retain_ms.map(|ms| (ms / SEGMENTS_PER_LIMIT).max(SEGMENT_MS_MIN));
        Self { now_ms, after_bytes, after_ms }
    }

    /// Returns the rule for a compacted partition. `is_crowded` tells whether it is compacted as early as possible.
    ///
    /// A segment is compacted by the time of its last append, so it has to end soon even if appends don't.
    pub fn for_compaction(self, options: &TopicOptions, is_crowded: bool) -> Self {
        let ms = match is_crowded {
            true => options.compact_after_ms / 2,
            false => options.compact_within_ms.max(options.compact_after_ms) / SEGMENTS_PER_LIMIT,
        };
        Self { after_ms: Some(ms.max(SEGMENT_MS_MIN).min(self.after_ms.unwrap_or(u64::MAX))), ..self }
    }

    fn is_due(self, last: &Summary) -> bool {
        last.bytes >= self.after_bytes
            || self.after_ms.is_some_and(|ms| self.now_ms.saturating_sub(last.created_ms) >= ms)
    }
}

/// The beginning of a batch in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub segment: SegmentId,
    pub segment_bytes: u64,
    pub position: u64,
    /// The batch's base offset.
    pub offset: u64,
}

/// Returns the head of a partition, or `None` if the partition is deleted.
pub fn head(rows: &dyn Rows, partition: PartitionId) -> Result<Option<Head>, RowsError> {
    match rows.get(&prefix(PARTITION_HEADS, partition))? {
        None => Ok(rows.get(&prefix(DELETED_PARTITIONS, partition))?.is_none().then(Head::default)),
        Some(value) => Head::decode(&value).map(Some),
    }
}

/// Returns at most `limit` partitions that have had records, in order, from the one that follows `after`.
pub fn heads(
    rows: &dyn Rows,
    after: Option<PartitionId>,
    limit: usize,
) -> Result<Vec<(PartitionId, Head)>, RowsError> {
    let from = after.map_or(Bytes::from_static(&[PARTITION_HEADS]), |after| key(PARTITION_HEADS, after, 0));
    let found = rows.scan(&from, Some(&[PARTITION_HEADS + 1]), limit)?;
    let decode = |(key, value): &(Bytes, Bytes)| {
        let (partition, _) = PartitionId::from_bytes(&key[1..]).ok_or_else(|| malformed(key))?;
        Ok((partition, Head::decode(value)?))
    };
    found.iter().map(decode).collect()
}

/// Returns the summary of the segment that begins at `base_offset`.
pub fn summary(
    rows: &dyn Rows,
    partition: PartitionId,
    base_offset: u64,
) -> Result<Option<Summary>, RowsError> {
    get(rows, &key(SEGMENT_SUMMARIES, partition, base_offset))
}

/// Returns the base offset and the summary of the segment that follows the records before `offset`.
pub fn next_segment(
    rows: &dyn Rows,
    partition: PartitionId,
    offset: u64,
) -> Result<Option<(u64, Summary)>, RowsError> {
    if let Some(found) = summary(rows, partition, offset)? {
        return Ok(Some((offset, found)));
    }
    let base_offset = skipped(rows, partition)?.resolve(offset);
    Ok(summary(rows, partition, base_offset)?.map(|found| (base_offset, found)))
}

/// Returns the base offset and the summary of the segment that contains `offset`.
pub fn segment_at(
    rows: &dyn Rows,
    partition: PartitionId,
    offset: u64,
) -> Result<Option<(u64, Summary)>, RowsError> {
    let Some((_, entry)) = index_entry(rows, partition, offset)? else { return Ok(None) };
    let found = summary(rows, partition, entry.segment)?.filter(|summary| offset < summary.end_offset);
    Ok(found.map(|summary| (entry.segment, summary)))
}

/// Returns the latest time in the segments that begin at or after `offset`.
pub fn latest_time(
    rows: &dyn Rows,
    partition: PartitionId,
    mut offset: u64,
) -> Result<Option<i64>, RowsError> {
    let mut latest = None;
    loop {
        let page: Vec<(u64, Summary)> =
            scan(rows, SEGMENT_SUMMARIES, partition, offset..u64::MAX, ROWS_AT_ONCE)?;
        let Some((last, _)) = page.last() else { return Ok(latest) };
        latest = latest.max(page.iter().map(|(_, summary)| summary.max_time_ms).max());
        offset = last + 1;
    }
}

pub fn skipped(rows: &dyn Rows, partition: PartitionId) -> Result<SkippedOffsets, RowsError> {
    Ok(get(rows, &prefix(SKIPPED_OFFSETS, partition))?.unwrap_or_default())
}

/// Returns the batch that contains `offset`, or one that begins less than [`INDEX_INTERVAL_BYTES`] before it. Returns
/// `None` if the partition does not contain the offset.
pub fn locate(rows: &dyn Rows, partition: PartitionId, offset: u64) -> Result<Option<Location>, RowsError> {
    let Some((indexed, entry)) = index_entry(rows, partition, offset)? else { return Ok(None) };
    let summary = summary(rows, partition, entry.segment)?.filter(|summary| offset < summary.end_offset);
    Ok(summary.map(|summary| {
        // Readers that keep up want the last batch.
        let (offset, position) =
            if offset >= summary.last_batch.0 { summary.last_batch } else { (indexed, entry.position) };
        let segment = SegmentId { partition, base_offset: entry.segment };
        Location { segment, segment_bytes: summary.bytes, position, offset }
    }))
}

/// Searches the first segment that ends after `offset` and has a time of at least `time_ms`. Returns the offsets from its
/// last indexed batch before which it has no such time, to its end.
pub fn find_time(
    rows: &dyn Rows,
    partition: PartitionId,
    offset: u64,
    time_ms: i64,
) -> Result<Option<Range<u64>>, RowsError> {
    let mut from = segment_at(rows, partition, offset)?.map_or(offset, |(base_offset, _)| base_offset);
    let (mut low, mut high) = loop {
        let page: Vec<(u64, Summary)> =
            scan(rows, SEGMENT_SUMMARIES, partition, from..u64::MAX, ROWS_AT_ONCE)?;
        if let Some((base_offset, summary)) = page.iter().find(|(_, summary)| summary.max_time_ms >= time_ms)
        {
            break (*base_offset, summary.end_offset);
        }
        let Some((last, _)) = page.last() else { return Ok(None) };
        from = last + 1;
    };
    let (mut found, end_offset) = (low, high);
    while low < high {
        let middle = low.midpoint(high);
        match index_entry(rows, partition, middle)? {
            Some((offset, entry)) if entry.max_time_before_ms < time_ms => {
                (found, low) = (offset, middle + 1)
            }
            Some((offset, _)) => high = offset,
            // Retention has deleted the segment meanwhile.
            None => break,
        }
    }
    Ok(Some(found..end_offset))
}

fn index_entry(
    rows: &dyn Rows,
    partition: PartitionId,
    offset: u64,
) -> Result<Option<(u64, IndexEntry)>, RowsError> {
    let found =
        rows.last_at_or_before(&prefix(BATCH_INDEX, partition), &key(BATCH_INDEX, partition, offset))?;
    found.as_ref().map(decode_numbered).transpose()
}

/// Stores a batch at the end of the partition with this head.
pub(crate) fn append(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    mut head: Head,
    batch: &Batch,
    rollover: Rollover,
) -> Result<(), RowsError> {
    let (offset, bytes) = (head.next_offset(), batch.bytes().len() as u64);
    let last = summary(rows, partition, head.last_segment)?.filter(|last| !rollover.is_due(last));
    let mut last = last.unwrap_or_else(|| {
        head.last_segment = offset;
        Summary { max_time_ms: i64::MIN, created_ms: rollover.now_ms, ..Summary::default() }
    });
    let segment = head.last_segment;
    let position =
        segments::append(rows, SegmentId { partition, base_offset: segment }, batch.placed_at(offset))?;
    if position == 0 || position.saturating_sub(last.last_indexed) >= INDEX_INTERVAL_BYTES {
        let entry = IndexEntry { segment, position, max_time_before_ms: last.max_time_ms };
        rows.put(key(BATCH_INDEX, partition, offset), encode_value(&entry)?);
        last.last_indexed = position;
    }
    head.end_offset = offset + u64::from(batch.count());
    head.bytes += bytes;
    let last = Summary {
        end_offset: head.end_offset,
        bytes: position + bytes,
        max_time_ms: last.max_time_ms.max(batch.max_time_ms()),
        changed_ms: last.changed_ms.max(rollover.now_ms),
        last_batch: (offset, position),
        ..last
    };
    rows.put(key(SEGMENT_SUMMARIES, partition, segment), encode_value(&last)?);
    put_head(rows, partition, head)
}

/// Makes the partition with this head continue in a new segment at `next_offset`.
pub(crate) fn skip_to(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: Head,
    next_offset: u64,
) -> Result<(), RowsError> {
    let mut offsets = skipped(rows, partition)?;
    // The new range includes an earlier one that no record follows.
    let stored = head.first_offset.min(head.first_segment())..head.end_offset;
    offsets.0.retain(|range| stored.contains(&range.start));
    offsets.0.push(head.end_offset..next_offset);
    rows.put(prefix(SKIPPED_OFFSETS, partition), encode_value(&offsets)?);
    put_head(rows, partition, Head { last_segment: next_offset, ..head })
}

/// Deletes the partition's first segment, whose summary is `first`, and returns the number of deleted index entries.
pub(crate) fn delete_first(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: &mut Head,
    (base_offset, first): (u64, Summary),
) -> Result<usize, RowsError> {
    let index: Vec<(u64, IndexEntry)> =
        scan(rows, BATCH_INDEX, partition, base_offset..first.end_offset, usize::MAX)?;
    index.iter().for_each(|(offset, _)| rows.delete(key(BATCH_INDEX, partition, *offset)));
    rows.delete(key(SEGMENT_SUMMARIES, partition, base_offset));
    segments::delete(rows, SegmentId { partition, base_offset });
    head.bytes = head.bytes.saturating_sub(first.bytes);
    match &mut head.front {
        Some(front) => front.first_segment = first.end_offset,
        None => head.first_offset = first.end_offset,
    }
    put_head(rows, partition, *head)?;
    Ok(index.len())
}

/// Deletes a partition that has no segments and no compacted records.
pub(crate) fn delete(rows: &mut dyn RowsMut, partition: PartitionId) -> Result<(), RowsError> {
    rows.delete(prefix(PARTITION_HEADS, partition));
    if !skipped(rows, partition)?.0.is_empty() {
        rows.delete(prefix(SKIPPED_OFFSETS, partition));
    }
    rows.put(prefix(DELETED_PARTITIONS, partition), Bytes::new());
    producers::forget_oldest(rows, partition, usize::MAX)
}

pub(crate) fn put_head(rows: &mut dyn RowsMut, partition: PartitionId, head: Head) -> Result<(), RowsError> {
    rows.put(prefix(PARTITION_HEADS, partition), head.encode()?);
    Ok(())
}

/// Returns the partition of an untrusted row, if it is a valid row of these tables, of [`producers`] or of [`compacted`].
pub fn check_row(key: &[u8], value: &[u8]) -> Option<PartitionId> {
    let (partition, rest) = PartitionId::from_bytes(key.get(1..)?)?;
    // Leaves room for counting on.
    let has_room = |head: Head| head.next_offset().max(head.bytes) < u64::MAX / 4;
    let fits = |head: Head| {
        head.front.is_none() || (head.first_segment()..=head.end_offset).contains(&head.uncompacted_from())
    };
    let is_valid = match (key[0], rest.len()) {
        (PARTITION_HEADS, 0) => Head::decode(value).is_ok_and(|head| has_room(head) && fits(head)),
        (table @ COMPACTED_RECORDS..=TOMBSTONES, _) => compacted::is_valid_row(table, rest, value),
        (DELETED_PARTITIONS, 0) => value.is_empty(),
        (SKIPPED_OFFSETS, 0) => decode_value::<SkippedOffsets>("skipped offsets", value).is_ok(),
        (SEGMENT_SUMMARIES, 8) => decode_value::<Summary>("summary", value).is_ok(),
        (BATCH_INDEX, 8) => decode_value::<IndexEntry>("index entry", value).is_ok(),
        (table, length) => length == 8 && producers::is_valid_row(table, value),
    };
    is_valid.then_some(partition)
}

/// Writes a row that has passed [`check_row`]. Records don't age during the gap, or retention would empty an old backup.
pub(super) fn restore_row(
    rows: &mut dyn RowsMut,
    key: Bytes,
    mut value: Bytes,
    gap: Gap,
) -> Result<(), RowsError> {
    if key.first() == Some(&SEGMENT_SUMMARIES) {
        let summary: Summary = decode_value("summary", &value)?;
        let [created_ms, changed_ms] = [summary.created_ms, summary.changed_ms].map(|ms| gap.skip(ms));
        value = encode_value(&Summary { created_ms, changed_ms, ..summary })?;
    }
    let value = compacted::skip_gap(&key, value, gap)?;
    rows.put(key, value);
    Ok(())
}

/// Describes a partition whose rows contradict each other, if there is one. Reads the rows of all segments.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let (mut expected, heads) = (Vec::new(), heads(rows, None, usize::MAX)?);
    if let Some(what) = compacted::unmatched(rows, &heads)? {
        return Ok(Some(what));
    }
    for (partition, head) in heads {
        let (mut offset, mut bytes) = (head.first_segment(), head.compacted_bytes());
        for (base_offset, summary) in
            scan::<Summary>(rows, SEGMENT_SUMMARIES, partition, 0..u64::MAX, usize::MAX)?
        {
            offset = skipped(rows, partition)?.resolve(offset);
            if base_offset != offset
                || locate(rows, partition, offset)?.is_none_or(|first| first.position != 0)
            {
                return Ok(Some(format!("{partition} has no indexed segment at offset {offset}")));
            }
            expected.push((SegmentId { partition, base_offset }, summary.bytes));
            (offset, bytes) = (summary.end_offset, bytes + summary.bytes);
        }
        if (offset, bytes) != (head.end_offset, head.bytes)
            || !(head.first_segment()..=offset).contains(&head.uncompacted_from())
        {
            return Ok(Some(format!("{partition} has {head:?}, and {bytes} bytes up to offset {offset}")));
        }
    }
    let stored: Vec<_> =
        segments::list(rows, None, usize::MAX)?.into_iter().map(|(id, extent)| (id, extent.bytes)).collect();
    Ok((stored != expected).then(|| format!("the segments are {stored:?} instead of {expected:?}")))
}

pub(super) fn prefix(table: u8, partition: PartitionId) -> Bytes {
    [&[table][..], &partition.to_bytes()].concat().into()
}

pub(super) fn key(table: u8, partition: PartitionId, number: u64) -> Bytes {
    [&[table][..], &partition.to_bytes(), &number.to_be_bytes()].concat().into()
}

pub(super) fn get<T: DeserializeOwned>(rows: &dyn Rows, key: &[u8]) -> Result<Option<T>, RowsError> {
    rows.get(key)?.map(|value| decode_value("row of a partition", &value)).transpose()
}

/// Returns at most `limit` rows of a partition whose keys end with one of `numbers`.
pub(super) fn scan<T: DeserializeOwned>(
    rows: &dyn Rows,
    table: u8,
    partition: PartitionId,
    numbers: Range<u64>,
    limit: usize,
) -> Result<Vec<(u64, T)>, RowsError> {
    let (from, to) = (key(table, partition, numbers.start), key(table, partition, numbers.end));
    rows.scan(&from, Some(&to), limit)?.iter().map(decode_numbered).collect()
}

fn decode_numbered<T: DeserializeOwned>((key, value): &(Bytes, Bytes)) -> Result<(u64, T), RowsError> {
    let number = key.last_chunk().ok_or_else(|| malformed(key))?;
    Ok((u64::from_be_bytes(*number), decode_value("row of a partition", value)?))
}

fn malformed(key: &[u8]) -> RowsError {
    RowsError(format!("the key of a partition's row can't be read: {key:?}"))
}

//! The records that have survived compaction. See docs/internals/adr/0043-compaction.md.
//!
//! | key | value |
//! | --- | --- |
//! | `0x67`, partition, offset | [`CompactedRecord`] |
//! | `0x68`, partition, a record's key (shortened if long) | the place of the key's record |
//! | `0x69`, partition, a span's end offset | [`Span`] |
//! | `0x6a`, partition, a tombstone's offset | its span, and the time of its compaction |
//!
//! Offsets in keys are u64 BE. Records may remain before the partition's first offset until it is trimmed.

pub use super::compacted_record::CompactedRecord;

use super::{
    COMPACTED_KEYS, COMPACTED_RECORDS, COMPACTED_SPANS, TOMBSTONES, decode_value, encode_value,
    partitions::{Head, get, key, prefix, scan},
    restore::Gap,
};
use afdg_types::{
    Rows, RowsError, RowsMut,
    planted::{Bug, planted},
    topics::PartitionId,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Range};
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of records that one operation adds or deletes.
pub const RECORDS_PER_OP: usize = 256;
/// An operation adds or deletes no further record once it has reached this size.
pub const BYTES_PER_OP: usize = 256 * 1024;
/// The rest of a longer key is replaced with a hash in the index.
const KEY_BYTES_INDEXED: usize = 256;
/// Approximate size of the keys of a record's rows, and of its place.
const ROW_KEYS_BYTES: usize = 48;
/// Spans per read.
const SPANS_AT_ONCE: usize = 64;
/// Leaves room for counting on.
const NUMBER_MAX: u64 = u64::MAX / 4;

/// Describes what is left of the records that one operation has added. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// No record has a smaller offset.
    pub start: u64,
    /// Size of the records. The span is deleted with its last record.
    pub bytes: u64,
    /// No record has a later time.
    pub max_time_ms: i64,
    /// The leader's time at the last append to the records' segment.
    pub changed_ms: u64,
}

/// Everything that is needed to delete a record without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    offset: u64,
    /// End offset of the span.
    span: u64,
    bytes: u64,
    is_tombstone: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Tombstone {
    /// End offset of the span.
    span: u64,
    compacted_ms: u64,
}

/// A tombstone that is older than its topic requires. Times are milliseconds since the Unix epoch.
#[derive(Debug)]
pub struct ExpiredTombstone {
    pub offset: u64,
    pub key: Bytes,
    /// The record's own time.
    pub time_ms: i64,
    pub compacted_ms: u64,
}

/// Consecutive compacted records.
#[derive(Debug)]
pub struct Page {
    /// With their offsets.
    pub records: Vec<(u64, CompactedRecord)>,
    /// The offset at which the next page begins.
    pub end: u64,
}

/// Returns the first records within `offsets`. They exceed `bytes_target` by at most one span.
pub fn page(
    rows: &dyn Rows,
    partition: PartitionId,
    offsets: Range<u64>,
    bytes_target: usize,
) -> Result<Page, RowsError> {
    let (mut end, mut bytes) = (offsets.end, 0);
    for (count, (span_end, span)) in (1..).zip(spans(rows, partition, offsets.start, SPANS_AT_ONCE)?) {
        bytes = span.bytes.saturating_add(bytes);
        if bytes >= bytes_target as u64 || count == SPANS_AT_ONCE {
            end = end.min(span_end);
            break;
        }
    }
    Ok(Page { records: records(rows, partition, offsets.start..end)?, end })
}

/// Returns the first `limit` spans that end after `offset`, with their end offsets.
pub fn spans(
    rows: &dyn Rows,
    partition: PartitionId,
    offset: u64,
    limit: usize,
) -> Result<Vec<(u64, Span)>, RowsError> {
    scan(rows, COMPACTED_SPANS, partition, offset.saturating_add(1)..u64::MAX, limit)
}

/// Returns the offset and the time of the first record within `offsets` whose time is at least `time_ms`.
pub fn find_time(
    rows: &dyn Rows,
    partition: PartitionId,
    offsets: Range<u64>,
    time_ms: i64,
) -> Result<Option<(u64, i64)>, RowsError> {
    let mut from = offsets.start;
    while from < offsets.end {
        let page = spans(rows, partition, from, SPANS_AT_ONCE)?;
        for (end, span) in page.iter().filter(|(_, span)| span.max_time_ms >= time_ms) {
            let found = records(rows, partition, span.start.max(from)..offsets.end.min(*end))?;
            if let Some((offset, record)) = found.iter().find(|(_, record)| record.time_ms >= time_ms) {
                return Ok(Some((*offset, record.time_ms)));
            }
        }
        from = page.last().map_or(offsets.end, |(end, _)| *end);
    }
    Ok(None)
}

/// Returns the latest time of the records within `offsets`, or `known` if that is later.
pub fn latest_time(
    rows: &dyn Rows,
    partition: PartitionId,
    offsets: Range<u64>,
    known: Option<i64>,
) -> Result<Option<i64>, RowsError> {
    let (mut from, mut latest) = (offsets.start, known);
    while from < offsets.end {
        let page = spans(rows, partition, from, SPANS_AT_ONCE)?;
        // Times usually grow, so the last span makes reading the others unnecessary.
        for (end, span) in page.iter().rev() {
            if Some(span.max_time_ms) > latest {
                let found = records(rows, partition, span.start.max(from)..offsets.end.min(*end))?;
                latest = latest.max(found.iter().map(|(_, record)| record.time_ms).max());
            }
        }
        from = page.last().map_or(offsets.end, |(end, _)| *end);
    }
    Ok(latest)
}

/// Returns `true` if a record with this key would replace a compacted one.
pub fn has_key(rows: &dyn Rows, partition: PartitionId, record_key: &[u8]) -> Result<bool, RowsError> {
    Ok(rows.get(&index_key(partition, record_key))?.is_some())
}

/// Returns the time of a key's compacted record, unless that is a tombstone.
pub fn time_of_value(
    rows: &dyn Rows,
    partition: PartitionId,
    record_key: &[u8],
) -> Result<Option<i64>, RowsError> {
    let place = get::<Place>(rows, &index_key(partition, record_key))?;
    let Some(place) = place.filter(|place| !place.is_tombstone) else { return Ok(None) };
    let record: Option<CompactedRecord> = get(rows, &key(COMPACTED_RECORDS, partition, place.offset))?;
    Ok(record.map(|record| record.time_ms))
}

/// Returns `true` if a tombstone other than the partition's last record was compacted by `until_ms`.
pub fn has_old_tombstone(
    rows: &dyn Rows,
    partition: PartitionId,
    head: &Head,
    until_ms: u64,
) -> Result<bool, RowsError> {
    Ok(!old_tombstones(rows, partition, removable(head), until_ms, 1)?.is_empty())
}

/// Returns the first `limit` of these tombstones within `offsets`, or fewer if their keys are large.
pub fn expired_tombstones(
    rows: &dyn Rows,
    (partition, head): (PartitionId, &Head),
    offsets: Range<u64>,
    until_ms: u64,
    limit: usize,
) -> Result<Vec<ExpiredTombstone>, RowsError> {
    let offsets = offsets.start..offsets.end.min(removable(head).end).max(offsets.start);
    let (mut expired, mut bytes) = (Vec::new(), 0);
    for (offset, Tombstone { compacted_ms, .. }) in old_tombstones(rows, partition, offsets, until_ms, limit)?
    {
        if bytes >= BYTES_PER_OP {
            break;
        }
        let record: CompactedRecord =
            get(rows, &key(COMPACTED_RECORDS, partition, offset))?.unwrap_or_default();
        bytes += record.bytes();
        let (key, time_ms) = (record.key.unwrap_or_default(), record.time_ms);
        expired.push(ExpiredTombstone { offset, key, time_ms, compacted_ms });
    }
    Ok(expired)
}

/// Adds records as the span that ends at `end`, and deletes the older records of their keys. `changed_ms` is that of their
/// segment. The caller stores the head.
pub(crate) fn add<'a>(
    rows: &mut dyn RowsMut,
    (partition, head): (PartitionId, &mut Head),
    (new, end): (impl Iterator<Item = &'a (u64, CompactedRecord)>, u64),
    changed_ms: u64,
    now_ms: u64,
) -> Result<(), RowsError> {
    let mut span = Span { start: end, bytes: 0, max_time_ms: i64::MIN, changed_ms };
    let mut replaced = Vec::new();
    for (offset, record) in new {
        let place = Place::of(*offset, end, record);
        if let Some(record_key) = &record.key {
            let index_key = index_key(partition, record_key);
            if let Some(old) = get::<Place>(rows, &index_key)?
                && is_same_key(rows, partition, old.offset, record_key)?
            {
                if planted(Bug::CompactionKeepsOldest) && offset + 1 < head.end_offset {
                    continue;
                }
                replaced.push(old);
            }
            rows.put(index_key, encode_value(&place)?);
        }
        if place.is_tombstone {
            let tombstone = Tombstone { span: end, compacted_ms: now_ms };
            rows.put(key(TOMBSTONES, partition, *offset), encode_value(&tombstone)?);
        }
        rows.put(key(COMPACTED_RECORDS, partition, *offset), encode_value(record)?);
        (span.start, span.max_time_ms) = (span.start.min(*offset), span.max_time_ms.max(record.time_ms));
        span.bytes += place.bytes;
    }
    put_span(rows, partition, end, span)?;
    head.bytes += span.bytes;
    head.front_mut().compacted_bytes += span.bytes;
    replaced.into_iter().try_for_each(|old| delete_place(rows, partition, head, old))
}

/// Deletes some records before the first offset. Returns `true` if more are left. The caller stores the head.
pub(crate) fn delete_before_first(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: &mut Head,
) -> Result<bool, RowsError> {
    let (mut count, mut bytes) = (0, 0);
    while let Some((end, span)) = spans(rows, partition, 0, 1)?.pop()
        && span.start < head.first_offset
    {
        if count >= RECORDS_PER_OP || bytes >= BYTES_PER_OP {
            return Ok(true);
        }
        count += 1;
        for (offset, record) in records(rows, partition, span.start..end.min(head.first_offset))? {
            delete_record(rows, partition, head, Place::of(offset, end, &record), &record)?;
            (count, bytes) = (count + 1, bytes + record.bytes());
        }
        match get::<Span>(rows, &key(COMPACTED_SPANS, partition, end))? {
            Some(left) if head.first_offset < end => {
                put_span(rows, partition, end, Span { start: head.first_offset, ..left })?
            }
            // Only a damaged backup has a span without records.
            Some(_) => rows.delete(key(COMPACTED_SPANS, partition, end)),
            None => {}
        }
    }
    Ok(false)
}

/// Deletes some tombstones that were compacted by `until_ms`. Returns `true` if more may be left. The caller stores the head.
pub(crate) fn delete_tombstones(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: &mut Head,
    until_ms: u64,
) -> Result<bool, RowsError> {
    let (old, mut bytes) = (old_tombstones(rows, partition, removable(head), until_ms, RECORDS_PER_OP)?, 0);
    for (offset, _) in &old {
        if bytes >= BYTES_PER_OP {
            return Ok(true);
        }
        bytes += delete_tombstone(rows, partition, head, *offset)?;
    }
    Ok(old.len() == RECORDS_PER_OP)
}

/// Deletes the tombstone at `offset`, if there is a removable one. Returns its size. The caller stores the head.
pub(crate) fn delete_tombstone(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: &mut Head,
    offset: u64,
) -> Result<usize, RowsError> {
    let tombstone: Option<Tombstone> = get(rows, &key(TOMBSTONES, partition, offset))?;
    let Some(tombstone) = tombstone.filter(|_| removable(head).contains(&offset)) else { return Ok(0) };
    let record: CompactedRecord = get(rows, &key(COMPACTED_RECORDS, partition, offset))?.unwrap_or_default();
    let place = Place { is_tombstone: true, ..Place::of(offset, tombstone.span, &record) };
    delete_record(rows, partition, head, place, &record)?;
    Ok(record.bytes())
}

/// Excludes the partition's last record, without which readers would never reach the end offset.
fn removable(head: &Head) -> Range<u64> {
    0..head.end_offset.saturating_sub(1)
}

fn old_tombstones(
    rows: &dyn Rows,
    partition: PartitionId,
    offsets: Range<u64>,
    until_ms: u64,
    limit: usize,
) -> Result<Vec<(u64, Tombstone)>, RowsError> {
    let first = scan::<Tombstone>(rows, TOMBSTONES, partition, offsets, limit)?;
    Ok(first.into_iter().take_while(|(_, tombstone)| tombstone.compacted_ms <= until_ms).collect())
}

impl Place {
    fn of(offset: u64, span: u64, record: &CompactedRecord) -> Self {
        let indexed_bytes = record.key.as_ref().map_or(0, |key| key.len().min(KEY_BYTES_INDEXED));
        let bytes = (ROW_KEYS_BYTES + indexed_bytes + record.bytes()) as u64;
        Self { offset, span, bytes, is_tombstone: record.is_tombstone() }
    }
}

/// Deletes a record with its row in the index.
fn delete_record(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: &mut Head,
    place: Place,
    record: &CompactedRecord,
) -> Result<(), RowsError> {
    if let Some(index_key) = record.key.as_ref().map(|record_key| index_key(partition, record_key))
        && get::<Place>(rows, &index_key)?.is_some_and(|indexed| indexed.offset == place.offset)
    {
        rows.delete(index_key);
    }
    delete_place(rows, partition, head, place)
}

fn delete_place(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    head: &mut Head,
    place: Place,
) -> Result<(), RowsError> {
    rows.delete(key(COMPACTED_RECORDS, partition, place.offset));
    if place.is_tombstone {
        rows.delete(key(TOMBSTONES, partition, place.offset));
    }
    head.bytes = head.bytes.saturating_sub(place.bytes);
    let front = head.front_mut();
    front.compacted_bytes = front.compacted_bytes.saturating_sub(place.bytes);
    let Some(span) = get::<Span>(rows, &key(COMPACTED_SPANS, partition, place.span))? else { return Ok(()) };
    put_span(rows, partition, place.span, Span { bytes: span.bytes.saturating_sub(place.bytes), ..span })
}

/// Stores a span, or deletes it if it is empty.
fn put_span(rows: &mut dyn RowsMut, partition: PartitionId, end: u64, span: Span) -> Result<(), RowsError> {
    match span.bytes {
        0 => rows.delete(key(COMPACTED_SPANS, partition, end)),
        _ => rows.put(key(COMPACTED_SPANS, partition, end), encode_value(&span)?),
    }
    Ok(())
}

fn records(
    rows: &dyn Rows,
    partition: PartitionId,
    offsets: Range<u64>,
) -> Result<Vec<(u64, CompactedRecord)>, RowsError> {
    scan(rows, COMPACTED_RECORDS, partition, offsets, usize::MAX)
}

fn index_key(partition: PartitionId, record_key: &[u8]) -> Bytes {
    let prefix = prefix(COMPACTED_KEYS, partition);
    match record_key.split_at_checked(KEY_BYTES_INDEXED) {
        Some((start, rest @ [_, ..])) => [&prefix[..], start, &xxh3_128(rest).to_be_bytes()].concat().into(),
        _ => [&prefix[..], record_key].concat().into(),
    }
}

/// Returns `false` if the indexed record at `offset` has another long key with the same hash. Collisions can be
/// constructed. Such a record loses its row in the index, and so is never replaced.
fn is_same_key(
    rows: &dyn Rows,
    partition: PartitionId,
    offset: u64,
    record_key: &Bytes,
) -> Result<bool, RowsError> {
    if record_key.len() <= KEY_BYTES_INDEXED {
        return Ok(true);
    }
    let indexed: Option<CompactedRecord> = get(rows, &key(COMPACTED_RECORDS, partition, offset))?;
    Ok(indexed.is_some_and(|indexed| indexed.key.as_ref() == Some(record_key)))
}

/// Checks an untrusted row. `rest` is its key after the partition.
pub(super) fn is_valid_row(table: u8, rest: &[u8], value: &[u8]) -> bool {
    let offset = rest.try_into().ok().map(u64::from_be_bytes).filter(|offset| *offset < NUMBER_MAX);
    match (table, offset) {
        (COMPACTED_KEYS, _) => {
            rest.len() <= KEY_BYTES_INDEXED + size_of::<u128>()
                && decode_value::<Place>("place", value).is_ok()
        }
        (COMPACTED_RECORDS, Some(_)) => {
            decode_value::<CompactedRecord>("record", value).is_ok_and(|record| record.fits_into_batch())
        }
        (COMPACTED_SPANS, Some(end)) => {
            decode_value::<Span>("span", value).is_ok_and(|span| span.start < end)
        }
        (TOMBSTONES, Some(_)) => decode_value::<Tombstone>("tombstone", value).is_ok(),
        _ => false,
    }
}

/// Returns the value of a restored row, whose times don't age during the gap.
pub(super) fn skip_gap(key: &[u8], value: Bytes, gap: Gap) -> Result<Bytes, RowsError> {
    match key.first().copied() {
        Some(COMPACTED_SPANS) => {
            let span: Span = decode_value("span", &value)?;
            encode_value(&Span { changed_ms: gap.skip(span.changed_ms), ..span })
        }
        Some(TOMBSTONES) => {
            let tombstone: Tombstone = decode_value("tombstone", &value)?;
            encode_value(&Tombstone { compacted_ms: gap.skip(tombstone.compacted_ms), ..tombstone })
        }
        _ => Ok(value),
    }
}

/// Describes compacted rows that contradict each other or the heads, if there are any. Reads all of them.
pub(super) fn unmatched(rows: &dyn Rows, heads: &[(PartitionId, Head)]) -> Result<Option<String>, RowsError> {
    // The keys of all rows that the spans lead to, with the places that the index must have.
    let mut expected = BTreeMap::new();
    for (partition, head) in heads {
        let (mut previous_end, mut total) = (0, 0);
        for (end, span) in spans(rows, *partition, 0, usize::MAX)? {
            let (mut bytes, mut max_time_ms) = (0, i64::MIN);
            for (offset, record) in records(rows, *partition, span.start..end)? {
                let place = Place::of(offset, end, &record);
                (bytes, max_time_ms) = (bytes + place.bytes, max_time_ms.max(record.time_ms));
                expected.insert(key(COMPACTED_RECORDS, *partition, offset), None);
                expected.extend(place.is_tombstone.then(|| (key(TOMBSTONES, *partition, offset), None)));
                let Some(record_key) = &record.key else { continue };
                if let Some(Some(old)) = expected.insert(index_key(*partition, record_key), Some(place))
                    && is_same_key(rows, *partition, old.offset, record_key)?
                {
                    return Ok(Some(format!(
                        "{partition} has one key at offsets {} and {offset}",
                        old.offset
                    )));
                }
            }
            let is_placed = previous_end <= span.start && end <= head.uncompacted_from();
            if !is_placed || bytes == 0 || bytes != span.bytes || max_time_ms > span.max_time_ms {
                return Ok(Some(format!(
                    "{partition} has {span:?} up to {end}, with {bytes} bytes up to time {max_time_ms}"
                )));
            }
            expected.insert(key(COMPACTED_SPANS, *partition, end), None);
            (previous_end, total) = (end, total + bytes);
        }
        let needs_last = head.first_offset < head.end_offset && head.uncompacted_from() == head.end_offset;
        if total != head.compacted_bytes()
            || needs_last && !expected.contains_key(&key(COMPACTED_RECORDS, *partition, head.end_offset - 1))
        {
            return Ok(Some(format!(
                "{partition} has {head:?}, and {total} compacted bytes or no last record"
            )));
        }
    }
    for (key, value) in rows.scan(&[COMPACTED_RECORDS], Some(&[TOMBSTONES + 1]), usize::MAX)? {
        let place = (key[0] == COMPACTED_KEYS).then(|| decode_value::<Place>("place", &value)).transpose()?;
        if expected.remove(&key) != Some(place) {
            return Ok(Some(format!("the compacted row {key:?} belongs to no span or record")));
        }
    }
    Ok(expected.keys().next().map(|key| format!("the compacted row {key:?} is missing")))
}

//! Finds the records of a partition by their time.

use super::stored::{Budget, LoadError, StoredPartition};
use afdg_records::Batches;
use afdg_region_machine::table::{
    compacted,
    partitions::{self, Head, INDEX_INTERVAL_BYTES},
};
use afdg_runtime::World;
use bytes::Bytes;
use std::ops::Range;

const BUDGET: Budget = Budget { bytes: INDEX_INTERVAL_BYTES as usize, needs_one: true };

/// Returns the offset and the time of the first record whose time is at least `time_ms`.
pub(super) async fn find(
    world: &World,
    partition: &StoredPartition<'_>,
    time_ms: i64,
) -> Result<Option<(u64, i64)>, LoadError> {
    let (id, head, offsets) = (partition.id, partition.head, partition.compacted_offsets());
    let mut offset = offsets.end;
    if !offsets.is_empty()
        && let Some(found) =
            partition.read_rows(world, move |rows| compacted::find_time(rows, id, offsets, time_ms)).await?
    {
        return Ok(Some(found));
    }
    while offset < head.end_offset {
        let indexed =
            partition.read_rows(world, move |rows| partitions::find_time(rows, id, offset, time_ms)).await?;
        // Compaction may have moved the record out of its segment.
        partition.check_segments_unchanged()?;
        let Some(indexed) = indexed else { break };
        let search = move |batches, from| first_time_from(batches, from, time_ms);
        offset = offset.max(indexed.start);
        while offset < indexed.end.min(head.end_offset) {
            let found;
            (found, offset) = search_batches(world, partition, offset, search).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        offset = offset.max(indexed.end);
    }
    Ok(None)
}

/// Returns the offset and the time of the first record with the latest time.
pub(super) async fn find_latest(
    world: &World,
    partition: &StoredPartition<'_>,
) -> Result<Option<(u64, i64)>, LoadError> {
    let (id, offsets) = (partition.id, partition.compacted_offsets());
    let from = offsets.end;
    let (mut latest, first) = partition
        .read_rows(world, move |rows| {
            let in_segments = partitions::latest_time(rows, id, from)?;
            Ok((
                compacted::latest_time(rows, id, offsets, in_segments)?,
                partitions::segment_at(rows, id, from)?,
            ))
        })
        .await?;
    partition.check_segments_unchanged()?;
    // The latest time of a segment may be that of a record that is deleted or compacted.
    if let Some((_, first)) = first.filter(|(_, first)| Some(first.max_time_ms) > latest) {
        latest = latest.max(latest_within(world, partition, from..first.end_offset).await?);
    }
    let Some(time_ms) = latest else { return Ok(None) };
    // The record may have been appended after the head was read.
    let head = Head { end_offset: partition.current_head()?.end_offset, ..partition.head };
    find(world, &StoredPartition { head, ..*partition }, time_ms).await?.map(Some).ok_or(LoadError::Trimmed)
}

async fn latest_within(
    world: &World,
    partition: &StoredPartition<'_>,
    mut offsets: Range<u64>,
) -> Result<Option<i64>, LoadError> {
    let mut latest = None;
    while offsets.start < offsets.end.min(partition.head.end_offset) {
        let found;
        (found, offsets.start) = search_batches(world, partition, offsets.start, latest_time_from).await?;
        latest = latest.max(found);
    }
    Ok(latest)
}

/// Loads some batches from `offset` on. Returns the result of `search` for them, and the offset after them.
async fn search_batches<T: Send + 'static>(
    world: &World,
    partition: &StoredPartition<'_>,
    offset: u64,
    search: impl FnOnce(Bytes, u64) -> T + Send + 'static,
) -> Result<(T, u64), LoadError> {
    let (batches, end) = partition.load(offset, BUDGET).await?;
    let found = afdg_runtime::blocking(&world.threads, move || search(batches, offset)).await;
    Ok((found.map_err(LoadError::internal)?, end))
}

fn first_time_from(batches: Bytes, offset: u64, time_ms: i64) -> Option<(u64, i64)> {
    let late = Batches(batches).flatten().filter(|batch| batch.max_time_ms() >= time_ms);
    let mut records = late.flat_map(|batch| batch.records()).flatten().flatten();
    records
        .find(|record| record.offset >= offset && record.time_ms >= time_ms)
        .map(|record| (record.offset, record.time_ms))
}

fn latest_time_from(batches: Bytes, offset: u64) -> Option<i64> {
    let times = Batches(batches).flatten().filter_map(|batch| {
        if batch.base_offset() >= offset {
            return Some(batch.max_time_ms());
        }
        batch
            .records()
            .ok()?
            .flatten()
            .filter(|record| record.offset >= offset)
            .map(|record| record.time_ms)
            .max()
    });
    times.max()
}

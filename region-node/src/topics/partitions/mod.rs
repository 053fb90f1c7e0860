//! Serves reads of topics' partitions, and compacts them. Both run beside the region's owner, so they don't delay turns.

mod compacted;
mod compaction;
mod metrics;
mod readers;
mod stored;
mod survivors;
mod times;
mod tombstones;

pub use compaction::compact;
pub use metrics::put_metrics;
pub use readers::Readers;
pub use tombstones::{expire, find_hidden_values};

use crate::{
    region::{NodeContext, RegionHandle},
    store::{owned::Owned, recovery, unreadable},
};
use afdg_catalog_client::Routes;
use afdg_proto::{
    pb::internal::{
        OffsetRange, PartitionRead, PartitionResult, ReadPartitionsRequest, ReadPartitionsResponse,
        partition_read::From,
    },
    status::grid_error_to_wire,
};
use afdg_region_leader::requested_partition;
use afdg_region_machine::table::partitions::{self, Head};
use afdg_replication::AnyReplica;
use afdg_types::{
    GridError, Reason, SlotRange, TopicId,
    shift::Ownership,
    topics::{PartitionId, READ_BYTES_MAX, READ_WAIT_MS_MAX, REGION_PARTITIONS_MAX, topic_deleted},
};
use bytes::Bytes;
use std::{pin::pin, sync::Arc, time::Duration};
use stored::{Budget, LoadError, StoredPartition};

/// Attempts to read a partition whose first records are deleted or compacted meanwhile.
const ATTEMPTS_MAX: usize = 8;

/// Reads partitions. If they have too few records, waits for more or until one of them leaves, and reads again.
pub async fn read(
    here: &NodeContext,
    handle: &RegionHandle,
    mut request: ReadPartitionsRequest,
) -> Result<ReadPartitionsResponse, GridError> {
    // Until then, the offset of a lost record would be out of range, and its reader would reset its position.
    if !handle.status().ready && recovery::is_pending(&handle.replica).map_err(unreadable)? {
        return Err(GridError::new(Reason::NotReady, "the region is being recovered; try again"));
    }
    if request.reads.len() > REGION_PARTITIONS_MAX {
        return Err(GridError::malformed(
            "reads",
            format!("a request reads at most {REGION_PARTITIONS_MAX} partitions of a region"),
        ));
    }
    let routes = here.router.routes();
    let ids: Vec<_> = request.reads.iter().map(|read| resolve(&routes, read)).collect();
    // The sender repeats the request until this node's routes are as new as its own.
    if let Some(error) =
        ids.iter().filter_map(|id| id.as_ref().err()).find(|error| error.reason != Reason::UnknownTopic)
    {
        return Err(error.clone());
    }
    if request.wait_ms == 0 {
        return read_served(here, handle, &request, &ids).await;
    }
    let mut watch = here.storage.readers.watch(ids.iter().flatten().copied().collect())?;
    let first = read_served(here, handle, &request, &ids).await?;
    let bytes = first.results.iter().map(|result| result.batches.len()).sum();
    let missing = (request.bytes_min.max(1) as usize).saturating_sub(bytes);
    if missing == 0 || first.has_more || first.results.iter().any(|result| result.error.is_some()) {
        return Ok(first);
    }
    for (read, result) in request.reads.iter_mut().zip(first.results) {
        if let Some(From::End(_)) = read.from {
            read.from = Some(From::Offset(result.offset));
        }
    }
    let wait = Duration::from_millis(READ_WAIT_MS_MAX.min(request.wait_ms.into()));
    let mut ownership = handle.ownership();
    let has_left = |now: &Option<Arc<Ownership>>| {
        now.as_ref().is_some_and(|now| ids.iter().flatten().any(|id| now.tenure_of(id.slot).is_none()))
    };
    let appended = async { drop(watch.appended.wait_for(|appended| *appended >= missing).await) };
    let left = async { drop(ownership.wait_for(has_left).await) };
    let _ = tokio::time::timeout(wait, futures::future::select(pin!(appended), pin!(left))).await;
    read_served(here, handle, &request, &ids).await
}

/// Returns about `bytes` of a served partition's batches from `offset` on, and the offset after them. Does not confirm the
/// leadership, so the newest records may be missing.
pub async fn load(
    here: &NodeContext,
    handle: &RegionHandle,
    id: PartitionId,
    offset: u64,
    bytes: usize,
) -> Result<(Bytes, u64), GridError> {
    let owned = Owned::read(here, &handle.replica)?;
    owned.check(id.slot)?;
    let (from, budget) = (Some(From::Offset(offset)), Budget { bytes, needs_one: true });
    let read = read_partition(here, &handle.replica, id, from, budget).await;
    owned.restricted_to(&id.slot.into()).confirm()?;
    read.map(|(result, next_offset)| (result.batches, next_offset))
}

fn resolve(routes: &Routes, read: &PartitionRead) -> Result<PartitionId, GridError> {
    requested_partition(routes.topics.with_id(TopicId(read.topic))?, read.partition)
}

/// Fails unless the region serves the first partition, so that the sender follows it. Others get `STALE_ROUTE`.
async fn read_served(
    here: &NodeContext,
    handle: &RegionHandle,
    request: &ReadPartitionsRequest,
    ids: &[Result<PartitionId, GridError>],
) -> Result<ReadPartitionsResponse, GridError> {
    let owned = Owned::read(here, &handle.replica)?;
    if let Some(Ok(first)) = ids.first() {
        owned.check(first.slot)?;
    }
    let served = |id: PartitionId| match owned.check(id.slot) {
        Ok(()) => Ok(id),
        Err(error) => Err(GridError::new(Reason::StaleRoute, error.message)),
    };
    let ids: Vec<_> = ids.iter().map(|id| id.clone().and_then(served)).collect();
    let response = read_now(here, &handle.replica, request, &ids).await;
    // The rows of a partition that has left are purged, and it would look empty.
    let slots = ids.iter().flatten().map(|id| SlotRange { first: id.slot, last: id.slot }).collect();
    owned.restricted_to(&slots).confirm()?;
    Ok(response)
}

async fn read_now(
    here: &NodeContext,
    replica: &AnyReplica,
    request: &ReadPartitionsRequest,
    ids: &[Result<PartitionId, GridError>],
) -> ReadPartitionsResponse {
    let _permit = here.storage.readers.loading.acquire().await;
    let (mut response, mut bytes) = (ReadPartitionsResponse::default(), 0);
    let has_limit = request.bytes_max > 0;
    let bytes_max = if has_limit { READ_BYTES_MAX.min(request.bytes_max as usize) } else { READ_BYTES_MAX };
    for (read, id) in request.reads.iter().zip(ids) {
        let left = bytes_max.saturating_sub(bytes).min(read.bytes_max as usize);
        let budget = Budget { bytes: left, needs_one: bytes == 0 && read.bytes_max > 0 && has_limit };
        let result = async { read_partition(here, replica, id.clone()?, read.from, budget).await };
        response.results.push(match result.await {
            Ok((result, next_offset)) => {
                bytes += result.batches.len();
                response.has_more |= (read.bytes_max > 0 || !has_limit) && next_offset < result.end_offset;
                result
            }
            Err(error) => {
                PartitionResult { error: Some(grid_error_to_wire(error, 0)), ..PartitionResult::default() }
            }
        });
    }
    response
}

/// Returns the result for one partition, and the offset after its batches.
async fn read_partition(
    here: &NodeContext,
    replica: &AnyReplica,
    id: PartitionId,
    from: Option<From>,
    budget: Budget,
) -> Result<(PartitionResult, u64), GridError> {
    for _ in 0..ATTEMPTS_MAX {
        match try_read(here, replica, id, from, budget).await {
            Ok(result) => return Ok(result),
            Err(LoadError::Failed(error)) => return Err(error),
            Err(LoadError::Trimmed) => {}
        }
    }
    Err(GridError::new(
        Reason::NotReady,
        "the partition's first records are being deleted or compacted; try again",
    ))
}

async fn try_read(
    here: &NodeContext,
    replica: &AnyReplica,
    id: PartitionId,
    from: Option<From>,
    budget: Budget,
) -> Result<(PartitionResult, u64), LoadError> {
    let head =
        partitions::head(replica.rows().as_ref(), id)?.ok_or_else(|| LoadError::Failed(topic_deleted()))?;
    let skipped = partitions::skipped(replica.rows().as_ref(), id)?;
    let (partition, Head { first_offset, end_offset, .. }) =
        (StoredPartition { replica, id, head, skipped: &skipped }, head);
    let or_end =
        |found: Option<(u64, i64)>| found.map_or((end_offset, None), |(offset, ms)| (offset, Some(ms)));
    let (offset, time_ms) = match from {
        None => (first_offset, None),
        Some(From::End(_)) => (end_offset, None),
        Some(From::Offset(offset)) => (offset, None),
        Some(From::TimeMs(time_ms)) => or_end(times::find(&here.world, &partition, time_ms).await?),
        Some(From::LatestTime(_)) => or_end(times::find_latest(&here.world, &partition).await?),
    };
    // The record with the latest time can be newer than the head.
    let end_offset = if time_ms.is_some() { end_offset.max(offset + 1) } else { end_offset };
    if !(first_offset..=head.next_offset().max(end_offset)).contains(&offset) {
        let text = format!(
            "partition {} has no offset {offset}; read from {first_offset} to {end_offset}",
            id.index
        );
        let error = GridError::new(Reason::OffsetOutOfRange, text);
        return Err(LoadError::Failed(
            error.with("first_offset", first_offset).with("end_offset", end_offset),
        ));
    }
    let offset = if offset < end_offset { skipped.resolve(offset) } else { offset };
    let (batches, next_offset) = partition.load_any(&here.world, offset, budget).await?;
    Ok((
        PartitionResult {
            batches,
            offset,
            time_ms,
            first_offset,
            // A reader that has read lost records is at the end, not beyond it.
            end_offset: end_offset.max(offset),
            stored_bytes: head.bytes,
            skipped: skipped
                .0
                .iter()
                .map(|range| OffsetRange { start: range.start, end: range.end })
                .collect(),
            error: None,
        },
        next_offset,
    ))
}

//! Removes the expired tombstones of a partition, except those that are still needed.
//!
//! A tombstone is needed until all subscriptions have delivered it, and as long as another partition has an earlier value
//! of its key. See docs/internals/adr/0061-untidy-records.md.

use crate::{
    queries::questions,
    region::NodeContext,
    store::{owned::Owned, unreadable},
    topics::subscriptions,
};
use afdg_catalog_client::Routes;
use afdg_proto::pb::internal::{FindHiddenValuesRequest, FindHiddenValuesResponse, Tombstone};
use afdg_region_client::RegionClient;
use afdg_region_leader::requested_partition;
use afdg_region_machine::{
    op::RemoveChosenTombstones,
    table::{
        compacted::{self, ExpiredTombstone, RECORDS_PER_OP},
        partitions,
    },
};
use afdg_replication::AnyReplica;
use afdg_router::{Router, ask_slot_leader, grid_error};
use afdg_runtime::blocking;
use afdg_types::{
    GridError, Reason, RegionId, Rows, RowsError, TopicId,
    topics::{PartitionId, Topic},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::{sync::oneshot, time::Instant};

/// Maximum number of keys times partitions in one search.
const LOOKUPS_MAX: usize = 16 * 1024;
/// Time for finding a region's leader and for its answer.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Removes tombstones that were compacted by `until_ms`. Returns `true` if some of them stay.
///
/// `propose` hands an operation to the leader, which answers `true` once it is applied.
pub async fn expire(
    here: &NodeContext,
    replica: &AnyReplica,
    (partition, until_ms): (PartitionId, u64),
    propose: impl Fn(RemoveChosenTombstones) -> oneshot::Receiver<bool>,
) -> Result<bool, GridError> {
    let mut from = 0;
    loop {
        let (routes, rows) = (here.router.routes(), replica.rows().clone());
        let Ok(topic) = routes.topics.with_id(partition.topic).cloned() else { return Ok(false) };
        let limit = RECORDS_PER_OP.min(LOOKUPS_MAX / topic.partitions as usize);
        let read = move || {
            let head = partitions::head(rows.as_ref(), partition)?.unwrap_or_default();
            let delivered = from..subscriptions::delivered_until(rows.as_ref(), &routes, partition)?;
            let expired =
                compacted::expired_tombstones(rows.as_ref(), (partition, &head), delivered, until_ms, limit)?;
            Ok::<_, RowsError>((
                expired,
                compacted::has_old_tombstone(rows.as_ref(), partition, &head, until_ms)?,
            ))
        };
        let read = blocking(&here.world.threads, read).await;
        let (expired, are_any_left) =
            read.map_err(|error| GridError::new(Reason::Internal, error.to_string()))?.map_err(unreadable)?;
        let Some(last) = expired.last() else { return Ok(are_any_left) };
        from = last.offset + 1;
        let offsets = without_hiding(&here.router, &topic, partition, &expired).await?;
        if !offsets.is_empty() && propose(RemoveChosenTombstones { partition, offsets }).await != Ok(true) {
            return Ok(true);
        }
    }
}

/// Returns the offsets of the tombstones that are known to hide no value in any other partition.
async fn without_hiding(
    router: &Router,
    topic: &Topic,
    own: PartitionId,
    expired: &[ExpiredTombstone],
) -> Result<Vec<u64>, GridError> {
    let mut others: Vec<_> = topic.all_partitions().filter(|other| *other != own).collect();
    let (mut hiding, mut searched_until_ms) = (BTreeSet::new(), u64::MAX);
    while let Some(first) = others.first().copied() {
        let ask = |node: RegionClient, timeout, region: RegionId| {
            let tombstones =
                expired.iter().map(|one| Tombstone { key: one.key.clone(), time_ms: one.time_ms });
            let request = FindHiddenValuesRequest {
                region: region.0,
                topic: topic.id.0,
                partitions: others.iter().map(|other| other.index).collect(),
                tombstones: tombstones.collect(),
            };
            async move { node.find_hidden_values(request, timeout).await }
        };
        let found = ask_slot_leader(router, first.slot, Instant::now() + SEARCH_TIMEOUT, ask).await;
        let found = found.map_err(grid_error)?.answer;
        others.retain(|other| *other != first && !found.partitions.contains(&other.index));
        hiding.extend(found.hiding);
        searched_until_ms = searched_until_ms.min(found.searched_until_ms);
    }
    let unneeded =
        (0..).zip(expired).filter(|(at, one)| !hiding.contains(at) && one.compacted_ms < searched_until_ms);
    Ok(unneeded.map(|(_, one)| one.offset).collect())
}

/// Answers the search of another partition's leader. Blocks.
pub fn find_hidden_values(
    owned: &Owned,
    routes: &Routes,
    request: &FindHiddenValuesRequest,
) -> Result<FindHiddenValuesResponse, GridError> {
    let topic = routes.topics.with_id(TopicId(request.topic))?;
    let wanted = request.partitions.iter().map(|index| requested_partition(topic, *index));
    let mut wanted = wanted.collect::<Result<Vec<_>, _>>()?;
    wanted.first().map_or(Ok(()), |first| owned.check(first.slot))?;
    wanted.retain(|partition| owned.slots().contains(partition.slot));
    questions::confirmed(owned, search(owned.rows(), &wanted, &request.tombstones).map_err(unreadable))
}

fn search(
    rows: &dyn Rows,
    wanted: &[PartitionId],
    tombstones: &[Tombstone],
) -> Result<FindHiddenValuesResponse, RowsError> {
    let (mut hiding, mut searched_until_ms) = (BTreeSet::new(), u64::MAX);
    for &partition in wanted {
        // Read before the keys, because a compaction may move records from segments to rows meanwhile.
        let head = partitions::head(rows, partition)?.unwrap_or_default();
        if head.uncompacted_from() < head.end_offset {
            let first = partitions::skipped(rows, partition)?.resolve(head.uncompacted_from());
            let segment = partitions::segment_at(rows, partition, first)?;
            searched_until_ms = searched_until_ms.min(segment.map_or(0, |(_, segment)| segment.created_ms));
        }
        for (at, tombstone) in (0..).zip(tombstones) {
            if !hiding.contains(&at)
                && compacted::time_of_value(rows, partition, &tombstone.key)?
                    .is_some_and(|time_ms| time_ms < tombstone.time_ms)
            {
                hiding.insert(at);
            }
        }
    }
    let partitions = wanted.iter().map(|partition| partition.index).collect();
    Ok(FindHiddenValuesResponse { partitions, hiding: hiding.into_iter().collect(), searched_until_ms })
}

//! Compacts the oldest segments of a partition, beside the region's owner. See docs/internals/adr/0043-compaction.md.

use super::{
    stored::{Budget, LoadError, StoredPartition},
    survivors::{Copied, NewestRecords, Survivors},
};
use crate::region::NodeContext;
use afdg_records::BatchError;
use afdg_region_leader::Compaction;
use afdg_region_machine::{
    op::CompactRecords,
    table::{
        compacted,
        partitions::{self, Head},
    },
};
use afdg_replication::AnyReplica;
use afdg_runtime::{World, blocking};
use afdg_types::{GridError, Reason, topics::Topic};
use tokio::sync::oneshot;

/// The first pass reads all batches. The second one skips most, unless most records survive.
const FIRST_PASS: Budget = Budget { bytes: 1024 * 1024, needs_one: true };
const SECOND_PASS: Budget = Budget { bytes: 256 * 1024, needs_one: true };

/// Carries out a compaction. `propose` hands an operation to the leader, which answers `true` once it is applied.
///
/// Ends early without an error if the leader refuses an operation, or if the segments are deleted meanwhile.
pub async fn compact(
    here: &NodeContext,
    replica: &AnyReplica,
    compaction: Compaction,
    propose: impl Fn(CompactRecords) -> oneshot::Receiver<bool>,
) -> Result<(), GridError> {
    let _permit = here.storage.compactions.acquire().await;
    let limits = here.router.routes().topics.with_id(compaction.partition.topic).map(Topic::effective_limits);
    let bytes_max =
        limits.ok().and_then(|limits| limits.retain_bytes.into_iter().chain(limits.bytes_max).min());
    match try_compact(&here.world, replica, compaction, bytes_max, propose).await {
        Ok(()) | Err(LoadError::Trimmed) => Ok(()),
        Err(LoadError::Failed(error)) => Err(error),
    }
}

/// Fails if the partition would grow beyond `bytes_max`. It would refuse records, or retention would delete live keys.
async fn try_compact(
    world: &World,
    replica: &AnyReplica,
    Compaction { partition: id, until, must_free_space }: Compaction,
    bytes_max: Option<u64>,
    propose: impl Fn(CompactRecords) -> oneshot::Receiver<bool>,
) -> Result<(), LoadError> {
    let head = partitions::head(replica.rows().as_ref(), id)?.ok_or(LoadError::Trimmed)?;
    let skipped = partitions::skipped(replica.rows().as_ref(), id)?;
    let head = Head { end_offset: until.min(head.end_offset), ..head };
    let partition = StoredPartition { replica, id, head, skipped: &skipped };
    let newest = find_newest(world, &partition).await?;
    let (mut from, end, rows) = (head.uncompacted_from(), newest.end(), replica.rows().clone());
    let check = move || {
        // If a row can't be read, applying the operation stops the node.
        let replaces = |key: &[u8]| compacted::has_key(rows.as_ref(), id, key).unwrap_or(false);
        if must_free_space && !newest.frees_space(replaces) {
            let text = "disks are nearly full, and too many records would survive";
            return Err(GridError::new(Reason::DiskFull, text));
        }
        if bytes_max.is_some_and(|max| newest.growth_bytes(replaces) > max.saturating_sub(head.bytes)) {
            let text = "without compression, the surviving records would exceed the topic's limit in bytes";
            return Err(GridError::new(Reason::TopicFull, text));
        }
        Ok(newest.into_survivors())
    };
    let mut survivors =
        blocking(&world.threads, check).await.map_err(LoadError::internal)?.map_err(LoadError::Failed)?;
    while from < end {
        let segment = partitions::segment_at(replica.rows().as_ref(), id, skipped.resolve(from))?;
        let (_, segment) = segment.ok_or(LoadError::Trimmed)?;
        let to;
        (survivors, to) = copy(world, &partition, survivors, end.min(segment.end_offset)).await?;
        let op = CompactRecords {
            partition: id,
            offsets: from..to,
            records: survivors.take(),
            now_ms: world.clock.now_ms(),
        };
        if propose(op).await != Ok(true) {
            break;
        }
        from = to;
    }
    Ok(())
}

async fn find_newest(world: &World, partition: &StoredPartition<'_>) -> Result<NewestRecords, LoadError> {
    let mut newest = NewestRecords::new(partition.head.uncompacted_from());
    while newest.end() < partition.head.end_offset && !newest.is_full() {
        let (batches, _) = partition.load(newest.end(), FIRST_PASS).await?;
        (newest, ()) = decode(world, newest, move |newest| newest.add(batches)).await?;
    }
    Ok(newest)
}

/// Copies the survivors of one operation, and returns the offset up to which it compacts, at most `end`.
async fn copy(
    world: &World,
    partition: &StoredPartition<'_>,
    mut survivors: Survivors,
    end: u64,
) -> Result<(Survivors, u64), LoadError> {
    loop {
        let copied;
        (survivors, copied) = decode(world, survivors, move |survivors| survivors.copy(end)).await?;
        match copied {
            Copied::Until(offset) => return Ok((survivors, offset)),
            Copied::Needs(offset) => survivors.set_batches(partition.load(offset, SECOND_PASS).await?.0),
        }
    }
}

/// Runs a step of a pass on a thread that may block, and returns the pass with the step's result.
async fn decode<P: Send + 'static, T: Send + 'static>(
    world: &World,
    mut pass: P,
    step: impl FnOnce(&mut P) -> Result<T, BatchError> + Send + 'static,
) -> Result<(P, T), LoadError> {
    let stepped = blocking(&world.threads, move || step(&mut pass).map(|result| (pass, result))).await;
    stepped.map_err(LoadError::internal)?.map_err(LoadError::internal)
}

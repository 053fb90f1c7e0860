//! Finds batches that a recovery of their region has lost while their response was waiting for other batches.
//!
//! The producer would otherwise get their acknowledgement after the recovery.

use super::{errors::Refusal, produce::Appended};
use afdg_kafka_wire::ErrorCode;
use afdg_router::{PartitionRead, ReadLimits, Router, Start};
use afdg_types::{SkippedOffsets, topics::PartitionId};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Returns the refusal of a lost batch, after which the producer sends it again.
pub(super) fn refusal() -> Refusal {
    Refusal::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, "a recovery of the partition's region has lost the batch")
}

/// Returns `true` if the partition says that it has lost the batch at `offset`.
pub(super) async fn is_lost(router: &Router, partition: PartitionId, offset: u64, deadline: Instant) -> bool {
    skipped(router, vec![partition], deadline).await.iter().any(|skipped| skipped.resolve(offset) != offset)
}

/// Replaces the offsets of lost batches by [`refusal`].
pub(super) async fn refuse(
    router: &Router,
    results: &mut BTreeMap<PartitionId, Vec<Appended>>,
    deadline: Instant,
) {
    let stored = results.iter().filter(|(_, results)| results.iter().any(Result::is_ok));
    let partitions: Vec<PartitionId> = stored.map(|(partition, _)| *partition).collect();
    let skipped = skipped(router, partitions.clone(), deadline).await;
    for (partition, skipped) in partitions.into_iter().zip(skipped) {
        for result in results.get_mut(&partition).into_iter().flatten() {
            if result.as_ref().is_ok_and(|stored| skipped.resolve(stored.offset) != stored.offset) {
                *result = Err(refusal());
            }
        }
    }
}

/// Returns the skipped offsets of each partition. A region that does not respond is not recovered yet, and has none.
async fn skipped(router: &Router, partitions: Vec<PartitionId>, deadline: Instant) -> Vec<SkippedOffsets> {
    let reads: Vec<PartitionRead> = partitions
        .into_iter()
        .map(|partition| PartitionRead { partition, start: Start::End, bytes_max: 0 })
        .collect();
    let results = router.read_partitions(reads, ReadLimits::default(), deadline).await;
    results.into_iter().map(|result| result.map(|data| data.skipped).unwrap_or_default()).collect()
}

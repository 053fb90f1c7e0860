//! The sizes of the region's partitions, and the operations that delete their records.

use crate::{
    Backlog, Cluster,
    cleanups::cleanups_max,
    review::{Review, Reviewed},
};
use afdg_region_machine::op::TrimPartition;
use afdg_types::{
    AgentRef, GridError, Reason,
    limits::LimitScale,
    topics::{PartitionId, Topic, TopicLimits, topic_full},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

/// Partitions that one [`Review`] covers, per unit of the region. There is a review every second.
const PARTITIONS_PER_REVIEW: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Partitions {
    /// The size at the last review, plus the size of the values that were published since.
    sizes: BTreeMap<PartitionId, u64>,
    /// See [`Reviewed::is_crowded`].
    crowded: BTreeSet<PartitionId>,
    /// The next review begins after this partition.
    reviewed: Option<PartitionId>,
    /// Unfinished operations. Few are proposed at a time, so that turns are not delayed.
    trims: BTreeMap<PartitionId, TrimPartition>,
    /// The partition of the last proposed operation.
    trimmed: Option<PartitionId>,
    /// Partitions with an operation in flight.
    trimming: BTreeSet<PartitionId>,
    scale: LimitScale,
    /// Agents whose events were on their way to a partition when the leadership began.
    senders: BTreeMap<PartitionId, BTreeSet<AgentRef>>,
}

impl Partitions {
    pub fn new(backlog: &Backlog) -> Self {
        let sizes = backlog.partitions.iter().map(|(partition, head)| (*partition, head.bytes)).collect();
        let mut this = Self { sizes, ..Self::default() };
        let accepted =
            backlog.inbox.iter().filter_map(|one| Some((one.send.sender.as_ref()?, &one.receiver)));
        for (sender, to) in backlog.outbox.iter().map(|send| (&send.sender, &send.to)).chain(accepted) {
            if let Some(partition) = PartitionId::of_agent(to) {
                this.senders.entry(partition).or_default().insert(sender.clone());
            }
        }
        this
    }

    pub fn set_scale(&mut self, scale: LimitScale) {
        self.scale = scale;
    }

    /// Returns `true` if the agent's events have to follow earlier ones through the outbox. This happens within a region
    /// if a restore or a shift has brought the agent and the partition together.
    pub fn has_sent(&self, agent: &AgentRef, partition: PartitionId) -> bool {
        self.senders.get(&partition).is_some_and(|senders| senders.contains(agent))
    }

    pub fn check_room(&self, partition: PartitionId, limits: TopicLimits) -> Result<(), GridError> {
        let reached =
            limits.bytes_max.filter(|max| self.sizes.get(&partition).is_some_and(|size| size >= max));
        reached.map_or(Ok(()), |bytes_max| Err(topic_full(partition, bytes_max)))
    }

    /// Returns the estimated size of a partition.
    pub fn bytes(&self, partition: PartitionId) -> u64 {
        self.sizes.get(&partition).copied().unwrap_or(0)
    }

    /// Returns `true` if the partition is compacted as early as its topic allows.
    pub fn is_crowded(&self, partition: PartitionId) -> bool {
        self.crowded.contains(&partition)
    }

    pub fn add_bytes(&mut self, partition: PartitionId, bytes: usize) {
        *self.sizes.entry(partition).or_default() += bytes as u64;
    }

    /// Returns the next review, if the region has partitions.
    pub fn next_review(&self, cluster: &Cluster, now_ms: u64, is_disk_full: bool) -> Option<Review> {
        let (after, partitions_max) = (self.reviewed, self.scale.of(PARTITIONS_PER_REVIEW));
        (!self.sizes.is_empty()).then(|| Review {
            after,
            partitions_max,
            topics: Arc::clone(&cluster.topics),
            revision: cluster.definitions.revision,
            now_ms,
            is_disk_full,
        })
    }

    pub fn end_review(&mut self, results: Vec<Reviewed>) {
        self.reviewed = results.get(self.scale.of(PARTITIONS_PER_REVIEW) - 1).map(|last| last.partition);
        for Reviewed { partition, bytes, trim, is_crowded, .. } in results {
            self.sizes.insert(partition, bytes);
            if is_crowded {
                self.crowded.insert(partition);
            } else {
                self.crowded.remove(&partition);
            }
            self.trims.extend(trim.map(|trim| (partition, trim)));
        }
    }

    /// Returns the operation to propose now. Partitions take turns.
    pub fn start_trim(&mut self) -> Option<TrimPartition> {
        if self.trimming.len() >= cleanups_max(self.scale) {
            return None;
        }
        let later =
            self.trims.range((self.trimmed.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let mut waiting = later.chain(&self.trims).map(|(partition, _)| *partition);
        let partition = waiting.find(|partition| !self.trimming.contains(partition))?;
        self.trimmed = Some(partition);
        self.trimming.insert(partition);
        self.trims.remove(&partition)
    }

    pub fn end_trim(&mut self, trim: TrimPartition, has_more: bool) {
        self.trimming.remove(&trim.partition);
        if has_more {
            self.trims.entry(trim.partition).or_insert(trim);
        } else if let TrimPartition { partition, keep_from: None } = trim {
            self.sizes.remove(&partition);
        }
    }
}

/// Returns the partition that a request names. Its sender has checked the index, so an unknown partition is a new one.
pub fn requested_partition(topic: &Topic, index: u32) -> Result<PartitionId, GridError> {
    topic.partition(index).map_err(|_| {
        GridError::new(Reason::NotReady, "the new partition is not known here yet; try again shortly")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{Slot, TopicId};

    #[test]
    fn a_large_region_reviews_and_trims_more_partitions_at_a_time() {
        let reviewed = |index| {
            let partition = PartitionId { slot: Slot(0), topic: TopicId(1), index };
            let trim = Some(TrimPartition { partition, keep_from: Some(1) });
            Reviewed { trim, ..Reviewed::new(partition, 1) }
        };
        let mut partitions = Partitions::default();
        partitions.set_scale(LimitScale::new(512, 64));
        partitions.end_review((0..512).map(reviewed).collect());
        let review = partitions.next_review(&Cluster::default(), 0, false).unwrap();
        assert_eq!((review.after.map(|after| after.index), review.partitions_max), (Some(511), 512));
        let started: Vec<_> = std::iter::from_fn(|| partitions.start_trim()).collect();
        assert_eq!(started.iter().map(|trim| trim.partition.index).collect::<Vec<_>>(), [0, 1]);
        partitions.end_trim(started[0], true);
        assert_eq!(partitions.start_trim().unwrap().partition.index, 2, "partitions take turns");
        assert!(partitions.start_trim().is_none());
    }
}

//! The partitions that wait for compaction, or are being compacted. See docs/internals/adr/0043-compaction.md.

use crate::{cleanups::cleanups_max, now::Now};
use afdg_types::{Backoff, limits::LimitScale, topics::PartitionId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// First and longest pause after a failed compaction, which may have read many segments in vain.
const SEGMENTS_PAUSES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(320)];
/// The same after an expiry that has kept tombstones. Some stay for ever, and each try looks for them in all partitions.
const TOMBSTONES_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3_600)];

/// A request to compact a partition's oldest segments. It may end before `until`, to bound its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    pub partition: PartitionId,
    /// The end offset of a segment, as of the last review. For tombstones, the latest time of their compaction.
    pub until: u64,
    /// Disks are nearly full, so the compaction has to fail unless it reduces the partition's size.
    pub must_free_space: bool,
}

#[derive(Debug)]
struct Retry {
    /// Number of failures in a row.
    failures: u32,
    /// Monotonic time before which the partition is not tried again.
    due: Duration,
}

#[derive(Debug)]
pub(crate) struct Compactions {
    pauses: [Duration; 2],
    /// The offset up to which each waiting partition is due.
    due: BTreeMap<PartitionId, u64>,
    /// The partitions in the order in which they became due. Some may no longer be.
    queue: VecDeque<PartitionId>,
    running: BTreeMap<PartitionId, Compaction>,
    /// The partitions whose last compaction has failed.
    retries: BTreeMap<PartitionId, Retry>,
}

impl Compactions {
    pub fn of_segments() -> Self {
        Self::new(SEGMENTS_PAUSES)
    }

    /// Returns a queue for the last step of compaction, the expiry of tombstones.
    pub fn of_tombstones() -> Self {
        Self::new(TOMBSTONES_PAUSES)
    }

    fn new(pauses: [Duration; 2]) -> Self {
        let (due, queue, running, retries) = Default::default();
        Self { pauses, due, queue, running, retries }
    }

    /// Records the result of a review.
    pub fn set_due(&mut self, now: Now, partition: PartitionId, until: Option<u64>) {
        let backs_off = self.retries.get(&partition).is_some_and(|retry| retry.due > now.elapsed());
        let is_free = !self.running.contains_key(&partition) && !backs_off;
        match until.filter(|_| is_free) {
            Some(until) => {
                self.queue.extend(self.due.insert(partition, until).is_none().then_some(partition))
            }
            None => drop(self.due.remove(&partition)),
        }
    }

    /// Returns the compaction to start now.
    pub fn start(&mut self, scale: LimitScale, is_disk_full: bool) -> Option<Compaction> {
        while self.running.len() < cleanups_max(scale) {
            let partition = self.queue.pop_front()?;
            if let Some(until) = self.due.remove(&partition) {
                let compaction = Compaction { partition, until, must_free_space: is_disk_full };
                self.running.insert(partition, compaction);
                return Some(compaction);
            }
        }
        None
    }

    /// Returns `true` if the partition's compaction runs, and has checked that it frees space if it has to.
    pub fn may_continue(&self, partition: PartitionId, is_disk_full: bool) -> bool {
        self.running.get(&partition).is_some_and(|running| running.must_free_space || !is_disk_full)
    }

    pub fn end(&mut self, now: Now, partition: PartitionId, has_failed: bool) {
        self.running.remove(&partition);
        let last = self.retries.remove(&partition);
        if has_failed {
            // Deleted partitions get no further compaction that would remove them.
            let [first, longest] = self.pauses;
            self.retries.retain(|_, retry| retry.due + longest > now.elapsed());
            let failures = last.map_or(1, |last| last.failures + 1);
            let due = now.elapsed() + Backoff::new(first, longest).pause(failures);
            self.retries.insert(partition, Retry { failures, due });
        }
    }
}

//! The partitions that wait for compaction, or are being compacted. See docs/internals/adr/0043-compaction.md.

use crate::{cleanups::cleanups_max, now::Now};
use afdg_types::{limits::LimitScale, topics::PartitionId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Pause after a failed compaction, which may have read many segments in vain. It doubles with every further failure.
const BACKOFF_MIN: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(320);

/// A request to compact a partition's oldest segments. It may end before `until`, to bound its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    pub partition: PartitionId,
    /// The end offset of a segment, as of the last review.
    pub until: u64,
    /// Disks are nearly full, so the compaction has to fail unless it reduces the partition's size.
    pub must_free_space: bool,
}

#[derive(Debug)]
struct Backoff {
    pause: Duration,
    /// Monotonic time before which the partition is not tried again.
    end: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Compactions {
    /// The offset up to which each waiting partition is due.
    due: BTreeMap<PartitionId, u64>,
    /// The partitions in the order in which they became due. Some may no longer be.
    queue: VecDeque<PartitionId>,
    running: BTreeMap<PartitionId, Compaction>,
    /// The partitions whose last compaction has failed.
    backoffs: BTreeMap<PartitionId, Backoff>,
}

impl Compactions {
    /// Records the result of a review.
    pub fn set_due(&mut self, now: Now, partition: PartitionId, until: Option<u64>) {
        let backs_off = self.backoffs.get(&partition).is_some_and(|backoff| backoff.end > now.elapsed());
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
        let last = self.backoffs.remove(&partition);
        if has_failed {
            // Deleted partitions get no further compaction that would remove them.
            self.backoffs.retain(|_, backoff| backoff.end + BACKOFF_MAX > now.elapsed());
            let pause = last.map_or(BACKOFF_MIN, |last| (2 * last.pause).min(BACKOFF_MAX));
            self.backoffs.insert(partition, Backoff { pause, end: now.elapsed() + pause });
        }
    }
}

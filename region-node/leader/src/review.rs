//! Compares partitions with their topics' limits and options, and selects the records to delete or to compact.

use afdg_region_machine::{
    op::TrimPartition,
    table::{
        compacted, definitions,
        partitions::{self, Head},
    },
};
use afdg_types::{
    Reason, Rows, RowsError,
    topic_options::UNCOMPACTED_BYTES,
    topics::{PartitionId, Topic, TopicLimits, Topics},
};
use std::sync::Arc;

/// Segments, or spans of compacted records, that one review selects in each partition.
const SEGMENTS_PER_REVIEW: usize = 1_024;
/// A compaction gets no further segment beyond this size. A larger compaction copies fewer records that are soon
/// replaced, but delays other partitions.
const COMPACTION_BYTES_TARGET: u64 = 512 * 1024 * 1024;

/// A request to review some partitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Review {
    pub(crate) after: Option<PartitionId>,
    pub(crate) partitions_max: usize,
    pub(crate) topics: Arc<Topics>,
    /// Revision of the definitions in the routes that contain `topics`.
    pub(crate) revision: u64,
    /// The time by which records expire, milliseconds since the Unix epoch.
    pub(crate) now_ms: u64,
    pub(crate) is_disk_full: bool,
}

/// The result of a [`Review`] for one partition.
#[derive(Debug)]
pub struct Reviewed {
    pub(crate) partition: PartitionId,
    pub(crate) bytes: u64,
    /// Is repeated until no record to delete is left.
    pub(crate) trim: Option<TrimPartition>,
    /// The partition is compacted as early as its topic allows.
    pub(crate) is_crowded: bool,
    pub(crate) compact_until: Option<u64>,
    /// Some tombstones were compacted by this time, and so have expired.
    pub(crate) expire_until_ms: Option<u64>,
}

impl Reviewed {
    /// Returns the result for a partition that needs nothing.
    pub(crate) fn new(partition: PartitionId, bytes: u64) -> Self {
        Self { partition, bytes, trim: None, is_crowded: false, compact_until: None, expire_until_ms: None }
    }
}

impl Review {
    pub(crate) fn read(&self, rows: &dyn Rows) -> Result<Vec<Reviewed>, RowsError> {
        let heads = partitions::heads(rows, self.after, self.partitions_max)?;
        heads.into_iter().map(|(partition, head)| self.review(rows, partition, head)).collect()
    }

    fn review(&self, rows: &dyn Rows, partition: PartitionId, head: Head) -> Result<Reviewed, RowsError> {
        let (mut reviewed, trim) =
            (Reviewed::new(partition, head.bytes), |keep_from| TrimPartition { partition, keep_from });
        let topic = match self.topics.with_id(partition.topic) {
            Ok(topic) => topic,
            Err(error) => {
                // Routes from before a restore lack the restored topics, which must not count as deleted.
                let is_deleted =
                    error.reason == Reason::UnknownTopic && definitions::revision(rows)? <= self.revision;
                return Ok(Reviewed { trim: is_deleted.then(|| trim(None)), ..reviewed });
            }
        };
        // The size of deleted records must not make retention delete others.
        if has_deleted_records(rows, partition, head)? {
            reviewed.trim = Some(trim(Some(head.first_offset)));
        } else {
            let offset = self.first_retained(rows, partition, head, topic.effective_limits())?;
            reviewed.trim = (offset > head.first_offset).then(|| trim(Some(offset)));
        }
        if !topic.options.cleanup.compacts() {
            return Ok(reviewed);
        }
        if let Some(until_ms) = self.now_ms.checked_sub(topic.options.tombstone_retain_ms)
            && reviewed.trim.is_none()
            && head.compacted_bytes() > 0
            && compacted::has_old_tombstone(rows, partition, &head, until_ms)?
        {
            reviewed.expire_until_ms = Some(until_ms);
        }
        reviewed.is_crowded = head.segment_bytes() > self.uncompacted_bytes_max(topic, head);
        reviewed.compact_until = self.compact_until(rows, partition, head, topic)?;
        Ok(reviewed)
    }

    /// Returns the offset of the first record that the limits retain.
    fn first_retained(
        &self,
        rows: &dyn Rows,
        partition: PartitionId,
        head: Head,
        limits: TopicLimits,
    ) -> Result<u64, RowsError> {
        let (mut offset, mut bytes) = (head.first_offset, head.bytes);
        for _ in 0..SEGMENTS_PER_REVIEW {
            let span = if offset < head.uncompacted_from() {
                compacted::spans(rows, partition, offset, 1)?.pop()
            } else {
                None
            };
            let (end_offset, size, changed_ms) = match span {
                Some((end_offset, span)) => (end_offset, span.bytes, span.changed_ms),
                None => {
                    // Only the first segment can begin before `offset`.
                    let from = if offset <= head.uncompacted_from() { head.first_segment() } else { offset };
                    let found = partitions::next_segment(rows, partition, from)?;
                    let Some((_, segment)) = found.filter(|(_, segment)| segment.end_offset > offset) else {
                        break;
                    };
                    (segment.end_offset, segment.bytes, segment.changed_ms)
                }
            };
            bytes = bytes.saturating_sub(size);
            let age_ms = self.now_ms.saturating_sub(changed_ms);
            if limits.retain_ms.is_none_or(|ms| age_ms < ms)
                && limits.retain_bytes.is_none_or(|min| bytes < min)
            {
                break;
            }
            offset = end_offset;
        }
        Ok(offset)
    }

    /// Returns the size of the newest segments that are compacted only by their age.
    fn uncompacted_bytes_max(&self, topic: &Topic, head: Head) -> u64 {
        let TopicLimits { retain_bytes, bytes_max, .. } = topic.effective_limits();
        // Replaced records must not fill the partition, or make retention delete the newest records of other keys.
        let limit = retain_bytes.into_iter().chain(bytes_max).min();
        if self.is_disk_full || limit.is_some_and(|limit| head.bytes >= limit / 2) {
            return 0;
        }
        UNCOMPACTED_BYTES / u64::from(topic.partitions.max(1))
    }

    /// Returns the end of the segments that are due for compaction, if there are any.
    fn compact_until(
        &self,
        rows: &dyn Rows,
        partition: PartitionId,
        head: Head,
        topic: &Topic,
    ) -> Result<Option<u64>, RowsError> {
        let (mut offset, mut selected) = (head.first_segment(), 0);
        let excess = head.segment_bytes().saturating_sub(self.uncompacted_bytes_max(topic, head));
        for _ in 0..SEGMENTS_PER_REVIEW {
            let Some((_, segment)) = partitions::next_segment(rows, partition, offset)? else { break };
            let age_ms = self.now_ms.saturating_sub(segment.changed_ms);
            let is_due = age_ms >= topic.options.compact_after_ms
                && (age_ms >= topic.options.compact_within_ms || selected < excess);
            if !is_due || selected >= COMPACTION_BYTES_TARGET {
                break;
            }
            (offset, selected) = (segment.end_offset, selected + segment.bytes);
        }
        Ok((offset > head.uncompacted_from()).then_some(offset))
    }
}

/// Returns `true` if the rows have a partition of a deleted topic, or deleted records, which a later review removes.
pub fn awaits_trim(rows: &dyn Rows, topics: &Topics) -> Result<bool, RowsError> {
    for (partition, head) in partitions::heads(rows, None, usize::MAX)? {
        if topics.with_id(partition.topic).is_err() || has_deleted_records(rows, partition, head)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns `true` if the partition stores a compacted record or a whole segment that no reader can get.
fn has_deleted_records(rows: &dyn Rows, partition: PartitionId, head: Head) -> Result<bool, RowsError> {
    if head.front.is_none() {
        return Ok(false);
    }
    let span = compacted::spans(rows, partition, 0, 1)?.pop();
    let segment = partitions::next_segment(rows, partition, head.first_segment())?;
    Ok(span.is_some_and(|(_, span)| span.start < head.first_offset)
        || segment.is_some_and(|(_, segment)| segment.end_offset <= head.uncompacted_from()))
}

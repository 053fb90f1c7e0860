//! Moves the surviving records of a part of a segment into rows. See docs/internals/adr/0043-compaction.md.

use super::OpOutcome;
use crate::table::{
    compacted::{self, CompactedRecord},
    partitions,
};
use afdg_types::{RowsError, RowsMut, topics::PartitionId};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Can be repeated, and can overlap an earlier operation or a deletion. Has no effect if it would leave a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactRecords {
    pub partition: PartitionId,
    /// Lie within one segment, except for skipped offsets at their start.
    pub offsets: Range<u64>,
    /// With their offsets, in order. Each other record within `offsets` has a newer one with its key.
    pub records: Vec<(u64, CompactedRecord)>,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl CompactRecords {
    /// Returns the size of the records.
    pub fn bytes(&self) -> usize {
        self.records.iter().map(|(_, record)| record.bytes()).sum()
    }

    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let (partition, end, done) = (self.partition, self.offsets.end, OpOutcome::Done { more: false });
        let mut head = partitions::head(rows, partition)?.unwrap_or_default();
        let new = head.uncompacted_from()..end;
        if !self.offsets.contains(&new.start) || !self.is_complete(head.end_offset) {
            return Ok(done);
        }
        let Some((base_offset, segment)) = partitions::segment_at(rows, partition, end - 1)? else {
            return Ok(done);
        };
        let records = self.records.iter().filter(|(offset, _)| new.contains(offset));
        compacted::add(rows, (partition, &mut head), (records, end), segment.changed_ms, self.now_ms)?;
        head.front_mut().compacted_end = end;
        // The segment stays if it has grown since it was read. If deleted segments precede it, they are trimmed together.
        let first = partitions::next_segment(rows, partition, head.first_segment())?;
        if segment.end_offset == end && first.is_some_and(|(first, _)| first == base_offset) {
            partitions::delete_first(rows, partition, &mut head, (base_offset, segment))?;
        }
        partitions::put_head(rows, partition, head)?;
        Ok(done)
    }

    /// Returns `true` if the records are in order, and include the partition's last one if `offsets` do.
    fn is_complete(&self, end_offset: u64) -> bool {
        self.records.is_sorted_by(|(first, _), (second, _)| first < second)
            && (self.offsets.end < end_offset
                || self.records.last().is_some_and(|(last, _)| Some(*last) == end_offset.checked_sub(1)))
    }
}

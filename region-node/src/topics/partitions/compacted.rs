//! Builds batches from the compacted records of a partition: one for each run of consecutive offsets.

use super::stored::Budget;
use afdg_records::{BatchBuilder, HEADER_BYTES};
use afdg_region_machine::table::compacted::{self, CompactedRecord};
use afdg_types::{Rows, RowsError, topics::PartitionId};
use bytes::Bytes;
use std::ops::Range;

/// A batch takes no record that would make it larger than this, except its first one.
const RUN_BYTES: usize = 64 * 1024;

#[derive(Default)]
struct Runs {
    finished: Vec<u8>,
    open: BatchBuilder,
    /// The offsets of the open batch, and its time if that is the time of the append.
    offsets: Range<u64>,
    append_time_ms: Option<i64>,
}

/// Returns the first records within `offsets` that fit, and the offset of the next record or the end of `offsets`. Blocks.
pub(super) fn load(
    rows: &dyn Rows,
    partition: PartitionId,
    mut offsets: Range<u64>,
    budget: Budget,
) -> Result<(Bytes, u64), RowsError> {
    let mut runs = Runs::default();
    while !offsets.is_empty() {
        let page =
            compacted::page(rows, partition, offsets.clone(), budget.bytes.saturating_sub(runs.bytes()))?;
        for (offset, record) in page.records {
            let is_needed = budget.needs_one && runs.bytes() == 0;
            if !is_needed && runs.bytes() + HEADER_BYTES + record.bytes() > budget.bytes {
                return Ok((runs.finish(), offset));
            }
            runs.push(offset, record);
        }
        offsets.start = page.end;
    }
    Ok((runs.finish(), offsets.end))
}

impl Runs {
    fn bytes(&self) -> usize {
        self.finished.len() + self.open.bytes()
    }

    fn push(&mut self, offset: u64, record: CompactedRecord) {
        let append_time_ms = record.is_append_time.then_some(record.time_ms);
        if (offset, append_time_ms) != (self.offsets.end, self.append_time_ms)
            || self.open.bytes() + record.bytes() > RUN_BYTES
        {
            self.end_batch();
            (self.offsets.start, self.append_time_ms) = (offset, append_time_ms);
        }
        self.open.push(&record.into_record(offset));
        self.offsets.end = offset + 1;
    }

    fn end_batch(&mut self) {
        let Some(mut batch) = std::mem::take(&mut self.open).finish(None) else { return };
        if let Some(time_ms) = self.append_time_ms {
            batch = batch.with_append_time(time_ms);
        }
        for part in batch.placed_at(self.offsets.start) {
            self.finished.extend_from_slice(&part);
        }
    }

    fn finish(mut self) -> Bytes {
        self.end_batch();
        self.finished.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_records::Batches;

    #[test]
    fn a_batch_ends_at_a_gap_and_where_the_time_of_the_append_changes() {
        let mut runs = Runs::default();
        for (offset, time_ms, is_append_time) in
            [(0, 5, false), (1, 4, false), (3, 6, false), (4, 6, true), (5, 6, true), (6, 7, true)]
        {
            runs.push(offset, CompactedRecord { time_ms, is_append_time, ..CompactedRecord::default() });
        }
        let batches = Batches(runs.finish()).map(Result::unwrap).map(|batch| {
            batch.verify_checksum().unwrap();
            (batch.base_offset()..batch.end_offset(), batch.append_time_ms())
        });
        assert_eq!(
            batches.collect::<Vec<_>>(),
            [(0..2, None), (3..4, None), (4..6, Some(6)), (6..7, Some(7))]
        );
    }
}

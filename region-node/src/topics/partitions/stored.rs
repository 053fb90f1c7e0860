//! Loads the batches of one partition from its segments and its compacted records.

use super::compacted;
use afdg_records::{Batch, BatchError, Batches, HEADER_BYTES};
use afdg_region_machine::table::partitions::{self, Head, INDEX_INTERVAL_BYTES, Location};
use afdg_replication::{AnyReplica, SegmentError};
use afdg_runtime::{World, blocking};
use afdg_types::{GridError, Reason, Rows, RowsError, SkippedOffsets, topics::PartitionId};
use bytes::Bytes;
use std::ops::Range;

/// A partition as of one moment. Later records are ignored.
pub(super) struct StoredPartition<'a> {
    pub replica: &'a AnyReplica,
    pub id: PartitionId,
    pub head: Head,
    pub skipped: &'a SkippedOffsets,
}

pub(super) enum LoadError {
    /// The records were deleted or compacted since the head was read.
    Trimmed,
    Failed(GridError),
}

impl From<RowsError> for LoadError {
    fn from(error: RowsError) -> Self {
        Self::internal(error)
    }
}

impl LoadError {
    pub fn internal(error: impl ToString) -> Self {
        Self::Failed(GridError::new(Reason::Internal, error.to_string()))
    }

    fn unavailable(why: &str) -> Self {
        Self::Failed(GridError::new(
            Reason::NotReady,
            format!("the records can't be read at the moment: {why}"),
        ))
    }
}

/// The size up to which batches are loaded.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub bytes: usize,
    /// The first batch is loaded even if it is larger, so that its reader makes progress.
    pub needs_one: bool,
}

impl StoredPartition<'_> {
    /// Returns the batches from the first record at or after `offset`, and the offset from which a reader continues.
    pub async fn load_any(
        &self,
        world: &World,
        offset: u64,
        budget: Budget,
    ) -> Result<(Bytes, u64), LoadError> {
        let (id, end) = (self.id, self.head.uncompacted_from());
        if offset >= end {
            return self.load(offset, budget).await;
        }
        if !budget.needs_one && budget.bytes <= HEADER_BYTES {
            return Ok((Bytes::new(), offset));
        }
        let (batches, next) =
            self.read_rows(world, move |rows| compacted::load(rows, id, offset..end, budget)).await?;
        // Deleted records must not look like compacted ones. The last record is only missing if a newer one has replaced it.
        if self.current_head()?.first_offset > offset || (batches.is_empty() && next == self.head.end_offset)
        {
            return Err(LoadError::Trimmed);
        }
        if next < end {
            return Ok((batches, next));
        }
        if batches.is_empty() {
            return self.load(end, budget).await;
        }
        let left = Budget { bytes: budget.bytes.saturating_sub(batches.len()), needs_one: false };
        // A batch that is partly compacted would repeat offsets, so it begins the next response. So does an error.
        let follows = |more: &Bytes| {
            Batches(more.clone()).flatten().next().is_some_and(|first| first.base_offset() >= end)
        };
        Ok(match self.load(end, left).await {
            Ok((more, next)) if follows(&more) => ([batches, more].concat().into(), next),
            _ => (batches, end),
        })
    }

    /// Returns the batches of the segments from the one that contains `offset`, and the offset after them.
    pub async fn load(&self, mut offset: u64, mut budget: Budget) -> Result<(Bytes, u64), LoadError> {
        let mut parts = Vec::new();
        while offset < self.head.end_offset && (budget.needs_one || budget.bytes > HEADER_BYTES) {
            offset = self.skipped.resolve(offset);
            let location = partitions::locate(self.replica.rows().as_ref(), self.id, offset)?
                .ok_or(LoadError::Trimmed)?;
            let (part, end) = self.load_from_segment(location, offset, budget).await?;
            budget = Budget { bytes: budget.bytes.saturating_sub(part.len()), needs_one: false };
            offset = offset.max(end.offset);
            parts.push(part);
            if end.position < end.segment_bytes {
                break;
            }
        }
        Ok((if let [part] = &parts[..] { part.clone() } else { parts.concat().into() }, offset))
    }

    /// Returns the offsets whose records are in rows.
    pub fn compacted_offsets(&self) -> Range<u64> {
        self.head.first_offset..self.head.uncompacted_from()
    }

    pub fn current_head(&self) -> Result<Head, LoadError> {
        partitions::head(self.replica.rows().as_ref(), self.id)?.ok_or(LoadError::Trimmed)
    }

    /// Fails if a segment has been deleted since the head was read.
    pub fn check_segments_unchanged(&self) -> Result<(), LoadError> {
        (self.current_head()?.first_segment() == self.head.first_segment())
            .then_some(())
            .ok_or(LoadError::Trimmed)
    }

    /// Reads many rows, on a thread that may block.
    pub async fn read_rows<T: Send + 'static>(
        &self,
        world: &World,
        read: impl FnOnce(&dyn Rows) -> Result<T, RowsError> + Send + 'static,
    ) -> Result<T, LoadError> {
        let rows = self.replica.rows().clone();
        Ok(blocking(&world.threads, move || read(rows.as_ref())).await.map_err(LoadError::internal)??)
    }

    /// Skips the batches between `at` and `offset`. Returns the following ones that fit, and the location after them.
    async fn load_from_segment(
        &self,
        mut at: Location,
        offset: u64,
        budget: Budget,
    ) -> Result<(Bytes, Location), LoadError> {
        let skipped_max = if at.offset == offset { 0 } else { INDEX_INTERVAL_BYTES as usize };
        let mut bytes = self.read(at, skipped_max + budget.bytes + HEADER_BYTES).await?;
        // `bytes` begins with the first wanted batch, and `at` is `taken` bytes after that.
        let mut taken = 0;
        while at.position < at.segment_bytes && at.offset < self.head.end_offset {
            let length = Batch::length_of(&bytes[taken..]).map_err(|error| self.report_damage(at, &error))?;
            if taken + length > bytes.len() {
                // Damage must not look like a batch that is too large for this read.
                if at.position + length as u64 > at.segment_bytes {
                    return Err(self.report_damage(at, &BatchError::Incomplete));
                }
                if taken > 0 || !budget.needs_one {
                    break;
                }
                bytes = self.read(at, length + HEADER_BYTES).await?;
            }
            let batch = verify(bytes.slice(taken..taken + length), at.offset)
                .map_err(|error| self.report_damage(at, &error))?;
            if batch.end_offset() <= offset {
                bytes = bytes.slice(length..);
            } else if taken + length <= budget.bytes || (taken == 0 && budget.needs_one) {
                taken += length;
            } else {
                break;
            }
            (at.position, at.offset) = (at.position + length as u64, batch.end_offset());
            if taken > budget.bytes {
                break;
            }
        }
        // A slice would keep the skipped bytes in memory, for each of many partitions.
        let is_small = taken < skipped_max.max(bytes.len() / 2);
        Ok((if is_small { Bytes::copy_from_slice(&bytes[..taken]) } else { bytes.slice(..taken) }, at))
    }

    async fn read(&self, at: Location, bytes_max: usize) -> Result<Bytes, LoadError> {
        let length = at.segment_bytes.saturating_sub(at.position).min(bytes_max as u64) as usize;
        self.replica.read_segment(at.segment, at.position, length).await.map_err(|error| match error {
            SegmentError::Deleted => LoadError::Trimmed,
            SegmentError::Unavailable(why) => LoadError::unavailable(&why),
        })
    }

    fn report_damage(&self, at: Location, error: &BatchError) -> LoadError {
        self.replica.report_damaged_segment(at.segment);
        LoadError::unavailable(&format!(
            "the segment with offset {} is damaged and will be repaired: {error}",
            at.offset
        ))
    }
}

fn verify(bytes: Bytes, offset: u64) -> Result<Batch, BatchError> {
    let batch = Batch::new(bytes)?;
    batch.verify_checksum()?;
    if batch.base_offset() == offset {
        Ok(batch)
    } else {
        Err(BatchError::Malformed("it has another offset"))
    }
}

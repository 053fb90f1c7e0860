//! Deletes the oldest segments and compacted records of a partition, or the whole partition.

use super::OpOutcome;
use crate::table::{compacted, partitions};
use afdg_types::{RowsError, RowsMut, topics::PartitionId};
use serde::{Deserialize, Serialize};

/// An operation deletes no further segment once it has deleted this many index entries.
const INDEX_ENTRIES_PER_OP: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrimPartition {
    pub partition: PartitionId,
    /// Records from this offset on remain. `None` deletes the partition.
    pub keep_from: Option<u64>,
}

impl TrimPartition {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let Self { partition, keep_from } = *self;
        let (mut head, mut deleted) = (partitions::head(rows, partition)?.unwrap_or_default(), 0);
        if head.front.is_some() {
            head.raise_first_offset(keep_from.unwrap_or(u64::MAX));
            let more = compacted::delete_before_first(rows, partition, &mut head)?;
            partitions::put_head(rows, partition, head)?;
            if more {
                return Ok(OpOutcome::Done { more });
            }
        }
        while let Some((base_offset, first)) =
            partitions::next_segment(rows, partition, head.first_segment())?
            && keep_from.is_none_or(|offset| first.end_offset <= offset.max(head.uncompacted_from()))
        {
            if deleted >= INDEX_ENTRIES_PER_OP {
                return Ok(OpOutcome::Done { more: true });
            }
            deleted += partitions::delete_first(rows, partition, &mut head, (base_offset, first))?;
        }
        if keep_from.is_none() {
            partitions::delete(rows, partition)?;
        }
        Ok(OpOutcome::Done { more: false })
    }
}

//! Deletes the tombstones of a compacted partition that nothing needs any more. See docs/internals/adr/0043-compaction.md.

use super::OpOutcome;
use crate::table::{compacted, partitions};
use afdg_types::{RowsError, RowsMut, topics::PartitionId};
use serde::{Deserialize, Serialize};

/// Skips offsets without a tombstone, and the partition's last record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveChosenTombstones {
    pub partition: PartitionId,
    pub offsets: Vec<u64>,
}

impl RemoveChosenTombstones {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        if let Some(mut head) = partitions::head(rows, self.partition)?.filter(|head| head.front.is_some()) {
            for offset in &self.offsets {
                compacted::delete_tombstone(rows, self.partition, &mut head, *offset)?;
            }
            partitions::put_head(rows, self.partition, head)?;
        }
        Ok(OpOutcome::Done { more: false })
    }
}

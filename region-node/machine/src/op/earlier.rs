//! The operations that no server proposes any more. Stored logs may contain them.

use super::OpOutcome;
use crate::table::{compacted, partitions};
use afdg_types::{RowsError, RowsMut, topics::PartitionId};
use serde::{Deserialize, Serialize};

/// Deletes the oldest tombstones of a compacted partition. Proposed before format version 15.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveTombstones {
    pub partition: PartitionId,
    /// Tombstones that were compacted later remain. Milliseconds since the Unix epoch.
    pub until_ms: u64,
}

impl RemoveTombstones {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let Some(mut head) = partitions::head(rows, self.partition)?.filter(|head| head.front.is_some())
        else {
            return Ok(OpOutcome::Done { more: false });
        };
        let more = compacted::delete_tombstones(rows, self.partition, &mut head, self.until_ms)?;
        partitions::put_head(rows, self.partition, head)?;
        Ok(OpOutcome::Done { more })
    }
}

//! While disks are nearly full (see [`DiskSpace`]), a region node refuses messages that would add data.
//!
//! It still runs reads and turns that delete more than they write. Turns that have called other agents are
//! finished in any case.

use afdg_agent::host::{RowWrite, TurnOutput, TurnSchedule};
use afdg_catalog_client::DiskReport;
use afdg_region_machine::table::entities;
use afdg_replication::DiskSpace;
use afdg_types::{AgentRef, GridError, Reason, Rows, named_limits::LIMIT_TYPE, topics::PARTITION_TYPE};

/// Delay before a refused message is retried.
pub const RETRY_AFTER_MS: u64 = 5_000;
/// Estimated size of the rows that clearing a list deletes.
const PAGE_BYTES: usize = 4 * 1024;

/// Returns the state of the disk, for the catalog (which `afdg status` shows) and for the metrics.
pub fn report(space: &DiskSpace) -> DiskReport {
    let (free_bytes, total_bytes) = (space.free_bytes(), space.total_bytes());
    DiskReport { free_bytes, total_bytes, reserved_bytes: space.reserved_bytes(), is_short: space.is_short() }
}

/// Returns the error for a message that would add data. `space` describes this node's disk. If this disk has
/// enough space, the error refers to the disks of the region's other nodes.
pub fn refusal(space: &DiskSpace) -> GridError {
    let mib = |bytes: u64| bytes / (1024 * 1024);
    let text = if space.is_short() {
        format!(
            "the disk of the node that leads this region is nearly full: {} MiB are free, and the last {} MiB are kept \
             for reads, deletions and the grid itself. Make room, or delete data; this attempt has had no effect",
            mib(space.free_bytes()),
            mib(space.reserved_bytes()),
        )
    } else {
        "the disks of most nodes that hold this region are nearly full; 'afdg node list' shows them. Make room, or \
         delete data; this attempt has had no effect"
            .to_owned()
    };
    GridError::new(Reason::DiskFull, text).retry_after_ms(RETRY_AFTER_MS)
}

/// Returns `true` if a turn adds something and does not reduce the size of the agent's data. Reads the previous rows
/// to compare their size, so it is called only while disks are nearly full.
pub fn needs_space(rows: &dyn Rows, agent: &AgentRef, output: &TurnOutput) -> bool {
    // Turns that have begun need their permits, and a limit's size is bounded.
    if agent.agent_type() == LIMIT_TYPE {
        return false;
    }
    // Its request is stored.
    if agent.agent_type() == PARTITION_TYPE {
        return true;
    }
    let (mut found, mut left) = (0, output.records.iter().map(|record| record.value.len()).sum::<usize>());
    for write in &output.writes {
        let (RowWrite::Put(key, _) | RowWrite::Delete(key) | RowWrite::DropPrefix { prefix: key, .. }) =
            write;
        // A row that can't be read counts as empty. The node stops when a turn reads the row.
        found += rows.get(&entities::key(agent, key)).ok().flatten().map_or(0, |row| key.len() + row.len());
        match write {
            RowWrite::Put(_, row) => left += key.len() + row.encode().len(),
            RowWrite::Delete(_) => {}
            // Deletes all rows of a list. Their size is estimated, not measured.
            RowWrite::DropPrefix { .. } => found += PAGE_BYTES,
        }
    }
    let adds = output.writes.iter().any(|write| matches!(write, RowWrite::Put(..)))
        || output.schedules.iter().any(|change| matches!(change, TurnSchedule::Set { .. }))
        || !output.sends.is_empty()
        || !output.records.is_empty();
    adds && left >= found
}

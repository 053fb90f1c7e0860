//! Detects that a region continues from one surviving replica, and may have lost entries.
//!
//! Only a recovery raises the term by [`TERMS_SKIPPED`]. So each leader can tell from its term and its rows whether the
//! region's numbers still have to be skipped, however often the recovery was interrupted.

use super::replica::RegionReplica;
use crate::region::NodeContext;
use afdg_region_machine::{op::Recover, table::fence};
use afdg_replication::TERMS_SKIPPED;
use afdg_types::{RegionId, RowsError, topics::Topic};

/// Returns `true` if the region was recovered since the last entry that this replica has applied.
pub fn is_pending(replica: &RegionReplica) -> Result<bool, RowsError> {
    let applied = fence::get(replica.rows().as_ref())?;
    Ok(replica.current_lead().term.saturating_sub(applied.term) >= TERMS_SKIPPED)
}

/// Returns the operation that completes the recovery.
pub fn operation(here: &NodeContext, region: RegionId) -> Recover {
    let routes = here.router.routes();
    let all = routes.topics.by_name.values().flat_map(Topic::all_partitions);
    let own =
        all.filter(|partition| routes.region_of(partition.slot).is_some_and(|owner| owner.id == region));
    Recover { now_ms: here.world.clock.now_ms(), partitions: own.collect() }
}

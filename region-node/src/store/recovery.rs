//! Detects that a region continues from one surviving replica, and may have lost entries.
//!
//! Only a recovery raises the term by [`TERMS_SKIPPED`]. So each leader can tell from its term and its rows whether the
//! region's numbers still have to be skipped, however often the recovery was interrupted.

use super::replica::RegionReplica;
use crate::region::NodeContext;
use afdg_region_machine::{op::Recover, table::fence};
use afdg_replication::TERMS_SKIPPED;
use afdg_types::{Feature, RegionId, RowsError, topics::Topic};

/// Returns `true` if the region was recovered since the last entry that this replica has applied.
pub fn is_pending(replica: &RegionReplica) -> Result<bool, RowsError> {
    let applied = fence::get(replica.rows().as_ref())?;
    Ok(replica.current_lead().term.saturating_sub(applied.term) >= TERMS_SKIPPED)
}

/// Returns the operation that completes the recovery, or `None` if the cluster's format version lacks it.
pub fn operation(here: &NodeContext, region: RegionId) -> Option<Recover> {
    let routes = here.router.routes();
    if !routes.has(Feature::SkippedOffsets) {
        tracing::warn!(%region, "the cluster is not upgraded, so new records get the offsets of lost ones");
        return None;
    }
    let all = routes.topics.by_name.values().flat_map(Topic::all_partitions);
    let own =
        all.filter(|partition| routes.region_of(partition.slot).is_some_and(|owner| owner.id == region));
    Some(Recover { now_ms: here.world.clock.now_ms(), partitions: own.collect() })
}

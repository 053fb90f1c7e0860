//! The part of an operator's purge that changes a region's rows.

use crate::{
    region::{NodeContext, RegionHandle, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::internal::PurgeRowsResponse;
use afdg_region_leader::{OperatorCommand, awaits_trim};
use afdg_region_machine::table::deletions;
use afdg_types::GridError;
use bytes::Bytes;
use std::{sync::Arc, time::Duration};

/// The position after the last reply. No row's key follows it.
const END: Bytes = Bytes::from_static(&[u8::MAX]);
/// Pause while the leader has not yet removed deleted records.
const TRIM_POLL: Duration = Duration::from_millis(100);

/// Purges one page of replies, or after the last one, some garbage. The replica's leadership must be confirmed.
pub async fn purge_rows(
    here: &NodeContext,
    handle: &RegionHandle,
    from: Bytes,
) -> Result<PurgeRowsResponse, GridError> {
    let owned = Owned::read(here, &handle.replica)?;
    if from == END {
        let topics = Arc::clone(&here.routes.borrow().topics);
        let read = afdg_runtime::blocking(&here.world.threads, move || awaits_trim(owned.rows(), &topics));
        if read.await.map_err(unreadable)?.map_err(unreadable)? {
            tokio::time::sleep(TRIM_POLL).await;
            return Ok(PurgeRowsResponse { next: END, applied_index: None });
        }
        let is_collected = handle.command(OperatorCommand::CollectGarbage).await.ok_or_else(not_leader)?;
        let has_leftover = handle.ownership().borrow().as_ref().is_some_and(|own| !own.leftover.is_empty());
        let applied_index = (is_collected && !has_leftover).then(|| handle.replica.applied().index);
        return Ok(PurgeRowsResponse { next: END, applied_index });
    }
    let read = afdg_runtime::blocking(&here.world.threads, move || deletions::erasable(owned.rows(), &from));
    let (ids, next) = read.await.map_err(unreadable)?.map_err(unreadable)?;
    if !ids.is_empty() {
        handle.command(OperatorCommand::PurgeReplies(ids)).await.ok_or_else(not_leader)?;
    }
    Ok(PurgeRowsResponse { next: next.unwrap_or(END), applied_index: None })
}

//! The part of an operator's purge that changes a region's rows.

use crate::{
    region::{NodeContext, RegionHandle, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::internal::PurgeRowsResponse;
use afdg_region_leader::OperatorCommand;
use afdg_region_machine::table::deletions;
use afdg_types::GridError;
use bytes::Bytes;

/// The position after the last reply. No row's key follows it.
const END: Bytes = Bytes::from_static(&[u8::MAX]);

/// Purges one page of replies, or after the last one, some garbage. The replica's leadership must be confirmed.
pub async fn purge_rows(
    here: &NodeContext,
    handle: &RegionHandle,
    from: Bytes,
) -> Result<PurgeRowsResponse, GridError> {
    if from == END {
        let is_collected = handle.command(OperatorCommand::CollectGarbage).await.ok_or_else(not_leader)?;
        let has_leftover = handle.ownership().borrow().as_ref().is_some_and(|own| !own.leftover.is_empty());
        let applied_index = (is_collected && !has_leftover).then(|| handle.replica.applied().index);
        return Ok(PurgeRowsResponse { next: END, applied_index });
    }
    let owned = Owned::read(here, &handle.replica)?;
    let read = afdg_runtime::blocking(&here.world.threads, move || deletions::erasable(owned.rows(), &from));
    let (ids, next) = read.await.map_err(unreadable)?.map_err(unreadable)?;
    if !ids.is_empty() {
        handle.command(OperatorCommand::PurgeReplies(ids)).await.ok_or_else(not_leader)?;
    }
    Ok(PurgeRowsResponse { next: next.unwrap_or(END), applied_index: None })
}

//! Checks the steps of a restore, and passes them to the region's owner.

use crate::{
    disk_space,
    inspect::storage,
    region::{NodeContext, RegionHandle},
};
use afdg_agent::row::{Row, RowKey};
use afdg_catalog_client::Routes;
use afdg_proto::pb::{
    admin,
    internal::{RestoreRegionRequest, RestoreRegionResponse, restore_region_request::Step},
};
use afdg_region_machine::{
    op::{Restore, RestoreStep},
    table::{
        backup_row::BackupRow,
        restore::{self, Gap},
    },
};
use afdg_types::{
    GridError, Reason,
    limits::{RESTORE_FORMAT_VERSION, TURN_EFFECT_BYTES_MAX},
};
use bytes::Bytes;
use prost::Message;

const BACKUP_ID_BYTES_MAX: usize = 128;

/// Returns the error for messages to a region that is being restored.
pub fn in_progress() -> GridError {
    let text = "a backup is being restored; if 'afdg restore' was interrupted, run it again";
    GridError::new(Reason::NotReady, text).retry_after_ms(200)
}

/// Carries out a step, and returns the region's state after it. This replica must lead.
pub async fn carry_out(
    handle: &RegionHandle,
    here: &NodeContext,
    request: RestoreRegionRequest,
) -> Result<RestoreRegionResponse, GridError> {
    let (rows, region, routes) = (handle.replica.rows().as_ref(), request.region, here.router.routes());
    check_request(&request, &routes)?;
    let refused = |why: &str| {
        GridError::new(Reason::InvalidRequest, format!("region {region} {why}: restore into a new cluster"))
    };
    // The state machine checks this too, but a proposal would interrupt the region's turns.
    let state = restore::get(rows).map_err(storage)?;
    match &state {
        Some(state) if state.backup != request.backup => {
            return Err(refused(&format!("has data of backup {}", state.backup)));
        }
        None if !restore::is_empty(rows).map_err(storage)? => return Err(refused("has data")),
        Some(_) | None => {}
    }
    let step = match request.step() {
        Step::Unspecified => return Err(GridError::malformed("step", "it is missing")),
        Step::Check => None,
        Step::Begin => Some(RestoreStep::Begin(Gap { start_ms: request.time_ms, length_ms: request.age_ms })),
        Step::Put => {
            check_room(handle, here)?;
            let checked = request.rows.into_iter().map(|row| check_row(row, region, &routes));
            Some(RestoreStep::Put(checked.collect::<Result<_, _>>()?))
        }
        Step::Finish => Some(RestoreStep::Finish),
    };
    if let Some(step) = step.filter(|_| state.is_none_or(|state| !state.is_finished)) {
        match handle.restore(Restore { backup: request.backup, step }).await {
            Some(true) => {}
            Some(false) => return Err(refused("has not got the earlier steps of this restore")),
            None => return Err(GridError::new(Reason::OutcomeUnknown, "the region's leader has changed")),
        }
    }
    let state = restore::get(rows).map_err(storage)?;
    let age_ms = state.as_ref().map(|state| state.gap.length_ms);
    Ok(RestoreRegionResponse { age_ms, is_finished: state.is_some_and(|state| state.is_finished) })
}

fn check_request(request: &RestoreRegionRequest, routes: &Routes) -> Result<(), GridError> {
    if !(1..=BACKUP_ID_BYTES_MAX).contains(&request.backup.len()) {
        return Err(GridError::malformed("backup", format!("an id has 1 to {BACKUP_ID_BYTES_MAX} bytes")));
    }
    if request.encoded_len() > TURN_EFFECT_BYTES_MAX {
        return Err(GridError::malformed(
            "rows",
            format!("a step has at most {TURN_EFFECT_BYTES_MAX} bytes"),
        ));
    }
    if routes.format_version < RESTORE_FORMAT_VERSION {
        return Err(GridError::new(
            Reason::NotReady,
            format!("a restore needs format version {RESTORE_FORMAT_VERSION}"),
        ));
    }
    Ok(())
}

fn check_room(handle: &RegionHandle, here: &NodeContext) -> Result<(), GridError> {
    if here.storage.disk_space.is_short() || !handle.replica.majority_has_disk_space() {
        return Err(disk_space::refusal(&here.storage.disk_space));
    }
    match handle.replica.storage_is_behind() {
        true => Err(GridError::new(Reason::Overloaded, "the node's checkpoints are behind")),
        false => Ok(()),
    }
}

/// Decodes the row, because a malformed one would stop each node that reads it.
fn check_row(row: admin::Row, region: u64, routes: &Routes) -> Result<(Bytes, Bytes), GridError> {
    let decoded =
        BackupRow::decode(&row.key, &row.value).map_err(|error| GridError::malformed("rows", error))?;
    if let BackupRow::Entity { key, value, .. } = &decoded {
        RowKey::parse(key)
            .and_then(|_| Row::decode(value))
            .map_err(|error| GridError::malformed("rows", error))?;
    }
    // Topics exist only in clusters with their format version, so this checks that too.
    if decoded.partition().is_some_and(|partition| partition.topic > routes.topics.last_id) {
        return Err(GridError::new(Reason::NotReady, "this node does not know the backup's topics yet"));
    }
    match decoded.slot().filter(|slot| routes.region_of(*slot).is_none_or(|owner| owner.id.0 != region)) {
        Some(slot) => Err(GridError::malformed("rows", format!("slot {slot} is not in region {region}"))),
        None => Ok((row.key, row.value)),
    }
}

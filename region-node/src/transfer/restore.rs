//! Checks the steps of a restore, and passes them to the region's owner.

use crate::{
    region::{NodeContext, RegionHandle},
    store::{disk_space, owned::Owned, unreadable},
};
use afdg_agent::row::{Row, RowKey};
use afdg_catalog_client::Routes;
use afdg_proto::{
    pb::{
        admin,
        internal::{RestoreRegionRequest, RestoreRegionResponse, SlotList, restore_region_request::Step},
    },
    shifts::slots_to_wire,
};
use afdg_region_machine::{
    op::{Restore, RestoreStep},
    table::{
        backup_row::{BackupRow, is_of_erasure_or_secret},
        ownership,
        restore::{self, Gap},
    },
};
use afdg_types::{
    Feature, GridError, Reason, Rows, SlotSet, definitions::BACKUP_ID_BYTES_MAX,
    limits::TURN_EFFECT_BYTES_MAX,
};
use bytes::Bytes;
use prost::Message;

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
    check_request(&request)?;
    let refused = |why: &str| {
        GridError::new(Reason::InvalidRequest, format!("region {region} {why}: restore into a new cluster"))
    };
    // The state machine checks this too, but a proposal would interrupt the region's turns.
    let state = restore::get(rows).map_err(unreadable)?;
    match &state {
        Some(state) if state.backup != request.backup => {
            return Err(refused(&format!("has data of backup {}", state.backup)));
        }
        None if !restore::is_empty(rows).map_err(unreadable)? => return Err(refused("has data")),
        Some(_) | None => {}
    }
    let owned = Owned::read(here, &handle.replica)?;
    let step = match request.step() {
        Step::Unspecified => return Err(GridError::malformed("step", "it is missing")),
        Step::Check => None,
        Step::Begin if state.is_none() && !is_settled(rows)? => return Err(shifting(region)),
        // Nobody would finish the restore of a region that has lost its last slots.
        Step::Begin if owned.slots().is_empty() => None,
        Step::Begin => Some(RestoreStep::Begin(Gap { start_ms: request.time_ms, length_ms: request.age_ms })),
        Step::Put => {
            check_room(handle, here)?;
            let checked = request.rows.into_iter().map(|row| check_row(row, region, owned.slots(), &routes));
            Some(RestoreStep::Put(checked.collect::<Result<_, _>>()?))
        }
        Step::Finish => Some(RestoreStep::Finish),
    };
    if let Some(step) = step.filter(|_| state.is_none_or(|state| !state.is_finished)) {
        let is_begin = matches!(step, RestoreStep::Begin(_));
        match handle.restore(Restore { backup: request.backup, step }).await {
            Some(true) => {}
            // A shift or a message came first. The next attempt finds out which.
            Some(false) if is_begin => return Err(shifting(region)),
            Some(false) => return Err(refused("has not got the earlier steps of this restore")),
            None => return Err(GridError::new(Reason::OutcomeUnknown, "the region's leader has changed")),
        }
    }
    let state = restore::get(rows).map_err(unreadable)?;
    let age_ms = state.as_ref().map(|state| state.gap.length_ms);
    // Read after the state, because the slots can change until the restore has begun.
    let slots = Some(SlotList { spans: slots_to_wire(Owned::read(here, &handle.replica)?.slots()) });
    Ok(RestoreRegionResponse { age_ms, is_finished: state.is_some_and(|state| state.is_finished), slots })
}

/// Returns `true` if the region knows its slots, and has no rows of a shift.
fn is_settled(rows: &dyn Rows) -> Result<bool, GridError> {
    let ownership = ownership::get(rows).map_err(unreadable)?;
    Ok(ownership.is_some_and(|ownership| ownership.transfer.is_none() && ownership.leftover.is_empty()))
}

fn shifting(region: u64) -> GridError {
    let text =
        format!("the slots of region {region} are changing; restore again when 'afdg status' shows no shift");
    GridError::new(Reason::NotReady, text)
}

fn check_request(request: &RestoreRegionRequest) -> Result<(), GridError> {
    if !(1..=BACKUP_ID_BYTES_MAX).contains(&request.backup.len()) {
        return Err(GridError::malformed("backup", format!("an id has 1 to {BACKUP_ID_BYTES_MAX} bytes")));
    }
    if request.encoded_len() > TURN_EFFECT_BYTES_MAX {
        return Err(GridError::malformed(
            "rows",
            format!("a step has at most {TURN_EFFECT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Fails if the region should not take further rows now.
pub fn check_room(handle: &RegionHandle, here: &NodeContext) -> Result<(), GridError> {
    if here.storage.disk_space.is_short() || !handle.replica.majority_has_disk_space() {
        return Err(disk_space::refusal(&here.storage.disk_space));
    }
    match handle.replica.storage_is_behind() {
        true => Err(GridError::new(Reason::Overloaded, "the node's checkpoints are behind")),
        false => Ok(()),
    }
}

/// Decodes the row, because a malformed one would stop each node that reads it.
fn check_row(
    row: admin::Row,
    region: u64,
    slots: &SlotSet,
    routes: &Routes,
) -> Result<(Bytes, Bytes), GridError> {
    let decoded =
        BackupRow::decode(&row.key, &row.value).map_err(|error| GridError::malformed("rows", error))?;
    if let BackupRow::Entity { key, value, .. } = &decoded {
        RowKey::parse(key)
            .and_then(|_| Row::decode(value))
            .map_err(|error| GridError::malformed("rows", error))?;
    }
    if !routes.has(Feature::Erasure) && is_of_erasure_or_secret(&decoded) {
        let text = "the backup needs a newer format version; run 'afdg cluster upgrade'";
        return Err(GridError::new(Reason::NotReady, text));
    }
    if let BackupRow::Part { agent, part, .. } = &decoded {
        afdg_region_leader::StoredPart::new(agent.clone(), part.clone())
            .map_err(|error| GridError::malformed("rows", error))?;
    }
    if decoded.partition().is_some_and(|partition| partition.topic > routes.topics.last_id) {
        return Err(GridError::new(Reason::NotReady, "this node does not know the backup's topics yet"));
    }
    if matches!(&decoded, BackupRow::Subscription { id, .. } if id.0 > routes.definitions.revision) {
        return Err(GridError::new(
            Reason::NotReady,
            "this node does not know the backup's subscriptions yet",
        ));
    }
    match decoded.slot().filter(|slot| !slots.contains(*slot)) {
        Some(slot) => Err(GridError::malformed("rows", format!("slot {slot} is not in region {region}"))),
        None => Ok((row.key, row.value)),
    }
}

//! Requests to the target of a shift, and their handling by its leader.

use crate::{
    region::{NodeContext, RegionHandle, not_leader},
    transfer::restore::check_room,
};
use afdg_proto::{
    pb::internal::{ReceiveShiftRequest, ReceiveShiftResponse},
    shifts::{ownership_from_wire, ownership_to_wire},
};
use afdg_region_client::RegionClient;
use afdg_region_machine::op::{ShiftStep, StepEffect};
use afdg_router::ask_leader;
use afdg_types::{CallError, GridError, Reason, RegionId, shift::Ownership};
use std::{fmt::Display, time::Duration};
use tokio::time::Instant;

/// The target, as the source sees it.
pub struct Target<'a> {
    here: &'a NodeContext,
    region: RegionId,
    can_wait: bool,
}

impl<'a> Target<'a> {
    pub fn new(here: &'a NodeContext, region: RegionId) -> Self {
        Self { here, region, can_wait: false }
    }

    /// Returns the same target for pieces that wait, or don't, while its storage is busy.
    pub fn waiting(&self, can_wait: bool) -> Self {
        Self { can_wait, ..*self }
    }

    /// Like [`Self::ask`], and fails if the target refuses the step.
    pub async fn commit(&self, step: &ShiftStep, patience: Duration) -> Result<(), GridError> {
        match self.ask(step, patience).await? {
            (true, _) => Ok(()),
            (false, _) => {
                Err(GridError::new(Reason::NotReady, format!("region {} has refused a step", self.region)))
            }
        }
    }

    /// Repeats a step until the target answers, for at most `patience`. Returns whether the step has had its effect, and the
    /// target's ownership afterwards.
    pub async fn ask(
        &self,
        step: &ShiftStep,
        patience: Duration,
    ) -> Result<(bool, Option<Ownership>), GridError> {
        let step = step.encode().map_err(internal)?;
        let request = &ReceiveShiftRequest { region: self.region.0, step, can_wait: self.can_wait };
        let ask = |node: RegionClient, time| async move { node.receive_shift(request.clone(), time).await };
        match ask_leader(&self.here.router, self.region, Instant::now() + patience, ask).await {
            Ok((_, answer)) => {
                Ok((answer.is_done, ownership_from_wire(&answer.ownership).map_err(internal)?))
            }
            Err(CallError::Grid(error)) => Err(error),
            Err(error) => Err(internal(error)),
        }
    }
}

/// Carries out a step in the target. This replica must lead.
pub async fn receive(
    handle: &RegionHandle,
    here: &NodeContext,
    request: &ReceiveShiftRequest,
) -> Result<ReceiveShiftResponse, GridError> {
    let step = ShiftStep::decode(&request.step).map_err(|error| GridError::malformed("step", error))?;
    match step {
        ShiftStep::Fill { .. } if request.can_wait && handle.replica.storage_is_busy() => {
            return Err(GridError::new(Reason::Overloaded, "the target waits for a checkpoint"));
        }
        ShiftStep::Fill { .. } if request.can_wait && handle.replica.has_voter_behind() => {
            return Err(GridError::new(Reason::Overloaded, "the target waits until all its replicas follow"));
        }
        ShiftStep::Expect { .. } | ShiftStep::Fill { .. } => check_room(handle, here)?,
        ShiftStep::Adopt { .. } | ShiftStep::Refuse { .. } => {}
        ShiftStep::Follow { .. } | ShiftStep::Seal { .. } | ShiftStep::Reopen { .. } | ShiftStep::Purge => {
            return Err(GridError::malformed("step", "only the region's own leader may propose it"));
        }
    }
    // A new leader's rows may lack the previous step.
    handle.confirm_leadership().await?;
    let before = handle.ownership().borrow().clone();
    let is_done = match step.effect_on(before.as_deref()) {
        StepEffect::Refused => false,
        StepEffect::Repeated => true,
        StepEffect::Changes(_) => handle.shift(step).await.ok_or_else(not_leader)?,
    };
    let ownership = ownership_to_wire(handle.ownership().borrow().as_deref()).map_err(internal)?;
    Ok(ReceiveShiftResponse { is_done, ownership })
}

fn internal(error: impl Display) -> GridError {
    GridError::new(Reason::Internal, error.to_string())
}

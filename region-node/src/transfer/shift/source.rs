//! The course of a shift, as the source's leader drives it.
//!
//! Whatever fails, the target's log decides: the leader asks it to refuse the shift, and learns that it has, or that it has
//! adopted the slots before. Sealed slots are never reopened without this answer. Before the seal, the source can also
//! withdraw by itself, so that the catalog can end a shift whose target is lost.

use super::{
    pieces::{Pacer, Pieces},
    target::Target,
};
use crate::{
    region::{NodeContext, RegionHandle, not_leader},
    store::unreadable,
};
use afdg_region_machine::op::{Counters, ShiftStep};
use afdg_types::{
    GridError, Reason,
    planted::{Bug, planted, settling, simulating},
    shift::{Decision, Shift},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause before the target is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Time for which a request is repeated while the source serves the slots.
const PATIENCE: Duration = Duration::from_secs(20);
/// The same while the slots are sealed.
const SEALED_PATIENCE: Duration = Duration::from_secs(2);

/// Carries out a shift. Returns `true` if nothing is left to do.
pub async fn run(here: &NodeContext, handle: &RegionHandle, shift: &Shift, pacer: &Pacer) -> bool {
    let (Shift { number, from, to, slots }, began) = (shift, Instant::now());
    let mut routes = here.routes.clone();
    let interrupted =
        async { routes.wait_for(|routes| routes.interrupted_shifts.contains(number)).await.is_ok() };
    let transferred = tokio::select! {
        biased;
        true = interrupted => Err(GridError::new(Reason::NotReady, "the catalog has stopped it")),
        transferred = transfer(here, handle, shift, pacer) => transferred,
    };
    match transferred {
        Ok(sealed) => {
            let (took_ms, sealed_ms) = (began.elapsed().as_millis(), sealed.as_millis());
            tracing::info!(number, %from, %to, %slots, took_ms, sealed_ms, "slots have been shifted");
            true
        }
        Err(error) => {
            afdg_types::sometimes!("shift: is interrupted");
            tracing::warn!(number, %from, %to, %error, "a shift is interrupted");
            settle(here, handle, shift).await
        }
    }
}

/// Returns the time for which the slots were sealed.
async fn transfer(
    here: &NodeContext,
    handle: &RegionHandle,
    shift: &Shift,
    pacer: &Pacer,
) -> Result<Duration, GridError> {
    let (number, attempt) = (shift.number, here.world.entropy.random_u64());
    let target = Target::new(here, shift.to);
    expect(&target, shift, attempt).await?;

    let recording = handle.changes.record(shift.slots.clone());
    // Waits for an entry that the recording may have missed.
    handle.confirm_leadership().await?;
    let mut pieces = Pieces::new(here, &handle.replica, &target, (number, attempt), recording, PATIENCE);
    pieces.send_all(pacer).await?;
    pieces.catch_up().await?;
    linger_if_simulating(here).await;
    if simulates_one_in(here, 8) && !settling() {
        return Err(GridError::new(Reason::NotReady, "the seal is refused in a simulation"));
    }

    let sealed = Instant::now();
    let seal = ShiftStep::Seal { number, slots: shift.slots.clone(), to: shift.to };
    if !handle.shift(seal).await.ok_or_else(not_leader)? {
        return Err(GridError::new(Reason::NotReady, "the source can't seal the slots now"));
    }
    let pieces = pieces.finish(SEALED_PATIENCE).await?;
    let counters = Counters::read(handle.replica.rows().as_ref()).map_err(unreadable)?;
    linger_if_simulating(here).await;
    if simulates_one_in(here, 8) && !settling() {
        // As if the target had stopped waiting at the last moment.
        target.ask(&ShiftStep::Refuse { number }, SEALED_PATIENCE).await?;
    }
    target.commit(&ShiftStep::Adopt { number, attempt, pieces, counters }, SEALED_PATIENCE).await?;
    if simulates_one_in(here, 4) {
        return Err(GridError::new(Reason::NotReady, "the target's answer is lost in a simulation"));
    }
    Ok(sealed.elapsed())
}

/// Gives messages and faults a chance to arrive between two steps.
async fn linger_if_simulating(here: &NodeContext) {
    if simulates_one_in(here, 2) {
        sleep(Duration::from_millis(here.world.entropy.random_u64() % 300)).await;
    }
}

/// Returns `true` with a probability of one in `count` in a simulation, and never elsewhere.
fn simulates_one_in(here: &NodeContext, count: u64) -> bool {
    simulating() && here.world.entropy.random_u64().is_multiple_of(count)
}

/// Waits until the target expects the rows. It may have to settle or purge an earlier shift first.
async fn expect(target: &Target<'_>, shift: &Shift, attempt: u64) -> Result<(), GridError> {
    let step = ShiftStep::Expect { number: shift.number, attempt, slots: shift.slots.clone() };
    loop {
        match target.ask(&step, PATIENCE).await? {
            (true, _) => return Ok(()),
            (false, Some(own)) if own.last_shift >= shift.number => {
                afdg_types::sometimes!("shift: an earlier leader has begun it");
                return Err(GridError::new(Reason::NotReady, "an earlier leader has begun this shift"));
            }
            (false, _) => sleep(ASK_AGAIN).await,
        }
    }
}

/// Makes the target decide, and reopens the slots if it has refused them. Returns `true` if nothing is left to do.
pub async fn settle(here: &NodeContext, handle: &RegionHandle, shift: &Shift) -> bool {
    let (target, number) = (Target::new(here, shift.to), shift.number);
    let mut withdraw_at = Some(Instant::now() + PATIENCE);
    let decision = loop {
        if withdraw_at.is_some_and(|at| at <= Instant::now()) {
            // Has no effect after a seal.
            let is_answered = handle.shift(ShiftStep::Refuse { number }).await.is_some();
            withdraw_at = withdraw_at.filter(|_| !is_answered);
        }
        if planted(Bug::ReopenOnTimeout) {
            let _ = handle.shift(ShiftStep::Reopen { number }).await;
        }
        let answer = target.ask(&ShiftStep::Refuse { number }, SEALED_PATIENCE).await;
        match answer.ok().and_then(|(_, own)| own?.decision_on(number)) {
            Some(decision) => break decision,
            None => sleep(ASK_AGAIN).await,
        }
    };
    afdg_types::sometimes!("shift: an interrupted one turns out adopted", decision == Decision::Adopted);
    afdg_types::sometimes!("shift: an interrupted one turns out refused", decision == Decision::Refused);
    if decision == Decision::Adopted {
        return true;
    }
    let is_unsealed = handle.ownership().borrow().as_ref().is_some_and(|own| own.last_shift < number);
    afdg_types::sometimes!("shift: is refused before its seal", is_unsealed);
    // If a seal with an unknown outcome takes effect after this step, the catalog's decision reopens the slots.
    if handle.shift(ShiftStep::Reopen { number }).await.is_none() {
        return false;
    }
    // `Reopen` records nothing if the slots were never sealed. `Refuse` does, so that the catalog can end the shift even
    // if the target is lost before it reports its decision.
    planted(Bug::RefusalNotRecorded) || handle.shift(ShiftStep::Refuse { number }).await.is_some()
}

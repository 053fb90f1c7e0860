//! Requests that wait until the entity rows of an agent change. Extensions use them for live streams.
//!
//! Watches bypass the region's owner and the limits of messages. Their correctness does not depend on the leadership: each
//! replica reports all changes that it applies. But only the leader accepts watches, because it applies changes first.

mod table;

pub use table::Watches;

use crate::{
    region::{NodeContext, RegionHandle, ReplyTo, regions::Regions},
    transfer::restore,
};
use afdg_runtime::OnEnd;
use afdg_types::{AgentRef, GridError, NodeId, Reason, RegionId, Slot, shift::Ownership};
use std::time::Duration;
use table::Waiter;
use tokio::time::Instant;

/// Longest time for which a watch waits.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Interval at which a region's watches are checked, as long as it has any.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// A watch is answered at the first check within this time before its deadline.
const ANSWER_AHEAD: Duration = Duration::from_secs(3);

/// A request that waits until the agent's token is no longer `seen`.
pub struct Watch {
    pub region: RegionId,
    pub agent: AgentRef,
    pub seen: u64,
    pub timeout: Duration,
    pub reply_to: ReplyTo,
}

/// Answers the watch, or lets it wait.
pub fn admit(regions: &Regions, here: &NodeContext, handle: &RegionHandle, watch: Watch) {
    let Watch { region, agent, seen, timeout, reply_to } = watch;
    let slots = handle.ownership().borrow().clone();
    let checked =
        check_region(here, handle).and_then(|()| check_slot(slots.as_deref(), region, Slot::of(&agent)));
    if let Err(error) = checked {
        return reply_to.reply(Err(error.into()), leader_elsewhere(handle));
    }
    let now = Instant::now();
    let waiter = Waiter { reply_to, until: now + timeout.min(WAIT_MAX).saturating_sub(ANSWER_AHEAD) };
    if regions.watches().add(region, &agent, seen, waiter, now, &*here.world.entropy) {
        let sweeping = sweep(regions.clone(), here.clone(), region);
        here.tasks.spawn_until_done("sweep watches", OnEnd::PanicStopsServer, sweeping);
    }
}

/// Ends the region's watches when their time is over, or when they belong to another replica. Returns once there are none.
async fn sweep(regions: Regions, here: NodeContext, region: RegionId) {
    let (watches, draining) = (regions.watches(), here.tasks.draining());
    loop {
        let Some(handle) = regions.get(region) else {
            let text = format!("this node no longer has a replica of region {region}");
            return watches.refuse_all(region, &GridError::new(Reason::StaleRoute, text), None);
        };
        let (mut lead, mut ownership) = (handle.replica.lead(), handle.ownership());
        let mut is_restoring = handle.is_restoring.watch();
        lead.mark_unchanged();
        let slots = ownership.borrow_and_update().clone();
        if let Err(error) = check_region(&here, &handle) {
            return watches.refuse_all(region, &error, leader_elsewhere(&handle));
        }
        if !watches.sweep(region, Instant::now(), &|slot| check_slot(slots.as_deref(), region, slot)) {
            return;
        }
        drop(handle);
        tokio::select! {
            biased;
            () = draining.cancelled() => {}
            Ok(()) = lead.changed() => {}
            Ok(()) = ownership.changed() => {}
            Ok(()) = is_restoring.changed() => {}
            () = tokio::time::sleep(SWEEP_EVERY) => {}
        }
    }
}

fn check_region(here: &NodeContext, handle: &RegionHandle) -> Result<(), GridError> {
    if here.tasks.draining().is_cancelled() {
        return Err(GridError::new(Reason::Draining, "this node is stopping"));
    }
    if !handle.replica.current_lead().is_mine {
        return Err(GridError::new(Reason::NotLeader, "another replica of the region leads"));
    }
    if handle.is_restoring.get() { Err(restore::in_progress()) } else { Ok(()) }
}

/// A region whose rows don't list its slots has never taken part in a shift, so the sender's routes are right.
fn check_slot(ownership: Option<&Ownership>, region: RegionId, slot: Slot) -> Result<(), GridError> {
    ownership.map_or(Ok(()), |ownership| ownership.check(region, slot))
}

fn leader_elsewhere(handle: &RegionHandle) -> Option<NodeId> {
    let lead = handle.replica.current_lead();
    lead.leader.filter(|_| !lead.is_mine).map(NodeId)
}

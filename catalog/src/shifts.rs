//! Splits, merges and their shifts, as the reconciler proposes them.
//!
//! The plans are made by `afdg_catalog_machine`. This module adds what the regions report about their slots.

use crate::{
    moves::{conditions, is_out_of_space},
    repairs::next_repair,
    soft::View,
};
use afdg_catalog_machine::{
    AssignSlots, CatalogState, Command, EndShift, FindRegions, Fit, InterruptShift, NodeState,
};
use afdg_replication::TERMS_SKIPPED;
use afdg_types::{
    NodeId, RegionId, SlotSet,
    planted::{Bug, planted},
    shift::{Decision, Ownership, Shift, Transfer},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// Returns the next command for splits and merges.
pub(crate) fn next_shift_step(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    if state.reshaping.is_unverified {
        let adoption = shift_ends(state, view, at_ms).find(|end| end.needs_no_verification(state));
        return adoption.map(Command::EndShift).or_else(|| next_verification(state, view, now, lease, at_ms));
    }
    let has_later_region = unknown_regions(state, view).keys().any(|id| id.0 > state.last_region());
    if has_later_region || last_reported_shift(view) > state.reshaping.last_shift {
        return Some(Command::FindRegions(FindRegions { regions: BTreeMap::new(), at_ms }));
    }
    // A new leader knows the condition of the regions only after their heartbeats.
    let is_informed =
        now.saturating_duration_since(view.since) > lease || have_all_nodes_reported(state, view);
    shift_ends(state, view, at_ms)
        .next()
        .or_else(|| next_abandoned(state, view, now, lease, at_ms))
        .map(Command::EndShift)
        .or_else(|| next_interruption(state, view, at_ms))
        .or_else(|| next_repair(state, view, now, lease, at_ms))
        .or_else(|| is_informed.then(|| state.next_reshaping(&conditions(state, view, now, lease, at_ms)))?)
}

/// Returns the regions that only a lost catalog knew, each with the nodes that report a replica.
pub(crate) fn unknown_regions(state: &CatalogState, view: &View) -> BTreeMap<RegionId, BTreeSet<NodeId>> {
    let mut unknown: BTreeMap<RegionId, BTreeSet<NodeId>> = BTreeMap::new();
    for (node, seen) in view.nodes.iter().filter(|(node, _)| state.nodes.contains_key(node)) {
        for region in seen.unknown_regions.keys().filter(|region| is_unknown(state, **region)) {
            unknown.entry(*region).or_default().insert(*node);
        }
    }
    unknown
}

/// Returns `true` if the catalog neither has the region nor has removed it.
pub(crate) fn is_unknown(state: &CatalogState, region: RegionId) -> bool {
    region.0 > 0 && !state.regions.contains_key(&region) && !state.was_removed(region)
}

/// Returns the ends of decided shifts. The target's decision is committed and final, so any of its replicas may report it.
fn shift_ends(state: &CatalogState, view: &View, at_ms: u64) -> impl Iterator<Item = EndShift> {
    state.shifts.iter().filter_map(move |shift| {
        // A recovery may have lost what a former replica knew.
        let mut replicas = view.nodes.iter().filter(|(node, _)| state.has_replica(shift.to, **node));
        let decision = replicas.find_map(|(_, seen)| {
            seen.replicas.get(&shift.to)?.ownership.as_ref()?.decision_on(shift.number)
        })?;
        let is_adopted = decision == Decision::Adopted;
        Some(EndShift { number: shift.number, is_adopted, at_ms })
    })
}

/// Returns `true` if the region has no leader, and too few of its nodes are left to elect one.
pub(crate) fn is_lost(
    state: &CatalogState,
    view: &View,
    region: RegionId,
    now: Instant,
    lease: Duration,
) -> bool {
    let Some(replicas) = state.regions.get(&region).map(|region| &region.replicas) else { return false };
    let is_dead = |id: &&NodeId| state.nodes.get(*id).is_none_or(|node| node.state == NodeState::Dead);
    2 * replicas.iter().filter(is_dead).count() >= replicas.len()
        && view.recent_leader_of(region, now, lease).is_none()
}

/// Returns the end of a shift whose target is lost, and whose source has committed that it will not seal the slots. The
/// target can't have adopted them, unless the source has lost an earlier seal.
fn next_abandoned(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<EndShift> {
    let is_abandoned = |shift: &&Shift| {
        let Some((_, source)) = view.recent_leader_of(shift.from, now, lease) else { return false };
        let may_lack_seal =
            source.term.0 >= TERMS_SKIPPED || view.nodes.values().any(|seen| seen.accepts_older_data);
        source.ownership.is_some_and(|own| own.has_withdrawn_from(shift))
            && !may_lack_seal
            && is_lost(state, view, shift.to, now, lease)
    };
    let shift = state.shifts.iter().find(is_abandoned).filter(|_| !planted(Bug::LostTargetAwaited))?;
    afdg_types::sometimes!("shift: ends without its lost target");
    Some(EndShift { number: shift.number, is_adopted: false, at_ms })
}

/// Returns a command that stops a shift before one of its target's nodes has to refuse writes.
fn next_interruption(state: &CatalogState, view: &View, at_ms: u64) -> Option<Command> {
    let mut running = state.shifts.iter().filter(|shift| !state.interrupted.contains(&shift.number));
    running.find_map(|shift| {
        let mut nodes =
            state.nodes_live().map(|(id, _)| id).filter(|node| state.has_replica(shift.to, *node));
        let reason = format!(
            "the disk of node {} is too full",
            nodes.find(|node| is_out_of_space(view, *node, Fit::Ample))?
        );
        afdg_types::sometimes!("shift: is stopped for lack of space");
        Some(Command::InterruptShift(InterruptShift { number: shift.number, reason, at_ms }))
    })
}

/// Returns the size of the data that the target of an undecided shift has received.
pub(crate) fn received_bytes(view: &View, shift: &Shift) -> u64 {
    let reports = view.nodes.values().filter_map(|seen| seen.replicas.get(&shift.to)?.ownership.as_deref());
    let received = reports.filter(|own| own.last_shift == shift.number).map(|own| match own.transfer {
        Some(Transfer::Receiving { bytes, .. }) => bytes,
        Some(Transfer::Sealed { .. }) | None => 0,
    });
    received.max().unwrap_or(0)
}

/// Returns a command that brings a rebuilt catalog closer to what the regions report.
fn next_verification(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    if !have_all_nodes_reported(state, view) {
        return None;
    }
    let regions = unknown_regions(state, view);
    if !regions.is_empty() {
        return Some(Command::FindRegions(FindRegions { regions, at_ms }));
    }
    let leaders = state.regions.keys().filter_map(|id| {
        let (_, report, at) = view.leader_of(*id)?;
        let mut ownership = report.ownership.as_deref().cloned();
        // A leader that waits adopts nothing, and does not list its slots.
        if report.waiting_epoch.is_some() {
            let transfer = &mut ownership.get_or_insert_default().transfer;
            transfer.take_if(|transfer| matches!(transfer, Transfer::Receiving { .. }));
        }
        Some((*id, ownership.filter(|_| now.saturating_duration_since(at) <= lease)?))
    });
    let leaders: BTreeMap<_, _> = leaders.collect();
    if has_newer_follower(state, view, &leaders) {
        return None;
    }
    let assign =
        state.verify_slots(&leaders.iter().map(|(id, ownership)| (*id, ownership)).collect(), at_ms)?;
    let last_shift = assign.last_shift.max(last_reported_shift(view));
    Some(Command::AssignSlots(AssignSlots { last_shift, ..assign }))
}

/// Returns `true` if a region without a leader has received slots later than all `leaders` that hold them. These leaders
/// have then started from old copies.
fn has_newer_follower(state: &CatalogState, view: &View, leaders: &BTreeMap<RegionId, Ownership>) -> bool {
    let held_since = |number: u64| -> SlotSet {
        let held = leaders.values().flat_map(|own| own.held.range(number..));
        held.flat_map(|(_, slots)| slots.ranges()).copied().collect()
    };
    let running = state.nodes.iter().filter(|(_, node)| node.state != NodeState::Dead);
    // The replicas of a region that was just found are unlisted until the next heartbeats.
    let reports = running
        .filter_map(|(id, _)| view.nodes.get(id))
        .flat_map(|seen| seen.replicas.iter().chain(&seen.unlisted));
    let followers = reports.filter(|(id, _)| state.regions.contains_key(id) && !leaders.contains_key(id));
    let mut held = followers.filter_map(|(_, report)| report.ownership.as_ref()).flat_map(|own| &own.held);
    held.any(|(number, slots)| !slots.is_subset(&held_since(*number)))
}

fn have_all_nodes_reported(state: &CatalogState, view: &View) -> bool {
    let mut running = state.nodes.iter().filter(|(_, node)| node.state != NodeState::Dead);
    running.all(|(id, _)| view.nodes.get(id).is_some_and(|seen| seen.old_replicas.is_some()))
}

fn last_reported_shift(view: &View) -> u64 {
    let numbers = view.nodes.values().flat_map(|seen| {
        let known = seen.replicas.values().filter_map(|report| Some(report.ownership.as_ref()?.last_shift));
        known.chain(seen.unknown_regions.values().copied())
    });
    numbers.max().unwrap_or(0)
}

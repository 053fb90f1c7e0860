//! Moves of replicas and recoveries of regions, as the reconciler proposes them.
//!
//! The plans are made by `afdg_catalog_machine`. This module adds what only the catalog's leader knows: what region nodes have
//! reported recently.

use crate::{
    busy::Busy,
    hindrances::Hindrance,
    reconcile::Patience,
    soft::{Report, Seen, View},
};
use afdg_catalog_machine::{
    CatalogState, Command, Conditions, EndMove, EndRecovery, Fit, Move, MoveCause, NodeState, PlannedMove,
    RegionReport, StartMove,
};
use afdg_proto::pb::internal::FollowerReport;
use afdg_types::{
    NodeId, RegionId,
    planted::{Bug, planted},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// A replica does not follow closely if it has been silent for longer, or lacks more entries.
const FOLLOWER_SILENT_MS_MAX: u64 = 1_000;
const FOLLOWER_LAG_ENTRIES_MAX: u64 = 10_000;

/// Returns a command that ends the recovery of a region: the surviving replica leads alone, and no replica that it has
/// replaced leads in a later term.
pub(crate) fn next_recovery_end(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    let recovered = state.recoveries.iter().find(|(region, from)| {
        let recent = view.nodes.values().filter(|seen| now.saturating_duration_since(seen.at) <= lease);
        let replaced = recent.filter_map(|seen| seen.unlisted.get(region).filter(|report| report.leads));
        let term_min = replaced.map(|report| report.term).max().unwrap_or_default();
        view.leader_of(**region).is_some_and(|(node, report, _)| {
            node == **from && report.voters == [node].into() && report.term >= term_min
        })
    });
    recovered.map(|(region, _)| Command::EndRecovery(EndRecovery { region: *region, at_ms }))
}

/// Returns a command that ends a move: the region's leader reports the new voters, or the move is given up.
pub(crate) fn next_move_end(
    state: &CatalogState,
    view: &View,
    now: Instant,
    patience: Patience,
    at_ms: u64,
) -> Option<Command> {
    let end = |region: RegionId, to, given_up| Command::EndMove(EndMove { region, to, given_up, at_ms });
    let ended = state.moves.iter().find_map(|(region, planned)| {
        let to = planned.to;
        let replicas = &state.regions.get(region)?.replicas;
        let kept = replicas.iter().copied().filter(|node| Some(*node) != planned.from);
        let wanted: BTreeSet<NodeId> = kept.chain([to]).collect();
        // A former leader does not know who votes now.
        let leader = view.recent_leader_of(*region, now, patience.lease);
        let voters = leader.map(|(_, report)| report.voters).unwrap_or_default();
        let is_gone = state.nodes.get(&to).is_none_or(|node| node.state == NodeState::Dead);
        let given_up = if voters == wanted || planted(Bug::ReplicaCountedEarly) {
            None
        } else if is_gone && !voters.is_empty() && !voters.contains(&to) {
            afdg_types::sometimes!("move: is given up for a dead node");
            Some(format!("node {to} is dead"))
        } else {
            Some(find_failure((*region, planned), state, view, now, patience)?.0)
        };
        Some(end(*region, to, given_up))
    });
    ended.or_else(|| {
        let may_displace = !state.moves.is_empty() && !planted(Bug::MoveNeverGivenUp);
        let conditions = may_displace.then(|| conditions(state, view, now, patience.lease, at_ms))?;
        let (region, repaired) = state.displaced_move(&conditions)?;
        afdg_types::sometimes!("move: yields to a repair");
        let reason = format!("the repair of region {repaired} comes first");
        Some(end(region, state.moves.get(&region)?.to, Some(reason)))
    })
}

/// Returns why a move has failed, and `true` if its receiver should be avoided for that.
pub(crate) fn find_failure(
    (region, planned): (RegionId, &Move),
    state: &CatalogState,
    view: &View,
    now: Instant,
    patience: Patience,
) -> Option<(String, bool)> {
    if planted(Bug::MoveNeverGivenUp) {
        return None;
    }
    let fit = if state.is_repair(planned) { Fit::Tight } else { Fit::Ample };
    if is_out_of_space(view, planned.to, fit) {
        afdg_types::sometimes!("move: is given up for lack of space");
        return Some((format!("the disk of node {} is too full", planned.to), true));
    }
    if view.hindrances.hindered_for(region, planned) < patience.dead_after {
        return None;
    }
    let hindrance = Hindrance::of_move((region, planned), state, view, now, patience.lease)?;
    afdg_types::sometimes!("move: is given up without progress");
    let is_to_blame = matches!(hindrance, Hindrance::NotFollowing(node, _) if node == planned.to);
    Some((
        format!("it has made no progress for {} s: {hindrance}", patience.dead_after.as_secs()),
        is_to_blame,
    ))
}

/// Returns `true` if the node must receive no more data.
pub(crate) fn is_out_of_space(view: &View, node: NodeId, fit: Fit) -> bool {
    let is_out = |seen: &Seen| {
        (fit == Fit::Ample && seen.disk.is_short) || seen.space().is_some_and(|space| space.is_used_up(fit))
    };
    view.nodes.get(&node).is_some_and(is_out) && !planted(Bug::SizesIgnored)
}

/// Returns a command that starts the next repair.
pub(crate) fn next_repair_move(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    if is_new_leader(view, now, lease) {
        return None;
    }
    let planned = find_completed(state, view, now, lease)
        .or_else(|| state.next_repair_move(&conditions(state, view, now, lease, at_ms)))?;
    Some(start(planned, at_ms))
}

/// Returns a move that has changed the voters although it was given up, and that the region's leader can't undo. Its
/// receiver could otherwise neither delete its replica nor count as one.
fn find_completed(state: &CatalogState, view: &View, now: Instant, lease: Duration) -> Option<PlannedMove> {
    let is_busy = |id: &RegionId| state.moves.contains_key(id) || state.recoveries.contains_key(id);
    let regions = state.regions.iter().filter(|(id, _)| !is_busy(id) && !state.reshaping.is_unverified);
    regions.into_iter().find_map(|(id, region)| {
        let (_, leader) = view.recent_leader_of(*id, now, lease)?;
        let listed: BTreeSet<NodeId> = region.replicas.iter().copied().collect();
        let (to, from) =
            (*leader.voters.difference(&listed).next()?, *listed.difference(&leader.voters).next()?);
        let is_single = leader.voters.symmetric_difference(&listed).count() == 2;
        let follower = leader.followers.iter().find(|follower| follower.node == from.0)?;
        let is_stuck = !follower.problem.is_empty() || !follower.copy_problem.is_empty();
        let may_stay = state.nodes.get(&to).is_some_and(|node| state.takes_replicas(to, node));
        afdg_types::sometimes!("move: was given up too late", is_single && is_stuck && may_stay);
        let completed = PlannedMove { region: *id, to, from: Some(from), cause: MoveCause::Missing };
        (is_single && is_stuck && may_stay).then_some(completed)
    })
}

/// Returns `true` if this leader of the catalog may not have had a heartbeat of each node yet.
pub(crate) fn is_new_leader(view: &View, now: Instant, lease: Duration) -> bool {
    now.saturating_duration_since(view.since) <= lease
}

fn start(PlannedMove { region, to, from, cause }: PlannedMove, at_ms: u64) -> Command {
    Command::StartMove(StartMove { region, to, from, cause, requested_by: None, at_ms })
}

/// Returns a command that starts the next move of a replica.
pub(crate) fn next_move(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    if is_new_leader(view, now, lease) {
        return None;
    }
    Some(start(state.next_move(&conditions(state, view, now, lease, at_ms))?, at_ms))
}

/// Returns the facts that the planning of moves and shifts needs.
pub(crate) fn conditions(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Conditions {
    let is_recent = |at: Instant| now.saturating_duration_since(at) <= lease;
    let leaders = state
        .regions
        .keys()
        .filter_map(|region| Some((*region, view.recent_leader_of(*region, now, lease)?.1)));
    let leaders: Vec<_> = leaders.collect();
    let serves = |report: &Report| report.ownership.is_some() && report.waiting_epoch.is_none();
    let lagging = leaders.iter().filter(|(region, report)| !all_follow(state, *region, report));
    let reports = leaders.iter().filter(|(_, report)| serves(report)).map(|(region, report)| {
        let busy = view.busy.get(region);
        let load = RegionReport {
            stored_bytes: report.stored_bytes,
            peak_busy_percent: busy.map_or(0, Busy::peak_percent),
            lasting_busy_percent: busy.map_or(0, Busy::lasting_percent),
        };
        (*region, load)
    });
    let recent = || view.nodes.iter().filter(|(_, seen)| is_recent(seen.at));
    let restores = |seen: &Seen| seen.replicas.values().any(|report| report.is_restoring);
    let is_closed = |id: &NodeId| {
        view.nodes.get(id).is_none_or(|seen| {
            !is_recent(seen.at)
                || seen.disk.is_short
                || seen.old_replicas.is_none()
                || seen.process.wants_to_stop
        })
    };
    let old_replicas = view
        .nodes
        .iter()
        .flat_map(|(id, seen)| seen.old_replicas.iter().flatten().map(|region| (*id, *region)));
    Conditions {
        led: leaders.iter().map(|(region, _)| *region).collect(),
        closed: state.nodes.keys().copied().filter(is_closed).collect(),
        old_replicas: old_replicas.collect(),
        short: recent().filter(|(_, seen)| seen.disk.is_short).map(|(id, _)| *id).collect(),
        space: recent().filter_map(|(id, seen)| Some((*id, seen.space()?))).collect(),
        sizes: leaders.iter().map(|(region, report)| (*region, report.size)).collect(),
        shift_bytes_min: view.hindrances.shift_bytes_min(),
        setbacks: view.hindrances.setbacks(now),
        reports: reports.collect(),
        cores: recent().map(|(_, seen)| seen.process.cores as usize).sum(),
        lagging: lagging.map(|(region, _)| *region).collect(),
        is_restoring: recent().any(|(_, seen)| restores(seen)),
        is_stop_waiting: recent().any(|(id, seen)| seen.process.wants_to_stop && !view.stopping.contains(id)),
        now_ms: at_ms,
    }
}

/// Returns `true` unless the region's leader reports a listed replica that does not follow closely.
fn all_follow(state: &CatalogState, region: RegionId, leader: &Report) -> bool {
    let is_listed =
        |node: u64| state.regions.get(&region).is_some_and(|held| held.replicas.contains(&NodeId(node)));
    leader.followers.iter().filter(|follower| is_listed(follower.node)).all(follows_closely)
}

pub(crate) fn follows_closely(follower: &FollowerReport) -> bool {
    follower.problem.is_empty()
        && follower.lag_entries <= FOLLOWER_LAG_ENTRIES_MAX
        && follower.silent_ms.is_some_and(|silent_ms| silent_ms <= FOLLOWER_SILENT_MS_MAX)
}

//! Moves of replicas and recoveries of regions, as the reconciler proposes them.
//!
//! The plans are made by `afdg_catalog_machine`. This module adds what only the catalog's leader knows: what region nodes have
//! reported recently.

use crate::{
    busy::Busy,
    soft::{Report, Seen, View},
};
use afdg_catalog_machine::{
    CatalogState, Command, Conditions, EndMove, EndRecovery, NodeState, PlannedMove, RegionReport, StartMove,
};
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

/// Returns a command that ends a move: the region's leader reports the new voters, or the receiving node is gone.
pub(crate) fn next_move_end(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    state.moves.iter().find_map(|(region, planned)| {
        let to = planned.to;
        let replicas = &state.regions.get(region)?.replicas;
        let kept = replicas.iter().copied().filter(|node| Some(*node) != planned.from);
        let wanted: BTreeSet<NodeId> = kept.chain([to]).collect();
        // A former leader does not know who votes now.
        let leader = view.leader_of(*region);
        let leader = leader.filter(|(_, _, reported)| now.saturating_duration_since(*reported) <= lease);
        let voters = leader.map(|(_, report, _)| report.voters).unwrap_or_default();
        let is_gone = state.nodes.get(&to).is_none_or(|node| node.state == NodeState::Dead);
        let given_up = if voters == wanted || planted(Bug::ReplicaCountedEarly) {
            None
        } else if is_gone && !voters.is_empty() && !voters.contains(&to) {
            afdg_types::sometimes!("move: is given up for a dead node");
            Some(format!("node {to} is dead"))
        } else {
            return None;
        };
        Some(Command::EndMove(EndMove { region: *region, to, given_up, at_ms }))
    })
}

/// Returns a command that starts the next move of a replica.
pub(crate) fn next_move(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    // A new leader knows the condition of the nodes only after their heartbeats.
    if now.saturating_duration_since(view.since) <= lease {
        return None;
    }
    let PlannedMove { region, to, from, cause } =
        state.next_move(&conditions(state, view, now, lease, at_ms))?;
    Some(Command::StartMove(StartMove { region, to, from, cause, requested_by: None, at_ms }))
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
    let leaders = state.regions.keys().filter_map(|region| {
        view.leader_of(*region).filter(|(_, _, at)| is_recent(*at)).map(|(_, report, _)| (*region, report))
    });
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
        view.nodes
            .get(id)
            .is_none_or(|seen| !is_recent(seen.at) || seen.disk.is_short || seen.old_replicas.is_none())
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
        reports: reports.collect(),
        lagging: lagging.map(|(region, _)| *region).collect(),
        is_restoring: recent().any(|(_, seen)| restores(seen)),
        now_ms: at_ms,
    }
}

/// Returns `true` unless the region's leader reports a listed replica that does not follow closely.
fn all_follow(state: &CatalogState, region: RegionId, leader: &Report) -> bool {
    let is_listed =
        |node: u64| state.regions.get(&region).is_some_and(|held| held.replicas.contains(&NodeId(node)));
    leader.followers.iter().filter(|follower| is_listed(follower.node)).all(|follower| {
        follower.problem.is_empty()
            && follower.lag_entries <= FOLLOWER_LAG_ENTRIES_MAX
            && follower.silent_ms.is_some_and(|silent_ms| silent_ms <= FOLLOWER_SILENT_MS_MAX)
    })
}

//! The reconciler: proposes the changes that the catalog's leader makes on its own.
//!
//! It forms the cluster, places the regions, marks regions as ready, moves replicas between nodes, splits and
//! merges regions, records the addresses of catalog servers, and updates the states of nodes. It also keeps
//! cluster time.
//!
//! The reconciler has no input except the state. After every change and at every tick, it derives the next
//! command from the state and proposes it. Every command is checked again when it is applied, so a proposal
//! that is based on an outdated state changes nothing.

use crate::{
    config::{AccessConfig, Bootstrap},
    configured_rules::{next_admin, next_first_rule},
    format::{floor_problem, next_format},
    hindrances::Hindrance,
    log::CatalogLog,
    moves::{find_failure, next_move, next_move_end, next_recovery_end, next_repair_move},
    reach::data_of,
    services::{all_servers, has_room_for},
    shifts::{next_shift_step, received_bytes},
    soft::{Soft, View},
    time::TimeKeeper,
};
use afdg_catalog_machine::{
    CATALOG_ACTOR, CatalogState, ChangeApp, Command, EndMove, ForgetNode, FormCluster, Node, NodeState,
    NoteProgress, Outcome, PlacePerNode, PlaceRegions, PreferLeaders, PutServer, RegionPhase, RegionReady,
    Reply, SetNodeState,
};
use afdg_runtime::World;
use afdg_types::{ClusterId, apps::AppChange};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

/// Timeout of one proposal. The proposal may still take effect afterwards.
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// Maximum number of proposals per tick or change.
const PROPOSALS_MAX: usize = 10_000;
/// Interval at which cluster time and log lengths are replicated.
const NOTE_PROGRESS_EVERY_MS: u64 = 60_000;
/// Time after which a replaced node without replicas is removed from the catalog.
const FORGET_REPLACED_AFTER_MS: u64 = 24 * 60 * 60 * 1_000;
/// The units of limits of a cluster without a configured number of regions.
const REGIONS_DEFAULT: u16 = 64;

/// How long a node may be silent before its state changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    pub(crate) lease: Duration,
    pub(crate) dead_after: Duration,
}

pub(crate) struct Reconciler {
    pub(crate) log: Arc<dyn CatalogLog>,
    pub(crate) state: watch::Receiver<Arc<CatalogState>>,
    pub(crate) soft: Arc<Soft>,
    pub(crate) world: World,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) access: AccessConfig,
    pub(crate) patience: Patience,
    /// Id and address of this server.
    pub(crate) own: (u64, String),
    pub(crate) time: TimeKeeper,
    /// Ids of the configured catalog servers.
    pub(crate) first_servers: BTreeSet<u64>,
    /// The newest format version that this server can read.
    pub(crate) format_version: u32,
}

impl Reconciler {
    pub(crate) async fn run(mut self) {
        // Drawn once, so that a proposal with an unknown outcome is repeated with the same id.
        let cluster = ClusterId(self.world.entropy.random_name());
        let mut lead = self.log.lead();
        let mut state = self.state.clone();
        let period = (self.patience.lease / 4).max(Duration::from_millis(10));
        let mut tick = interval(period);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_go = Instant::now();
        let mut logged_problem = None;
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                _ = self.soft.changed() => {}
                changed = lead.changed() => if changed.is_err() { return },
                changed = state.changed() => if changed.is_err() { return },
            }
            // After a pause of this process, some received heartbeats may not have been read yet. So restart
            // all leases.
            if last_go.elapsed() > self.patience.lease / 2 {
                self.soft.forgive_silence(Instant::now());
            }
            self.go(&cluster).await;
            self.change_members().await;
            self.log_floor_problem(&mut logged_problem);
            last_go = Instant::now();
        }
    }

    /// Logs the servers with a program that is too old, whenever they differ from those in `logged`.
    fn log_floor_problem(&self, logged: &mut Option<String>) {
        let problem = self.soft.view().and_then(|view| floor_problem(&self.state.borrow(), &view));
        if let Some(new) = problem.as_ref().filter(|_| problem != *logged) {
            tracing::warn!("{new}");
        }
        *logged = problem;
    }

    /// Adds new catalog servers to the Raft group, and takes removed ones out.
    async fn change_members(&self) {
        let state = Arc::clone(&self.state.borrow());
        if !self.log.lead().borrow().is_mine || state.cluster.is_none() {
            return;
        }
        let members = self.log.members().into_iter().chain(state.servers.keys().copied());
        let wanted = members.filter(|server| !state.removed_servers.contains_key(server)).collect();
        if timeout(WRITE_LIMIT, self.log.approach_members(&wanted)).await.is_err() {
            tracing::debug!("a change of the catalog's members takes long");
        }
    }

    /// Proposes until nothing is left to propose, or a proposal fails.
    async fn go(&mut self, cluster: &ClusterId) {
        for _ in 0..PROPOSALS_MAX {
            let lead = *self.log.lead().borrow();
            if !lead.is_mine {
                return self.soft.end();
            }
            let now = Instant::now();
            self.soft.begin(lead.term, now);
            let Some(view) = self.soft.view() else { return };
            let state = Arc::clone(&self.state.borrow());
            self.time.set_servers(all_servers(&self.first_servers, &state).len());
            self.time.keep(&self.soft, &view, state.progress.time_ms, now);
            self.observe_moves(&state, &view, now);
            let at_ms = self.world.clock.now_ms();
            let next = next_first_rule(&state, &self.access, at_ms);
            let next = next.or_else(|| next_admin(&state, &self.access, at_ms));
            let next = next
                .or_else(|| next_command(&state, &view, now, self.patience, self.bootstrap, cluster, at_ms));
            let next = next.or_else(|| next_address(&state, &view, &self.own, at_ms));
            let next = next.or_else(|| {
                next_format(&state, &view, self.format_version, now, self.patience.dead_after, at_ms)
            });
            let next = next.or_else(|| next_expiry(&state, at_ms));
            let next = next.or_else(|| next_progress(&state, &view, self.time.now_ms()));
            let Some(command) = next else { return };
            self.note_failure(&command, &state, &view, now);
            if !self.propose(&command).await {
                return;
            }
        }
    }

    fn observe_moves(&self, state: &CatalogState, view: &View, now: Instant) {
        let moves = state.moves.iter().map(|(region, planned)| (*region, planned));
        let hindered =
            moves.filter(|moved| Hindrance::of_move(*moved, state, view, now, self.patience.lease).is_some());
        self.soft.change_hindrances(|hindrances| hindrances.observe(hindered, self.patience.dead_after, now));
    }

    /// Remembers a move or shift that `command` gives up, so that the same one is not planned again at once.
    fn note_failure(&self, command: &Command, state: &CatalogState, view: &View, now: Instant) {
        if let Command::EndMove(EndMove { region, to, given_up: Some(_), .. }) = command
            && let Some(planned) = state.moves.get(region)
            && let Some((_, true)) = find_failure((*region, planned), state, view, now, self.patience)
        {
            let pause = self.patience.dead_after;
            self.soft.change_hindrances(|hindrances| hindrances.note_failed_move(*region, *to, pause, now));
        } else if let Command::InterruptShift(interrupt) = command
            && let Some(shift) = state.shifts.iter().find(|shift| shift.number == interrupt.number)
        {
            let bytes = received_bytes(view, shift);
            self.soft.change_hindrances(|hindrances| hindrances.note_large_shift(shift.from, bytes, now));
        }
    }

    async fn propose(&self, command: &Command) -> bool {
        let bytes = match command.encode() {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::error!(%error, ?command, "a proposal of the catalog is broken");
                return false;
            }
        };
        match timeout(WRITE_LIMIT, self.log.write(bytes)).await {
            Ok(Ok(Outcome::Done(Reply::ProgressNoted | Reply::AppsChanged(_)))) => true,
            Ok(Ok(Outcome::Done(reply))) => {
                tracing::info!(?reply, "the catalog has changed its state");
                true
            }
            Ok(Ok(Outcome::Refused(refusal))) => {
                tracing::debug!(%refusal, ?command, "a proposal was overtaken");
                false
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, ?command, "a proposal failed");
                false
            }
            Err(_) => {
                tracing::debug!(?command, "a proposal takes long");
                false
            }
        }
    }
}

/// Returns the command that ends a deployment whose client has gone.
fn next_expiry(state: &CatalogState, at_ms: u64) -> Option<Command> {
    let mut open = state.apps.by_name.values().filter_map(|app| app.deployment.as_ref());
    let expired = open.find(|deployment| deployment.expires_ms <= at_ms)?;
    Some(Command::ChangeApp(ChangeApp {
        actor: CATALOG_ACTOR.to_owned(),
        reason: "the deployment has expired".to_owned(),
        app: expired.release.app.clone(),
        change: AppChange::Cancel { deployment: expired.id },
        types: Vec::new(),
        at_ms,
    }))
}

/// Returns the next command that the state requires.
fn next_command(
    state: &CatalogState,
    view: &View,
    now: Instant,
    patience: Patience,
    bootstrap: Bootstrap,
    cluster: &ClusterId,
    at_ms: u64,
) -> Option<Command> {
    if state.cluster.is_none() {
        let Bootstrap { regions, replicas, .. } = bootstrap;
        return Some(Command::FormCluster(FormCluster {
            cluster: cluster.clone(),
            regions: if regions == 0 { REGIONS_DEFAULT } else { regions },
            replicas,
            at_ms,
        }));
    }
    if let Some(command) = next_node_state(state, view, now, patience, at_ms) {
        return Some(command);
    }
    if state.is_below_floor() {
        return None;
    }
    if !state.is_placed() {
        return next_placement(state, bootstrap, at_ms);
    }
    let creating = state.regions.iter().filter(|(_, region)| region.phase == RegionPhase::Creating);
    // Until an entry is committed, the leader's disk may be the only one that knows the group.
    let formed = creating
        .map(|(id, _)| *id)
        .find(|id| view.leader_of(*id).is_some_and(|(_, report, _)| report.applied_index > 0));
    if let Some(region) = formed {
        return Some(Command::RegionReady(RegionReady { region, at_ms }));
    }
    let leaders = || Some(Command::PreferLeaders(PreferLeaders { leaders: state.next_leaders()?, at_ms }));
    next_recovery_end(state, view, now, patience.lease, at_ms)
        .or_else(|| next_move_end(state, view, now, patience, at_ms))
        .or_else(|| next_repair_move(state, view, now, patience.lease, at_ms))
        .or_else(leaders)
        .or_else(|| next_shift_step(state, view, now, patience.lease, at_ms))
        .or_else(|| next_move(state, view, now, patience.lease, at_ms))
        .or_else(|| next_forgotten(state, at_ms))
}

/// Returns a command that places the regions of a new cluster.
fn next_placement(state: &CatalogState, bootstrap: Bootstrap, at_ms: u64) -> Option<Command> {
    let nodes_min = bootstrap.nodes;
    let usable = state.nodes.iter().filter(|(id, node)| state.takes_replicas(**id, node));
    if usable.count() < usize::try_from(nodes_min).unwrap_or(usize::MAX).max(1) {
        return None;
    }
    // Another leader may have formed the cluster with another configuration.
    let is_default = bootstrap.regions == 0 && state.cluster.as_ref()?.regions_wanted == REGIONS_DEFAULT;
    Some(match is_default {
        true => Command::PlacePerNode(PlacePerNode { nodes_min, at_ms }),
        false => Command::PlaceRegions(PlaceRegions { nodes_min, at_ms }),
    })
}

/// Returns a command that removes a replaced node from the catalog after [`FORGET_REPLACED_AFTER_MS`]. Until then, the
/// node can take its place again if its disk is found.
fn next_forgotten(state: &CatalogState, at_ms: u64) -> Option<Command> {
    let is_old = |node: &Node| {
        node.replaced_by.is_some() && at_ms.saturating_sub(node.changed_ms) >= FORGET_REPLACED_AFTER_MS
    };
    let mut old = state.nodes.iter().filter(|(_, node)| is_old(node));
    let (node, _) = old.find(|(id, _)| state.forgettable(**id).is_ok())?;
    Some(Command::ForgetNode(ForgetNode { node: *node, requested_by: None, at_ms }))
}

/// Returns a command for a catalog server whose current address is not in the replicated state. The address
/// of another server counts only after the leader has connected to it.
fn next_address(state: &CatalogState, view: &View, own: &(u64, String), at_ms: u64) -> Option<Command> {
    let reached = view.servers.iter().filter(|(id, seen)| view.is_reached(&data_of(**id), &seen.address));
    let others = reached.map(|(id, seen)| (*id, &seen.address));
    // A removed server returns only after a new start.
    let may_join = |server: &u64| match (state.removed_servers.get(server), view.servers.get(server)) {
        (None, _) => true,
        (Some(removed_ms), Some(seen)) => seen.started_ms.is_some_and(|started_ms| started_ms > *removed_ms),
        (Some(_), None) => false,
    };
    let others = others.filter(|(server, _)| may_join(server) && has_room_for(state, *server));
    let own = (own.0, &own.1);
    let mut known = std::iter::once(own).filter(|(server, _)| may_join(server)).chain(others);
    let (server, address) = known.find(|(id, address)| state.servers.get(id) != Some(*address))?;
    Some(Command::PutServer(PutServer { server, address: address.clone(), at_ms }))
}

/// Returns a command that records cluster time and log lengths. The next leader of the catalog needs them to
/// detect clocks and data that were set back.
///
/// Due once a minute, and immediately after a log length has decreased: an operator has accepted older data,
/// which the next leader would otherwise refuse.
fn next_progress(state: &CatalogState, view: &View, time_ms: Option<u64>) -> Option<Command> {
    let at_ms = time_ms?;
    let noted = &state.progress.log_records;
    let has_decreased = view.log_records.iter().any(|(node, records)| noted.get(node) > Some(records));
    if at_ms < state.progress.time_ms + NOTE_PROGRESS_EVERY_MS && !has_decreased {
        return None;
    }
    let changed = view.log_records.iter().filter(|(node, records)| noted.get(node) != Some(records));
    // The view still has the nodes that were forgotten in this term.
    let changed = changed.filter(|(node, _)| state.nodes.contains_key(node));
    let log_records = changed.map(|(node, records)| (*node, *records)).collect();
    Some(Command::NoteProgress(NoteProgress { log_records, at_ms }))
}

fn next_node_state(
    state: &CatalogState,
    view: &View,
    now: Instant,
    patience: Patience,
    at_ms: u64,
) -> Option<Command> {
    state.nodes.iter().filter(|(_, node)| node.replaced_by.is_none()).find_map(|(id, node)| {
        let seen = view.nodes.get(id).map(|seen| seen.at);
        let silent = now.saturating_duration_since(seen.map_or(view.since, |at| at.max(view.since)));
        let is_heard = seen.is_some_and(|at| now.saturating_duration_since(at) <= patience.lease);
        let is_back = is_heard && view.is_reached(&node.incarnation, &node.address);
        let is_cut_off = view.unreachable(&node.incarnation, &node.address).is_some();
        let to = match node.state {
            NodeState::Live | NodeState::Joining if silent > patience.lease => NodeState::Suspect,
            NodeState::Joining | NodeState::Suspect | NodeState::Dead if is_back => NodeState::Live,
            NodeState::Live if is_cut_off => NodeState::Joining,
            NodeState::Suspect if silent > patience.dead_after => NodeState::Dead,
            NodeState::Live | NodeState::Joining | NodeState::Suspect | NodeState::Dead => return None,
        };
        Some(Command::SetNodeState(SetNodeState { node: *id, from: node.state, to, at_ms }))
    })
}

#[cfg(test)]
mod tests;

//! Describes the problems of the cluster to operators, for the field `troubles` of the cluster's status. The
//! descriptions are based on recent reports and checks of each server, never on its configuration.

use super::{Core, cluster::ClusterView};
use crate::{
    announce::disk_report,
    format::floor_problem,
    node_names::{label, name_peers},
    reach::data_of,
    time::SERVER_SILENT,
};
use afdg_catalog_machine::{Conditions, Node, NodeState};
use afdg_proto::pb::{
    admin::{Trouble, trouble::Kind},
    internal::{DiskReport, FollowerReport},
};
use afdg_runtime::{Apart, CLOCK_OFF_MS_MAX};
use afdg_types::{NodeId, RegionId};
use std::time::Duration;

const MIB: u64 = 1024 * 1024;
/// Maximum number of reported problems.
const PROBLEMS_MAX: usize = 100;
/// A replica that has not followed its leader for this long is reported.
const NOT_FOLLOWED: Duration = Duration::from_secs(10);
/// A replica that lacks more entries than this is reported.
const LAG_ENTRIES_MAX: u64 = 10_000;

pub(crate) fn trouble(kind: Kind, text: String) -> Trouble {
    Trouble { text, kind: kind.into(), blocked_region: 0 }
}

/// Returns the first `max` lines. If there are more, adds a line with their number and the words `rest`.
pub(super) fn first_of(mut lines: impl Iterator<Item = String>, max: usize, rest: &str) -> Vec<String> {
    let mut first: Vec<_> = lines.by_ref().take(max).collect();
    match lines.count() {
        0 => {}
        more => first.push(format!("{more} {rest}")),
    }
    first
}

/// Returns the field `troubles` of the cluster's status, and the field `trouble_details`.
pub(super) fn to_wire(mut problems: Vec<Trouble>) -> (Vec<String>, Vec<Trouble>) {
    let texts = problems.iter().map(|problem| problem.text.clone());
    let texts = first_of(texts, PROBLEMS_MAX, "more problems; see 'afdg node list' and 'afdg region list'");
    problems.truncate(PROBLEMS_MAX);
    (texts, problems)
}

/// The state of another catalog server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerState {
    Follower,
    /// The server has not announced itself recently.
    Silent,
    /// This leader has not led for long enough to tell.
    Unknown,
}

impl ClusterView {
    /// Returns the state of another catalog server.
    pub(super) fn state_of(&self, server: u64) -> ServerState {
        let announced_at = self.soft.servers.get(&server).map(|seen| seen.at);
        match announced_at {
            Some(at) if self.since(at) < SERVER_SILENT => ServerState::Follower,
            Some(_) => ServerState::Silent,
            None if self.since(self.soft.since) < SERVER_SILENT => ServerState::Unknown,
            None => ServerState::Silent,
        }
    }

    /// Returns the reason why a node that sends heartbeats does not count as live: the catalog's leader can't
    /// connect to the node's advertised address.
    pub(super) fn address_problem(&self, id: NodeId, node: &Node) -> Option<String> {
        let sends_heartbeats = self.soft.nodes.get(&id).is_some_and(|seen| self.since(seen.at) <= self.lease);
        let why = self.soft.unreachable(&node.incarnation, &node.address)?;
        (sends_heartbeats && node.replaced_by.is_none()).then(|| {
            format!("it can't be reached at {}, its advertised address ('advertise'): {why}", node.address)
        })
    }
}

impl Core {
    /// Describes the cluster's problems: first old programs, a restore and shifts, then those of catalog servers, the `lags` of routing
    /// tables, and those of region nodes and of replicas.
    pub(super) fn problems(
        &self,
        cluster: &ClusterView,
        conditions: &Conditions,
        lags: Vec<String>,
    ) -> Vec<Trouble> {
        let other_servers = self.servers().into_iter().filter(|server| *server != self.id);
        let server_problems = other_servers.flat_map(|server| self.problems_of_server(cluster, server));
        let own_clock = clock_problem(self.clock.ahead_ms().unwrap_or(0));
        let own_clock =
            own_clock.map(|problem| format!("the clock of catalog server {} is {problem}", self.id));
        let own_disk = disk_problem(self.id, &disk_report(&self.disk_space));
        let nodes = cluster.state.nodes.iter();
        let node_problems = nodes.flat_map(|(id, node)| problems_of_node(cluster, *id, node));
        let regions = cluster.state.regions.keys();
        let replica_problems = regions.flat_map(|region| problems_of_replicas(cluster, *region));
        floor_problem(&cluster.state, &cluster.soft)
            .map(|text| trouble(Kind::Unspecified, text))
            .into_iter()
            .chain(restore_problem(cluster).map(|text| trouble(Kind::UnfinishedRestore, text)))
            .chain(cluster.shift_problems())
            .chain(server_problems)
            .chain(
                self.problems_of_outsiders(cluster).into_iter().map(|text| trouble(Kind::Unspecified, text)),
            )
            .chain(self.reload_problems().into_iter().map(|text| trouble(Kind::FailingReload, text)))
            .chain(own_clock.map(|text| trouble(Kind::WrongClock, text)))
            .chain(own_disk)
            .chain(lags.into_iter().map(|text| trouble(Kind::LaggingRoutes, text)))
            .chain(node_problems)
            .chain(cluster.known().handler_problems())
            .chain(replica_problems.map(|text| trouble(Kind::LaggingReplica, text)))
            .chain(problems_of_room(cluster, conditions))
            .chain(super::holds::problems(&cluster.state).map(|text| trouble(Kind::Unspecified, text)))
            .collect()
    }

    /// Describes the problems of another catalog server.
    fn problems_of_server(&self, cluster: &ClusterView, server: u64) -> Vec<Trouble> {
        let address = self.addresses.of(server).unwrap_or_default();
        let mut problems = Vec::new();
        if cluster.state_of(server) == ServerState::Silent {
            let since = cluster.soft.servers.get(&server).map_or(cluster.soft.since, |seen| seen.at);
            let silent = cluster.since(since).as_secs();
            problems.push(trouble(
                Kind::Unspecified,
                format!("catalog server {server} ({address}) has not announced itself for {silent} s"),
            ));
        } else if cluster.state_of(server) == ServerState::Unknown {
            problems.push(trouble(Kind::Unspecified, format!(
                "catalog server {server} ({address}) has not announced itself to the catalog's new leader yet"
            )));
        } else if let Some(seen) = cluster.soft.servers.get(&server) {
            if let Some(why) = cluster.soft.unreachable(&data_of(server), &seen.address) {
                problems.push(trouble(Kind::Unspecified, format!(
                    "catalog server {server} can't be reached at {}, its own address in its 'peers': {why}",
                    seen.address
                )));
            }
            let clock = clock_problem(seen.clock_ahead_ms());
            let clock = clock.map(|problem| format!("the clock of catalog server {server} is {problem}"));
            problems.extend(clock.map(|text| trouble(Kind::WrongClock, text)));
            problems.extend(disk_problem(server, &seen.disk));
        }
        problems
    }
}

/// Describes a restore that runs or was interrupted.
fn restore_problem(cluster: &ClusterView) -> Option<String> {
    let (restoring, regions) = (cluster.regions_restoring(), cluster.state.regions.len());
    (restoring > 0).then(|| {
        format!(
            "the restore of a backup is not finished, so {restoring} of {regions} regions refuse messages; if 'afdg \
             restore' was interrupted, run it again"
        )
    })
}

/// Describes the problems of a region node: an unreachable address, a wrong clock and a full log.
fn problems_of_node(cluster: &ClusterView, id: NodeId, node: &Node) -> Vec<Trouble> {
    let name = label(&cluster.state, id);
    let address = cluster.address_problem(id, node).map(|why| format!("{name} is {}: {why}", node.state));
    let clock_ahead_ms = cluster.soft.nodes.get(&id).map_or(0, |seen| seen.clock_ahead_ms);
    let clock = clock_problem(clock_ahead_ms).map(|problem| format!("the clock of {name} is {problem}"));
    let seen = cluster.soft.nodes.get(&id).filter(|_| node.state == NodeState::Live);
    let log = seen.and_then(|seen| {
        let region = *seen.regions_filling_log.first()?;
        let why = match cluster.leader_of(region) {
            Some(_) => "its checkpoints are behind, or its rows are being copied",
            None => "it has no leader",
        };
        Some(format!(
            "{name} refuses writes, because its log has {} MiB. Region {region} keeps the oldest entries: {why}",
            seen.wal_bytes / MIB
        ))
    });
    let problems = [(Kind::Unspecified, address), (Kind::WrongClock, clock), (Kind::Unspecified, log)];
    problems.into_iter().filter_map(|(kind, text)| Some(trouble(kind, text?))).collect()
}

/// Describes the repairs and drains that wait for disk space.
fn problems_of_room(cluster: &ClusterView, conditions: &Conditions) -> impl Iterator<Item = Trouble> {
    cluster.state.moves_without_room(conditions).into_iter().map(|(region, bytes)| {
        let text = format!(
            "region {region} needs a new replica, but no node has room for its {} MiB: enlarge a disk, or add a node",
            bytes.div_ceil(MIB)
        );
        Trouble { text, blocked_region: region.0, ..Trouble::default() }
    })
}

/// Describes the replicas of a region that don't follow its leader.
fn problems_of_replicas(cluster: &ClusterView, region: RegionId) -> Vec<String> {
    let Some((leader, report)) = cluster.leader_of(region) else { return Vec::new() };
    let problems = report.followers.iter().filter_map(|follower| {
        let problem = not_followed(follower)?;
        let (node, leader) = (label(&cluster.state, NodeId(follower.node)), label(&cluster.state, leader));
        let why = [&follower.copy_problem, &follower.problem].into_iter().find(|why| !why.is_empty());
        let why = name_peers(&cluster.state, why.map_or("no reason known", String::as_str));
        Some(format!("the replica of region {region} on {node} {problem}; its leader, {leader}, says: {why}"))
    });
    problems.collect()
}

/// Says how far a replica is behind its leader, if that is a problem.
fn not_followed(follower: &FollowerReport) -> Option<String> {
    if follower.is_copying {
        return None;
    }
    match follower.silent_ms.map(Duration::from_millis) {
        None => {
            (!follower.problem.is_empty()).then(|| "has not followed since the leader was elected".to_owned())
        }
        Some(silent) if silent >= NOT_FOLLOWED => {
            Some(format!("has not followed for {} s", silent.as_secs()))
        }
        Some(_) if !follower.copy_problem.is_empty() => Some("can't copy the region's rows".to_owned()),
        Some(_) if follower.lag_entries > LAG_ENTRIES_MAX => {
            Some(format!("lacks {} entries", follower.lag_entries))
        }
        Some(_) => None,
    }
}

/// Describes a lack of disk space on a catalog server. For region nodes, the status contains a count instead.
fn disk_problem(server: u64, disk: &DiskReport) -> Option<Trouble> {
    let free_mib = disk.free_bytes / MIB;
    disk.is_short.then(|| {
        let text = format!("the disk of catalog server {server} is nearly full: {free_mib} MiB are free. Make room, or it stops");
        trouble(Kind::FullDisk, text)
    })
}

/// Describes a wall clock that differs too much from cluster time.
fn clock_problem(ahead_ms: i64) -> Option<String> {
    let is_off = ahead_ms.unsigned_abs() > CLOCK_OFF_MS_MAX;
    is_off.then(|| format!("{} the cluster's time; set it. Until then it is corrected", Apart(ahead_ms)))
}

//! Raises the format version of a cluster that is below the floor: a new one, or one whose data is from an old release.
//!
//! Above the floor, only an operator raises it, because that makes a rollback impossible.

use crate::soft::View;
use afdg_catalog_machine::{CatalogState, Command, FIRST_FORMAT_VERSION, NodeState, RaiseFormat};
use afdg_types::limits::FORMAT_VERSION_MIN;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the command that raises a cluster below the floor, once all servers can read the floor. A new cluster has no
/// release to go back to, so it gets the newest version that they can read.
///
/// `own` is the newest version that this server can read. Like a node, a catalog server no longer counts after
/// `dead_after` of silence: nothing is served until the raise, so a lost server must not prevent it.
pub(crate) fn next_format(
    state: &CatalogState,
    view: &View,
    own: u32,
    now: Instant,
    dead_after: Duration,
    at_ms: u64,
) -> Option<Command> {
    if !state.is_below_floor() {
        return None;
    }
    let is_recent = |at: Instant| now.saturating_duration_since(at) <= dead_after;
    // A server that was removed may still announce itself, and this one never does.
    let others = state.servers.keys().filter_map(|server| view.servers.get(server));
    if others.clone().count() + 1 < state.servers.len() && is_recent(view.since) {
        return None;
    }
    let versions = others.filter(|seen| is_recent(seen.at)).map(|seen| seen.format_version);
    let readable = versions.fold(state.nodes_format_version()?.min(own), u32::min);
    let version = if state.format_version() == FIRST_FORMAT_VERSION { readable } else { FORMAT_VERSION_MIN };
    (readable >= FORMAT_VERSION_MIN).then_some(Command::RaiseFormat(RaiseFormat { version, at_ms }))
}

/// Names the servers whose programs can't read the floor. Returns `None` if there are none.
pub(crate) fn floor_problem(state: &CatalogState, view: &View) -> Option<String> {
    let servers = state.servers.keys().filter_map(|id| Some((id, view.servers.get(id)?)));
    let servers = servers.map(|(id, seen)| (format!("catalog server {id}"), seen.format_version));
    let nodes = state.nodes.values().filter(|node| node.state != NodeState::Dead);
    let nodes = nodes.map(|node| (node.name.clone(), node.format_version));
    let older = servers.chain(nodes).filter(|(_, version)| *version < FORMAT_VERSION_MIN);
    let names = older.map(|(name, _)| name).collect::<Vec<_>>().join(", ");
    let effect = if state.is_below_floor() { "nothing is served" } else { "the cluster is at risk" };
    (!names.is_empty())
        .then(|| format!("{effect} until these servers are started with this program: {names}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soft::Soft;
    use afdg_catalog_machine::{Cluster, Node};
    use afdg_proto::pb::internal::AnnounceRequest;
    use afdg_types::{ClusterId, NodeId};

    const DEAD_AFTER: Duration = Duration::from_secs(60);
    const NEWEST: u32 = FORMAT_VERSION_MIN + 1;

    /// Returns a cluster with two catalog servers, and with nodes in these states and with these programs.
    fn cluster(format_version: u32, nodes: &[(NodeState, u32)]) -> CatalogState {
        let id = ClusterId("c".to_owned());
        let node = |(id, &(state, format_version))| {
            let node = Node {
                name: format!("n{id}"),
                incarnation: String::new(),
                address: String::new(),
                zone: String::new(),
                state,
                registered_ms: 0,
                changed_ms: 0,
                types: Default::default(),
                format_version,
                replaced_by: None,
            };
            (NodeId(id), node)
        };
        CatalogState {
            cluster: Some(Cluster {
                id,
                format_version,
                regions_wanted: 1,
                replicas_wanted: 1,
                formed_ms: 0,
            }),
            nodes: (1..).zip(nodes).map(node).collect(),
            servers: [(1, "c1:1".to_owned()), (2, "c2:1".to_owned())].into(),
            ..CatalogState::default()
        }
    }

    /// Returns the view of a leader to which server 2 has announced this program.
    fn view_with(format_version: u32) -> View {
        let soft = Soft::default();
        let announced = AnnounceRequest { server: 2, format_version, ..Default::default() };
        soft.announced(1, announced, 0, None, Instant::now());
        soft.view().unwrap()
    }

    fn raised(state: &CatalogState, view: &View, after: Duration) -> Option<u32> {
        match next_format(state, view, NEWEST, view.since + after, DEAD_AFTER, 1)? {
            Command::RaiseFormat(raise) => Some(raise.version),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_cluster_gets_the_newest_version_and_an_old_one_the_floor() {
        let after = |version, node, server| {
            raised(&cluster(version, &[(NodeState::Live, node)]), &view_with(server), Duration::ZERO)
        };
        assert_eq!(after(1, NEWEST, NEWEST), Some(NEWEST));
        assert_eq!(after(1, NEWEST, FORMAT_VERSION_MIN), Some(FORMAT_VERSION_MIN));
        assert_eq!(after(12, NEWEST, NEWEST), Some(FORMAT_VERSION_MIN));
        assert_eq!(after(FORMAT_VERSION_MIN, NEWEST, NEWEST), None);
        assert_eq!([after(12, 12, NEWEST), after(12, NEWEST, 19), after(1, 19, NEWEST)], [None; 3]);
    }

    #[test]
    fn a_lost_server_delays_the_raise_until_it_counts_as_dead() {
        let state = cluster(12, &[(NodeState::Live, NEWEST), (NodeState::Dead, 12)]);
        for view in [View::new(Instant::now()), view_with(12)] {
            assert_eq!(raised(&state, &view, DEAD_AFTER), None);
            assert_eq!(raised(&state, &view, 2 * DEAD_AFTER), Some(FORMAT_VERSION_MIN));
        }
    }

    #[test]
    fn the_servers_with_an_old_program_are_named() {
        let nodes = [(NodeState::Live, NEWEST), (NodeState::Suspect, 12), (NodeState::Dead, 12)];
        assert_eq!(
            floor_problem(&cluster(12, &nodes), &view_with(12)).unwrap(),
            "nothing is served until these servers are started with this program: catalog server 2, n2"
        );
        assert_eq!(floor_problem(&cluster(12, &nodes[..1]), &view_with(NEWEST)), None);
    }
}

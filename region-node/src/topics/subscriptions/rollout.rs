//! Keeps a reader from skipping a record that a newer program takes.
//!
//! The routes describe a type as the last node has registered it, which can be an old node that has restarted.

use afdg_catalog_client::Routes;
use afdg_types::{GridError, NodeId, ProgramVersions, Reason};

/// Returns `true` if another live node may have declarations of the type that this `node`, which hosts `own`, can't know.
pub(super) fn is_behind(routes: &Routes, node: NodeId, own: &ProgramVersions, agent_type: &str) -> bool {
    let newest_of = |program: &ProgramVersions| program.get(agent_type)?.numbers.last().copied();
    // The routes may still describe this node's previous program.
    let is_other_live = |id: &NodeId| *id != node && routes.nodes.get(id).is_some_and(|other| other.live);
    let others = routes.programs.iter().filter(|(id, _)| is_other_live(id));
    let versions: Vec<u32> = others.filter_map(|(_, program)| newest_of(program)).collect();
    // Without the type, a node has only the registered declarations, which can be the oldest ones.
    let known = newest_of(own).or(versions.iter().min().copied());
    known < versions.iter().max().copied()
}

/// Returns the error of a reader that [is behind](is_behind), and would skip the record at `offset`.
pub(super) fn held(agent_type: &str, offset: u64) -> GridError {
    let text = format!(
        "the record at offset {offset} is held, because only a newer version of {agent_type} on other nodes may take \
         it; finish the deployment or roll it back"
    );
    GridError::new(Reason::NotReady, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_catalog_client::RouteNode;
    use afdg_types::HostedVersions;
    use std::sync::Arc;

    fn program(newest: u32) -> ProgramVersions {
        [("t.Sum".to_owned(), HostedVersions { numbers: (1..=newest).collect(), is_eager: false })].into()
    }

    /// `nodes` has the newest version of the nodes from 1 on, and whether they are live. Version 0 lacks the type.
    fn first_is_behind(own: u32, nodes: &[(u32, bool)]) -> bool {
        let mut routes = Routes::default();
        for (id, &(newest, live)) in (1..).map(NodeId).zip(nodes) {
            routes.nodes.insert(id, RouteNode { name: String::new(), address: String::new(), live });
            routes.programs.insert(id, Arc::new(program(newest)));
        }
        is_behind(&routes, NodeId(1), &program(own), "t.Sum")
    }

    #[test]
    fn a_node_is_behind_only_while_another_live_one_has_a_newer_version() {
        assert!(first_is_behind(1, &[(1, true), (2, true)]));
        assert!(!first_is_behind(2, &[(2, true), (1, true)]));
        assert!(!first_is_behind(2, &[(1, true), (2, true)]));
        assert!(!first_is_behind(1, &[(2, true), (2, false), (1, true)]));
        assert!(first_is_behind(0, &[(0, true), (1, true), (2, true)]));
        assert!(!first_is_behind(0, &[(0, true), (2, true), (2, true)]));
    }
}

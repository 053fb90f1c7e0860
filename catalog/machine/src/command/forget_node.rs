//! Removes a node without replicas from the catalog. Its data can't be used to join again.

use super::{record_action::check_who_and_why, start_move::RequestedBy};
use crate::{AuditRecord, CATALOG_ACTOR, CatalogState, NodeState, Refusal, Reply};
use afdg_types::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetNode {
    pub node: NodeId,
    /// `None` if the catalog itself has decided this.
    pub requested_by: Option<RequestedBy>,
    pub at_ms: u64,
}

impl ForgetNode {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { node, requested_by, at_ms } = self;
        if let Some(RequestedBy { actor, reason }) = &requested_by {
            check_who_and_why(actor, reason)?;
        }
        let forgotten = state.forgettable(node)?;
        for id in &forgotten {
            state.nodes.remove(id);
            state.drains.remove(id);
            state.versions.remove(id);
            state.progress.log_records.remove(id);
        }
        let (actor, reason) = match requested_by {
            Some(RequestedBy { actor, reason }) => (actor, reason),
            None => (CATALOG_ACTOR.to_owned(), "another node has replaced it".to_owned()),
        };
        let ids: Vec<String> = forgotten.iter().map(NodeId::to_string).collect();
        let action = format!("forget node {}", ids.join(", "));
        state.audit(AuditRecord { index, at_ms, actor, reason, action });
        Ok(Reply::Recorded { index })
    }
}

impl CatalogState {
    /// Returns `node` and the nodes that it has replaced, which are forgotten together. Returns an error if one of
    /// them has replicas, or if `node` may still run.
    pub fn forgettable(&self, node: NodeId) -> Result<Vec<NodeId>, Refusal> {
        let known = self.nodes.get(&node).ok_or(Refusal::UnknownNode { node })?;
        if matches!(known.state, NodeState::Live | NodeState::Joining) {
            return Err(Refusal::NodeRuns { node, state: known.state });
        }
        let mut forgotten = vec![node];
        let mut next = 0;
        while let Some(by) = forgotten.get(next).copied() {
            if self.has_replicas(by) {
                return Err(Refusal::NodeHasReplicas { node: by });
            }
            let replaced = self.nodes.iter().filter(|(_, node)| node.replaced_by == Some(by));
            forgotten
                .extend(replaced.map(|(id, _)| *id).filter(|id| !forgotten.contains(id)).collect::<Vec<_>>());
            next += 1;
        }
        Ok(forgotten)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let forget = ForgetNode { node: NodeId(5), requested_by: None, at_ms: 1_700_000_000_000 };
        assert_frozen(Command::ForgetNode(forget), "0110050080d095ffbc31");
    }
}

//! Stores the versions of agent types that a region node has reported in a heartbeat.

use crate::{CatalogState, Node, Refusal, Reply};
use afdg_types::{NodeId, ProgramVersions, limits::TYPE_VERSIONS_MAX};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNodeVersions {
    pub node: NodeId,
    pub versions: ProgramVersions,
}

impl SetNodeVersions {
    /// Returns `true` if the command has versions for exactly the types that the node has registered.
    pub fn fits(&self, node: &Node) -> bool {
        self.versions.keys().eq(&node.types)
            && self.versions.values().all(|hosted| (1..=TYPE_VERSIONS_MAX).contains(&hosted.numbers.len()))
    }

    pub(crate) fn apply(self, state: &mut CatalogState) -> Result<Reply, Refusal> {
        if !self.fits(state.node_mut(self.node)?) {
            let problem = "don't match the agent types that the node has registered".to_owned();
            return Err(Refusal::Invalid { field: "versions", problem });
        }
        state.versions.insert(self.node, Arc::new(self.versions));
        Ok(Reply::VersionsSet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};
    use afdg_types::HostedVersions;

    #[test]
    fn the_bytes_are_frozen() {
        let versions = [("a".to_owned(), HostedVersions { numbers: [2, 3].into(), is_eager: true })].into();
        assert_frozen(
            Command::SetNodeVersions(SetNodeVersions { node: NodeId(7), versions }),
            "01160701016102020301",
        );
    }
}

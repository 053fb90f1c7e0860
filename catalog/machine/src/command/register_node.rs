//! Registers a region node that has started.
//!
//! A node is identified by its data. The incarnation, which is created together with the data folder, decides
//! which node is registering:
//! - A known incarnation belongs to a known node, which keeps its id. Its name must be unchanged, so that a
//!   node never starts on the data of another one.
//! - A new incarnation is a new node with a new id, even if its name is known. In that case the node has lost
//!   its disk, and with it its Raft vote and log, so it must not continue under the old id. The node with the
//!   old id is marked dead. Its replicas stay listed until they are replaced. While that node is live or
//!   joining, the registration is refused: two running nodes must not share a name.
//! - A node is live only after the catalog has connected to it at its announced address. Until then it is
//!   joining. A node that was live at the same address stays live.
//! - A replaced node that registers again has its disk back. It gets its name and id back, and the node that
//!   replaced it is marked dead.
//!
//! The node describes its agent types, except for those that the current release of an app has.

use crate::{
    AgentType, CatalogState, Node, NodeState, Refusal, Reply,
    limits::{NAME_BYTES_MAX, NODES_MAX, TYPE_BYTES_MAX, TYPE_METHODS_MAX, TYPES_BYTES_MAX, TYPES_MAX},
};
use afdg_types::{
    AgentRef, ClusterId, NodeId, check_advertised,
    planted::{Bug, planted},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterNode {
    /// Cluster to which the node's data belongs, or `None` for a new node.
    pub cluster: Option<ClusterId>,
    /// Id of the node to which the data belongs, or `None` for a new node.
    pub node: Option<NodeId>,
    pub name: String,
    pub incarnation: String,
    pub address: String,
    pub zone: String,
    pub types: Vec<AgentType>,
    /// Newest version of the replicated formats that the node can read.
    pub format_version: u32,
    pub at_ms: u64,
    /// The proposer has already connected to the node at this address.
    pub reached: bool,
}

impl RegisterNode {
    pub(crate) fn apply(self, state: &mut CatalogState) -> Result<Reply, Refusal> {
        let cluster = state.formed()?.id.clone();
        if let Some(claimed) = self.cluster.clone().filter(|claimed| *claimed != cluster) {
            return Err(Refusal::WrongCluster { claimed, own: cluster });
        }
        let needed = state.formed()?.format_version;
        if self.format_version < needed {
            return Err(Refusal::ProgramTooOld { given: self.format_version, needed });
        }
        self.check_texts()?;
        let id = self.decide_id(state)?;
        self.check_name(id, state)?;
        let types = self.types.iter().map(|t| t.name.clone()).collect();
        let is_deployed =
            |name: &str| state.apps.current_with(name).is_some() && !planted(Bug::RegistrationOverRelease);
        let own = self.types.into_iter().filter(|hosted| !is_deployed(&hosted.name)).collect();
        put_types(own, state)?;

        state.welcome_back(id);
        let known = state.nodes.get(&id);
        let was_live = known.filter(|node| node.state == NodeState::Live);
        let stays_live = was_live.is_some_and(|node| node.address == self.address);
        let new_state = if self.reached || stays_live { NodeState::Live } else { NodeState::Joining };
        let same_state = known.filter(|node| node.state == new_state);
        let changed_ms = same_state.map_or(self.at_ms, |node| node.changed_ms);
        for (other, namesake) in &mut state.nodes {
            if *other != id && namesake.name == self.name {
                replace(namesake, id, self.at_ms);
            }
        }
        state.node_id_last = state.node_id_last.max(id.0);
        state.nodes.insert(
            id,
            Node {
                name: self.name,
                incarnation: self.incarnation,
                address: self.address,
                zone: self.zone,
                state: new_state,
                registered_ms: self.at_ms,
                changed_ms,
                types,
                format_version: self.format_version,
                replaced_by: None,
            },
        );
        Ok(Reply::Registered { node: id, cluster })
    }

    fn check_texts(&self) -> Result<(), Refusal> {
        check_text("name", &self.name, 1, NAME_BYTES_MAX)?;
        check_text("incarnation", &self.incarnation, 1, NAME_BYTES_MAX)?;
        check_address(&self.address)?;
        check_text("zone", &self.zone, 0, NAME_BYTES_MAX)
    }

    /// Refuses a new node if another node of the same name is live or joining.
    fn check_name(&self, id: NodeId, state: &CatalogState) -> Result<(), Refusal> {
        if state.nodes.contains_key(&id) {
            return Ok(());
        }
        let mut nodes = state.nodes.iter();
        let is_up = |node: &Node| matches!(node.state, NodeState::Live | NodeState::Joining);
        let namesake = nodes.find(|(_, node)| node.name == self.name && is_up(node));
        namesake.map_or(Ok(()), |(node, namesake)| {
            let (name, address) = (self.name.clone(), namesake.address.clone());
            Err(Refusal::NameInUse { name, node: *node, address })
        })
    }

    fn decide_id(&self, state: &CatalogState) -> Result<NodeId, Refusal> {
        let same_data = state.nodes.iter().find(|(_, node)| node.incarnation == self.incarnation);
        match (same_data, self.node) {
            (Some((id, node)), claimed) => {
                let right = node.name == self.name && claimed.is_none_or(|claimed| claimed == *id);
                let (name, given) = (node.name.clone(), self.name.clone());
                if right { Ok(*id) } else { Err(Refusal::DataOfAnotherNode { node: *id, name, given }) }
            }
            (None, Some(node)) => Err(Refusal::UnknownData { node }),
            (None, None) if state.nodes.len() >= NODES_MAX => {
                Err(Refusal::Full { what: "nodes", max: NODES_MAX })
            }
            (None, None) => Ok(NodeId(state.node_id_last + 1)),
        }
    }
}

fn replace(node: &mut Node, by: NodeId, at_ms: u64) {
    if node.state != NodeState::Dead {
        node.changed_ms = at_ms;
    }
    node.state = NodeState::Dead;
    node.replaced_by = Some(by);
}

/// Checks an address that a server announces to others.
pub(super) fn check_address(address: &str) -> Result<(), Refusal> {
    check_advertised(address)
        .map_err(|error| Refusal::Invalid { field: "address", problem: format!("is wrong: {error}") })
}

fn check_text(field: &'static str, text: &str, min: usize, max: usize) -> Result<(), Refusal> {
    let invalid = |problem: String| Err(Refusal::Invalid { field, problem });
    if !(min..=max).contains(&text.len()) {
        return invalid(format!("must have {min} to {max} bytes; got {}", text.len()));
    }
    if text.chars().any(char::is_control) {
        return invalid("must hold no control characters".to_owned());
    }
    Ok(())
}

pub(super) fn put_types(types: Vec<AgentType>, state: &mut CatalogState) -> Result<(), Refusal> {
    let mut seen = BTreeSet::new();
    for agent_type in types {
        check_type(&agent_type)?;
        let name = agent_type.name.clone();
        if !seen.insert(name.clone()) {
            return Err(Refusal::InvalidType { name, problem: "is given twice".to_owned() });
        }
        if state.types.get(&name).is_none_or(|known| **known != agent_type) {
            state.types.insert(name, Arc::new(agent_type));
        }
    }
    if state.types.len() > TYPES_MAX {
        return Err(Refusal::Full { what: "agent types", max: TYPES_MAX });
    }
    if state.types.values().map(|t| t.size_bytes()).sum::<usize>() > TYPES_BYTES_MAX {
        return Err(Refusal::Full { what: "bytes of agent types", max: TYPES_BYTES_MAX });
    }
    Ok(())
}

fn check_type(agent_type: &AgentType) -> Result<(), Refusal> {
    // An agent type whose name is not valid in an `AgentRef` could never be called.
    let name_error = AgentRef::new(&agent_type.name, "key").err();
    let bytes = agent_type.size_bytes();
    let methods = agent_type.methods.len();
    let names: BTreeSet<&str> = agent_type.methods.iter().map(|method| method.name.as_str()).collect();
    let problem = if let Some(error) = name_error {
        format!("has no usable name: {error}")
    } else if bytes > TYPE_BYTES_MAX {
        format!("has {bytes} bytes of descriptors and names; at most {TYPE_BYTES_MAX} are allowed")
    } else if methods > TYPE_METHODS_MAX {
        format!("has {methods} methods; at most {TYPE_METHODS_MAX} are allowed")
    } else if names.len() != methods || names.contains("") {
        "has a method without a name, or two of one name".to_owned()
    } else {
        return Ok(());
    };
    let name = agent_type.name.chars().take(80).collect::<String>().escape_debug().to_string();
    Err(Refusal::InvalidType { name, problem })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Method, command::assert_frozen};
    use bytes::Bytes;

    #[test]
    fn stored_bytes_never_change() {
        assert_frozen(
            Command::RegisterNode(RegisterNode {
                cluster: Some(ClusterId("c1".to_owned())),
                node: Some(NodeId(3)),
                name: "node-3".to_owned(),
                incarnation: "i3".to_owned(),
                address: "h:1".to_owned(),
                zone: "z".to_owned(),
                types: vec![AgentType {
                    name: "a.B".to_owned(),
                    version: "0f".to_owned(),
                    descriptors: Bytes::from_static(b"\x01\x02"),
                    methods: vec![Method {
                        name: "M".to_owned(),
                        read_only: true,
                        key_field: 1,
                        request: "Q".to_owned(),
                        response: "R".to_owned(),
                    }],
                }],
                format_version: 1,
                at_ms: 1_700_000_000_000,
                reached: true,
            }),
            "0101010263310103066e6f64652d3302693303683a31017a0103612e4202306602010201014d0101015101520180d095ffbc3101",
        );
    }
}

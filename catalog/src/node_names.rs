//! Replaces the ids of region nodes by their names in texts for operators, who would take "node 3" for `node-3`.
//!
//! The names are inserted when a text leaves the catalog. The state machine has to keep ids in audit records, because
//! all programs must produce the same rows. Replication knows its peers only by id.

use afdg_catalog_machine::{AuditRecord, CATALOG_ACTOR, CatalogState};
use afdg_types::NodeId;

/// Beginnings of the audit actions that contain ids of nodes. Other actions quote clients, and stay as they are.
const ACTIONS_ON_NODES: [&str; 11] = [
    "add a replica ",
    "cancel the move ",
    "drain ",
    "end the drain ",
    "forget ",
    "give up the move ",
    "give up the new region ",
    "interrupt the shift ",
    "move region ",
    "recover region ",
    "transfer the lead ",
];

/// Returns a text that identifies a node. `id:3` is the notation that commands accept.
pub(crate) fn label(state: &CatalogState, id: NodeId) -> String {
    match state.nodes.get(&id) {
        Some(node) if node.replaced_by.is_none() => node.name.clone(),
        Some(node) => format!("{} (replaced, id:{id})", node.name),
        None => format!("node id:{id}"),
    }
}

/// Names each "node N" in a text of the state machine.
pub(crate) fn name_nodes(state: &CatalogState, text: &str) -> String {
    replace(text, "node ", |id| label(state, id))
}

/// Names each "server N" in a text about the replication of a region.
pub(crate) fn name_peers(state: &CatalogState, text: &str) -> String {
    replace(text, "server ", |id| label(state, id))
}

/// Marks each "node N" as an id, in a text that gives the name already.
pub(crate) fn mark_ids(text: &str) -> String {
    replace(text, "node ", |id| format!("node id:{id}"))
}

/// Names the nodes in an audit record. An operator's own words are never changed.
pub(crate) fn name_in_record(state: &CatalogState, mut record: AuditRecord) -> AuditRecord {
    if record.action.starts_with("forget ") {
        record.action = record.action.replace(", ", ", node ");
    }
    if ACTIONS_ON_NODES.iter().any(|start| record.action.starts_with(start)) {
        record.action = name_nodes(state, &record.action);
        if record.actor == CATALOG_ACTOR {
            record.reason = name_nodes(state, &record.reason);
        }
    }
    record
}

fn replace(text: &str, noun: &str, label: impl Fn(NodeId) -> String) -> String {
    let mut parts = text.split(noun);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (word, rest) = part.split_at(part.find([' ', ',', ';', ':']).unwrap_or(part.len()));
        match word.parse() {
            Ok(id) => replaced.extend([&label(NodeId(id)), rest]),
            Err(_) => replaced.extend([noun, part]),
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_are_replaced() {
        assert_eq!(mark_ids("node 1, the node at node 10.0.0.1:7"), "node id:1, the node at node 10.0.0.1:7");
        let shown = |actor: &str, action: &str| {
            let (actor, action) = (actor.to_owned(), action.to_owned());
            let record = AuditRecord { index: 1, at_ms: 1, actor, action, reason: "node 1".to_owned() };
            let record = name_in_record(&CatalogState::default(), record);
            [record.action, record.reason]
        };
        assert_eq!(shown(CATALOG_ACTOR, "forget node 1, 2"), ["forget node id:1, node id:2", "node id:1"]);
        assert_eq!(shown("ann", "delete 1 agent: a.B/node 1"), ["delete 1 agent: a.B/node 1", "node 1"]);
    }
}

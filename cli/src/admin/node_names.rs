//! Translation between the names of region nodes and the ids that the API uses.
//!
//! Nodes get their ids in the order of registration, so `node-2` may have id 3. A bare number is therefore neither
//! shown nor accepted. Where no name identifies a node, its id is written as `id:3`.

use crate::failure::usage;
use afdg_proto::pb::admin::Node;

const ID_PREFIX: &str = "id:";

/// Returns the node that an argument names.
pub fn find<'a>(nodes: &'a [Node], given: &str) -> anyhow::Result<&'a Node> {
    let with_id = |id: &str| nodes.iter().find(|node| node.id.to_string() == id);
    if let Some(found) = current(nodes, given).or_else(|| with_id(given.strip_prefix(ID_PREFIX)?)) {
        return Ok(found);
    }
    let advice = match with_id(given) {
        Some(node) => format!("the node with this id is {}: give its name, or {ID_PREFIX}{given}", node.name),
        None => "see 'afdg node list'".to_owned(),
    };
    usage(format!("there is no region node '{given}'; {advice}"))
}

/// Returns the newest node of a name. It has replaced the others, whose disks were lost.
fn current<'a>(nodes: &'a [Node], name: &str) -> Option<&'a Node> {
    nodes.iter().filter(|node| node.name == name).max_by_key(|node| (!node.has_left, node.id))
}

/// Returns the name of a node, for JSON.
pub fn name(nodes: &[Node], id: u64) -> Option<&str> {
    nodes.iter().find(|node| node.id == id).map(|node| node.name.as_str())
}

/// Returns a text that identifies a node for people. The API uses id 0 for an unknown node.
pub fn label(nodes: &[Node], id: u64) -> String {
    match name(nodes, id).and_then(|name| current(nodes, name)) {
        Some(node) if node.id == id => node.name.clone(),
        Some(node) => format!("{} (replaced, {ID_PREFIX}{id})", node.name),
        None if id == 0 => "unknown".to_owned(),
        None => format!("{ID_PREFIX}{id}"),
    }
}

/// Splits a name before its final number. As a sort key, puts `node-2` before `node-10`.
pub fn numbered(name: &str) -> (String, Option<u64>) {
    let prefix = name.trim_end_matches(|character: char| character.is_ascii_digit());
    (prefix.to_owned(), name[prefix.len()..].parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_its_current_node_and_a_number_is_no_id() {
        let nodes = [(1, "a"), (2, "a"), (3, "2")].map(|(id, name)| Node {
            id,
            name: name.into(),
            ..Node::default()
        });
        assert_eq!(["a", "2", "id:1"].map(|given| find(&nodes, given).unwrap().id), [2, 3, 1]);
        assert!(["b", "1", "id:4"].iter().all(|given| find(&nodes, given).is_err()));
        assert_eq!([0, 1, 2, 4].map(|id| label(&nodes, id)), ["unknown", "a (replaced, id:1)", "a", "id:4"]);
        assert!(numbered("node-2") < numbered("node-10"));
    }
}

//! Reads the cluster's status, nodes and regions, for all commands that show or change them.

use super::node_names::{label, numbered};
use crate::{
    client::{Client, response_of_read},
    failure::usage,
    output::{entries, ids},
};
use afdg_proto::pb::admin::{
    GetStatusRequest, GetStatusResponse, ListNodesRequest, ListRegionsRequest, ListRegionsResponse, Node,
    Region,
};

pub async fn status(client: &Client) -> anyhow::Result<GetStatusResponse> {
    let status = client.cluster().get_status(GetStatusRequest {}).await;
    response_of_read(status, client, "read the grid's status")
}

/// Returns all region nodes, ordered by name.
pub async fn nodes(client: &Client) -> anyhow::Result<Vec<Node>> {
    let listed = client.cluster().list_nodes(ListNodesRequest {}).await;
    let mut nodes = response_of_read(listed, client, "list region nodes")?.nodes;
    nodes.sort_by_cached_key(|node| (numbered(&node.name), node.id));
    Ok(nodes)
}

/// Returns all regions, ordered by id.
pub async fn regions(client: &Client) -> anyhow::Result<Vec<Region>> {
    Ok(regions_with_changes(client).await?.regions)
}

/// Returns all regions, ordered by id, and the splits and merges that are not complete.
pub async fn regions_with_changes(client: &Client) -> anyhow::Result<ListRegionsResponse> {
    let listed = client.cluster().list_regions(ListRegionsRequest {}).await;
    let mut listed = response_of_read(listed, client, "list regions")?;
    listed.regions.sort_by_key(|region| region.id);
    Ok(listed)
}

/// Returns the region with this id.
pub fn find_region(regions: &[Region], id: u64) -> anyhow::Result<&Region> {
    if let Some(found) = regions.iter().find(|known| known.id == id) {
        return Ok(found);
    }
    let known: Vec<_> = regions.iter().map(|known| known.id).collect();
    usage(format!("there is no region {id}; there are: {}", ids(&known)))
}

/// Describes the move of the region's replica.
pub fn describe_move(region: &Region, nodes: &[Node]) -> String {
    let Some(planned) = region.r#move.as_ref() else { return "no move is in progress".to_owned() };
    let from = if planned.from_node == 0 {
        String::new()
    } else {
        format!(" from {}", label(nodes, planned.from_node))
    };
    let since = planned.started_ms_ago / 1_000;
    let copied = match region.followers.iter().find(|follower| follower.node == planned.to_node) {
        Some(follower) if !follower.is_copying && follower.silent_ms.is_some() => {
            format!("{} behind", entries(follower.lag_entries))
        }
        _ => "copying data".to_owned(),
    };
    let to = label(nodes, planned.to_node);
    let what = format!("a replica moves{from} to {to} for {since} s, because {}", planned.reason);
    match planned.obstacle.as_str() {
        "" => format!("{what}: {copied}"),
        obstacle => super::shifts::with_obstacle(what, obstacle),
    }
}

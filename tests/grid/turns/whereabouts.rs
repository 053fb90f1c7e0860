//! The regions of agents, and their leaders.

use afdg_agent::AgentRef;
use afdg_dev_grid::DevGrid;
use afdg_proto::pb::admin::{ListNodesRequest, ListRegionsRequest, cluster_client::ClusterClient};
use afdg_tests::{client::Client, until};
use afdg_types::Slot;
use anyhow::{Context, Result};

/// A region, and the name of its preferred leader. This node leads the region again whenever it is healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    pub region: u64,
    pub preferred: String,
}

pub async fn home_of(client: &Client, agent: &AgentRef) -> Result<Home> {
    let mut cluster = ClusterClient::new(client.channel());
    let nodes = cluster.list_nodes(ListNodesRequest {}).await?.into_inner().nodes;
    let regions = cluster.list_regions(ListRegionsRequest {}).await?.into_inner().regions;
    let slot = u32::from(Slot::of(agent).0);
    let mut here = regions
        .into_iter()
        .filter(|region| region.slots.iter().any(|range| (range.first..=range.last).contains(&slot)));
    let region = here.next().with_context(|| format!("nobody owns the slot of {agent}"))?;
    let preferred = nodes.into_iter().find(|node| region.replicas.first() == Some(&node.id));
    let preferred = preferred.with_context(|| format!("region {} has no replica", region.id))?.name;
    Ok(Home { region: region.id, preferred })
}

/// Waits until the region's preferred node leads. From then on, leadership moves only if this node stops.
pub async fn until_settled(grid: &DevGrid, home: &Home) -> Result<()> {
    until(&format!("{} leads region {}", home.preferred, home.region), async || {
        Ok(grid.leader_of(home.region).as_deref() == Some(&*home.preferred))
    })
    .await
}

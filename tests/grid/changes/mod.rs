//! New versions of agent types, backups, and handlers that wait for the outside world meanwhile.

mod backups;
mod evolving;
mod outside;
mod payment;
mod resumed;
mod topic_backups;
mod versions;

mod club {
    afdg_agent::include_agent!("club.v1");
}

pub use backups::restore_into;

use afdg_agent::{AgentType, NativeHost};
use afdg_dev_grid::DevGrid;
use afdg_proto::pb::admin::{ListTypesRequest, cluster_client::ClusterClient};
use afdg_tests::{PATIENCE, client::Client, until};
use anyhow::Result;
use std::sync::Arc;

/// Returns a program with accounts, counters, alarms and these types.
fn program(types: impl IntoIterator<Item = AgentType>) -> Arc<NativeHost> {
    let common = [afdg_example_bank::account(), afdg_example_counter::counter(), afdg_tests::alarm::alarm()];
    Arc::new(common.into_iter().chain(types).fold(NativeHost::new(), NativeHost::with))
}

/// Restarts nodes with another program, as a rolling update does.
pub async fn deploy(grid: &mut DevGrid, nodes: &[&str], program: &Arc<NativeHost>) -> Result<()> {
    for node in nodes {
        grid.drain_node(node).await?;
        grid.start_node_with(node, program.clone()).await?;
        grid.wait_until_ready(PATIENCE).await?;
    }
    Ok(())
}

/// Connects to a new grid, once the catalog knows the versions of all nodes.
async fn connect(grid: &DevGrid) -> Result<Client> {
    let client = Client::connect(&grid.endpoint()).await?;
    until("the nodes have reported their versions", async || {
        let types = ClusterClient::new(client.channel())
            .list_types(ListTypesRequest::default())
            .await?
            .into_inner()
            .types;
        Ok(types[0].versions.first().is_some_and(|version| version.nodes.len() == grid.node_names().len()))
    })
    .await?;
    Ok(client)
}

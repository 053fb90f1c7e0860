//! Region nodes that join, leave and lose their disks.

use crate::servers::{COUNTERS, add_everywhere, until_status};
use afdg_dev_grid::DevGrid;
use afdg_example_counter::v1::{Count, GetRequest};
use afdg_proto::pb::admin::{
    DrainNodesRequest, ForgetNodeRequest, GetStatusResponse, ListNodesRequest, ListRegionsRequest, Node,
    RecoverRegionRequest, Region, cluster_client::ClusterClient,
};
use afdg_tests::{PATIENCE, client::Client, grid};
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;

struct Admin(ClusterClient<Channel>);

impl Admin {
    async fn connect(grid: &DevGrid) -> Result<Self> {
        Ok(Self(ClusterClient::connect(grid.endpoint()).await?))
    }

    /// Returns the current node with this name.
    async fn node(&mut self, name: &str) -> Result<Node> {
        let nodes = self.0.list_nodes(ListNodesRequest {}).await?.into_inner().nodes;
        nodes.into_iter().rfind(|node| node.name == name).with_context(|| format!("there is no {name}"))
    }

    async fn regions(&mut self) -> Result<Vec<Region>> {
        Ok(self.0.list_regions(ListRegionsRequest {}).await?.into_inner().regions)
    }

    /// Recovers all regions from the replicas on one node.
    async fn recover_all(&mut self, survivor: u64) -> Result<()> {
        for region in self.regions().await? {
            let known =
                self.0.recover_region(recover(region.id, survivor, true)).await?.into_inner().replicas;
            ensure!(known.len() == 3, "{known:?}");
            self.0.recover_region(recover(region.id, survivor, false)).await?;
        }
        Ok(())
    }

    async fn drain(&mut self, node: u64) -> Result<()> {
        let request = DrainNodesRequest {
            nodes: vec![node],
            actor: "a test".to_owned(),
            reason: "a test".to_owned(),
            ..DrainNodesRequest::default()
        };
        self.0.drain_nodes(request).await?;
        Ok(())
    }

    /// Waits until the node has a number of replicas for which `holds` returns `true`.
    async fn until_replicas(&mut self, name: &str, holds: impl Fn(u32) -> bool) -> Result<()> {
        let give_up = Instant::now() + PATIENCE;
        while !holds(self.node(name).await?.replicas) {
            ensure!(Instant::now() < give_up, "{name} keeps its replicas: {:?}", self.regions().await?);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }
}

fn recover(region: u64, from_node: u64, dry_run: bool) -> RecoverRegionRequest {
    let because = || "a test".to_owned();
    RecoverRegionRequest {
        region,
        from_node,
        dry_run,
        accept_loss: false,
        actor: because(),
        reason: because(),
    }
}

async fn until_complete(grid: &DevGrid) -> Result<()> {
    let is_complete =
        |status: &GetStatusResponse| status.regions_under_replicated == 0 && status.replicas_moving == 0;
    until_status(grid, "all regions have three replicas", is_complete).await.map(drop)
}

/// Adds to all counters so that node-1 has the additions, and returns its id. Without node-3, every majority includes
/// node-1. The lag that the catalog reports would prove nothing, because it is as old as the last heartbeat.
async fn add_on_survivor(grid: &mut DevGrid, client: &Client, admin: &mut Admin) -> Result<u64> {
    grid.stop_node("node-3").await?;
    add_everywhere(client).await?;
    grid.start_node("node-3").await?;
    Ok(admin.node("node-1").await?.id)
}

async fn expect_everywhere(client: &Client, value: i64) -> Result<()> {
    for number in 0..COUNTERS {
        let request = GetRequest { counter: format!("c{number}") };
        let count: Count = client.call("/counter.v1.Counter/Get", request).await?;
        ensure!(count.value == value, "c{number} is {}, not {value}", count.value);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_follow_the_nodes_that_come_and_go() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    let (client, mut admin) = (Client::connect(&grid.endpoint()).await?, Admin::connect(&grid).await?);
    add_everywhere(&client).await?;

    let added = grid.add_node().await?;
    admin.until_replicas(&added, |replicas| replicas > 0).await?;
    add_everywhere(&client).await?;

    let drained = admin.node("node-1").await?;
    admin.drain(drained.id).await?;
    admin.until_replicas("node-1", |replicas| replicas == 0).await?;
    grid.drain_node("node-1").await?;
    add_everywhere(&client).await?;

    // The node gets a new id, and the replicas that it has lost.
    grid.lose_node("node-2").await?;
    add_everywhere(&client).await?;
    grid.start_node("node-2").await?;
    until_complete(&grid).await?;
    add_everywhere(&client).await?;
    expect_everywhere(&client, 5).await?;

    // The drained node has no replicas, but it may return while it is only suspect.
    let forget = ForgetNodeRequest {
        node: drained.id,
        actor: "a test".to_owned(),
        reason: "a test".to_owned(),
        ..ForgetNodeRequest::default()
    };
    admin.0.forget_node(forget).await?;
    let error = grid.start_node("node-1").await.err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(error.contains("start with an empty data folder"), "{error:?}");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_is_recovered_from_its_last_replica() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    let (client, mut admin) = (Client::connect(&grid.endpoint()).await?, Admin::connect(&grid).await?);
    let survivor = add_on_survivor(&mut grid, &client, &mut admin).await?;
    grid.lose_node("node-2").await?;
    grid.lose_node("node-3").await?;
    // A lost node may have reported the first entry of a new term, which counts until the node's lease has ended.
    let is_alone = |status: &GetStatusResponse| status.nodes_live == 1 && status.regions_with_leader == 0;
    until_status(&grid, "only node-1 is live, and no region has a leader", is_alone).await?;

    admin.recover_all(survivor).await?;
    add_everywhere(&client).await?;
    grid.start_node("node-2").await?;
    grid.start_node("node-3").await?;
    until_complete(&grid).await?;
    add_everywhere(&client).await?;
    expect_everywhere(&client, 3).await?;
    let refused = admin
        .0
        .recover_region(recover(1, survivor, false))
        .await
        .err()
        .map(|status| status.message().to_owned());
    ensure!(refused.as_ref().is_some_and(|why| why.contains("nothing to recover")), "{refused:?}");
    grid.stop().await;
    Ok(())
}

/// Nodes return with entries that the surviving replicas never had.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_return_after_a_recovery_are_replaced() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    let (client, mut admin) = (Client::connect(&grid.endpoint()).await?, Admin::connect(&grid).await?);
    let survivor = add_on_survivor(&mut grid, &client, &mut admin).await?;
    grid.stop_node("node-1").await?;
    add_everywhere(&client).await?;
    // Their terms become later than any that the survivor knows.
    for name in ["node-2", "node-3", "node-2"] {
        grid.stop_node(name).await?;
        grid.start_node(name).await?;
        add_everywhere(&client).await?;
    }
    grid.stop_node("node-2").await?;
    grid.stop_node("node-3").await?;
    grid.start_node("node-1").await?;
    until_status(&grid, "no region has a leader", |status| status.regions_with_leader == 0).await?;

    let give_up = Instant::now() + PATIENCE;
    while let Err(error) = admin.recover_all(survivor).await {
        ensure!(Instant::now() < give_up, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    add_everywhere(&client).await?;
    expect_everywhere(&client, 2).await?;
    grid.start_node("node-2").await?;
    grid.start_node("node-3").await?;
    until_complete(&grid).await?;
    // Without the survivor, the others know the same.
    grid.stop_node("node-1").await?;
    add_everywhere(&client).await?;
    expect_everywhere(&client, 3).await?;
    grid.stop().await;
    Ok(())
}

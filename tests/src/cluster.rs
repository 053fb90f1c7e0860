//! Queries the state of a grid, and moves leaders, replicas and slots, through the operators' API.

use crate::eventually;
use afdg_proto::pb::admin::{
    DrainNodesRequest, Follower, ListNodesRequest, ListRegionsRequest, ListRegionsResponse,
    MergeRegionsRequest, MoveReplicaRequest, Node, Region, SetSettingsRequest, SplitRegionRequest,
    TransferLeaderRequest, cluster_client::ClusterClient,
};
use afdg_types::SLOTS;
use anyhow::{Context, bail, ensure};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

/// Time limit for moving all leaders.
const MOVE_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for a drain to begin or end while the grid is disturbed.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for replacing the replicas of a lost disk.
const WHOLE_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for all pending splits and merges. A shift whose source has failed is refused after 30 s.
const SHIFTS_LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(100);
const ACTOR: &str = "a test";

pub struct Cluster {
    cluster: ClusterClient<Channel>,
}

impl Cluster {
    pub fn new(endpoint: &str) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(endpoint.to_owned())?.timeout(Duration::from_secs(10));
        Ok(Self { cluster: ClusterClient::new(endpoint.connect_lazy()) })
    }

    pub async fn regions(&self) -> anyhow::Result<Vec<Region>> {
        Ok(self.regions_and_changes().await?.regions)
    }

    /// Returns the regions, and the splits and merges that are not complete.
    pub async fn regions_and_changes(&self) -> anyhow::Result<ListRegionsResponse> {
        let listed = self.cluster.clone().list_regions(ListRegionsRequest {}).await;
        Ok(listed.context("the regions")?.into_inner())
    }

    /// Splits a region, waits for the end, and returns the id of the new region. Repeats the request while the catalog
    /// refuses it, as in a cluster that has just started.
    pub async fn split(&self, region: u64) -> anyhow::Result<u64> {
        let new = eventually(async || self.request_split(region).await).await?;
        eventually(async || {
            let ListRegionsResponse { regions, changes } = self.regions_and_changes().await?;
            let has_slots = |it: &Region| it.id == new && !it.slots.is_empty() && it.shift.is_none();
            let is_over = regions.iter().any(has_slots) && changes.iter().all(|change| change.region != new);
            ensure!(is_over, "region {region} is not split: {changes:?}, {regions:?}");
            Ok(new)
        })
        .await
    }

    /// Merges a region into another, or with 0 into those that the catalog chooses, and waits until it is removed.
    /// Repeats the request like [`split`](Self::split).
    pub async fn merge(&self, region: u64, into: u64) -> anyhow::Result<()> {
        eventually(async || self.request_merge(region, into).await).await?;
        eventually(async || {
            let regions = self.regions().await?;
            ensure!(regions.iter().all(|it| it.id != region), "region {region} is not merged: {regions:?}");
            Ok(())
        })
        .await
    }

    /// Asks the catalog once to split a region. Returns the id of the new region, which has no slots yet.
    pub async fn request_split(&self, region: u64) -> anyhow::Result<u64> {
        let (actor, reason) = (ACTOR.to_owned(), "to shift slots".to_owned());
        let request = SplitRegionRequest { region, dry_run: false, actor, reason };
        Ok(self.cluster.clone().split_region(request).await?.into_inner().new_region)
    }

    /// Asks the catalog once to merge a region.
    pub async fn request_merge(&self, region: u64, into: u64) -> anyhow::Result<()> {
        let (actor, reason) = (ACTOR.to_owned(), "to shift slots".to_owned());
        let request = MergeRegionsRequest { region, into, dry_run: false, actor, reason };
        self.cluster.clone().merge_regions(request).await?;
        Ok(())
    }

    /// Changes a cluster setting. Repeats the request while it fails.
    pub async fn set(&self, name: &str, value: u64) -> anyhow::Result<()> {
        let (actor, reason) = (ACTOR.to_owned(), "the test needs it".to_owned());
        let request =
            SetSettingsRequest { set: [(name.to_owned(), value)].into(), reset: Vec::new(), actor, reason };
        eventually(async || Ok(self.cluster.clone().set_settings(request.clone()).await.map(drop)?)).await
    }

    /// Waits until all splits and merges are complete, and checks that exactly one region has each slot.
    pub async fn until_shifted(&self) -> anyhow::Result<()> {
        let give_up = Instant::now() + SHIFTS_LIMIT;
        let is_settled = |region: &Region| region.shift.is_none() && !region.slots.is_empty();
        let regions = loop {
            match self.regions_and_changes().await {
                Ok(it) if it.changes.is_empty() && it.regions.iter().all(is_settled) => break it.regions,
                other => {
                    ensure!(Instant::now() < give_up, "shifts take more than {SHIFTS_LIMIT:?}: {other:?}")
                }
            }
            tokio::time::sleep(PAUSE).await;
        };
        let ranges = regions.iter().flat_map(|region| &region.slots);
        let mut slots: Vec<u32> = ranges.flat_map(|range| range.first..=range.last).collect();
        slots.sort_unstable();
        ensure!(slots.into_iter().eq(0..u32::from(SLOTS)), "some slots have no region, or two: {regions:?}");
        Ok(())
    }

    pub async fn node(&self, name: &str) -> anyhow::Result<Node> {
        let listed = self.cluster.clone().list_nodes(ListNodesRequest {}).await;
        let nodes = listed.context("the nodes")?.into_inner().nodes;
        nodes.into_iter().find(|node| node.name == name).with_context(|| format!("no node '{name}' is known"))
    }

    pub async fn name_of(&self, node: u64) -> anyhow::Result<String> {
        let listed = self.cluster.clone().list_nodes(ListNodesRequest {}).await;
        let nodes = listed.context("the nodes")?.into_inner().nodes;
        let found = nodes.into_iter().find(|known| known.id == node);
        Ok(found.with_context(|| format!("no node {node} is known"))?.name)
    }

    /// Returns the region node that leads the most regions, and their number.
    pub async fn busiest(&self, names: &[String]) -> anyhow::Result<(String, u32)> {
        let mut leads = Vec::new();
        for name in names {
            leads.push((name.clone(), self.node(name).await?.leaders));
        }
        leads.into_iter().max_by_key(|(_, leads)| *leads).context("no node is named")
    }

    /// Begins to drain a node, or ends that.
    pub async fn drain(&self, name: &str, undrain: bool) -> anyhow::Result<()> {
        let give_up = Instant::now() + DRAIN_LIMIT;
        while let Err(error) = self.try_drain(name, undrain).await {
            if Instant::now() > give_up {
                return Err(error.context(format!("{name} can't be drained or undrained")));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn try_drain(&self, name: &str, undrain: bool) -> anyhow::Result<()> {
        let nodes = vec![self.node(name).await?.id];
        let (actor, reason) = (ACTOR.to_owned(), "to move its replicas".to_owned());
        let request = DrainNodesRequest { nodes, undrain, dry_run: false, actor, reason };
        self.cluster.clone().drain_nodes(request).await?;
        Ok(())
    }

    /// Waits until every region has all its replicas and none is being moved. Only then may another disk be lost.
    pub async fn until_whole(&self, replicas: usize) -> anyhow::Result<()> {
        let give_up = Instant::now() + WHOLE_LIMIT;
        while !self.is_whole(replicas).await.unwrap_or(false) {
            if Instant::now() > give_up {
                bail!("some regions lack replicas or are being moved for {WHOLE_LIMIT:?}");
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn is_whole(&self, replicas: usize) -> anyhow::Result<bool> {
        /// Leaders hear their followers several times a second.
        const SILENT_MS_MAX: u64 = 1_000;
        let is_heard = |follower: &Follower| follower.silent_ms.is_some_and(|ms| ms < SILENT_MS_MAX);
        let is_whole = |region: &Region| {
            let heard = region.followers.iter().filter(|follower| is_heard(follower)).count();
            region.r#move.is_none() && region.replicas.len() == replicas && heard + 1 == replicas
        };
        Ok(self.regions().await?.iter().all(is_whole))
    }

    /// Asks the catalog to move a replica of a region to a node without one. The catalog may refuse, for example because
    /// another replica of the region is being moved. `place` is the region's index, modulo the number of regions.
    pub async fn move_replica(&self, place: usize) -> anyhow::Result<()> {
        let regions = self.regions().await?;
        let region = regions.get(place % regions.len().max(1)).context("there are no regions")?;
        let nodes = self.cluster.clone().list_nodes(ListNodesRequest {}).await?.into_inner().nodes;
        let other = nodes.iter().find(|node| node.state == "live" && !region.replicas.contains(&node.id));
        let from = region.replicas.get(place % region.replicas.len().max(1));
        if let (Some(from_node), Some(to_node)) = (from.copied(), other.map(|node| node.id)) {
            let (actor, reason) = (ACTOR.to_owned(), "to move a replica".to_owned());
            let region = region.id;
            let request = MoveReplicaRequest { region, from_node, to_node, dry_run: false, actor, reason };
            let _ = self.cluster.clone().move_replica(request).await;
        }
        Ok(())
    }

    /// Makes a node the leader of all regions. A replica that lags behind can't be elected, so the node then
    /// has all acknowledged data.
    pub async fn let_lead_all(&self, name: &str) -> anyhow::Result<()> {
        let give_up = Instant::now() + MOVE_LIMIT;
        loop {
            let why = match self.ask_to_lead(name).await {
                Ok(0) => return Ok(()),
                Ok(left) => format!("{left} regions are led by others"),
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() > give_up {
                bail!("{name} does not lead all regions within {MOVE_LIMIT:?}: {why}");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Requests the leadership of all regions that the node doesn't lead. Returns their number.
    async fn ask_to_lead(&self, name: &str) -> anyhow::Result<usize> {
        let node = self.node(name).await?.id;
        let regions = self.regions().await?;
        let others: Vec<_> = regions.iter().filter(|region| region.leader != node).collect();
        for region in &others {
            let request = TransferLeaderRequest {
                region: region.id,
                to_node: node,
                actor: ACTOR.to_owned(),
                reason: "to see that the node has all data".to_owned(),
            };
            // Ignore errors: the leader may have moved in the meantime. The next iteration checks it again.
            let _ = self.cluster.clone().transfer_leader(request).await;
        }
        Ok(others.len())
    }
}

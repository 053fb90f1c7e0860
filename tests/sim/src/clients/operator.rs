//! An operator who drains nodes, moves replicas, and splits and merges regions while the clients work.

use super::{Board, Stage};
use crate::{
    lasting::Lasting,
    plan::{Action, Shifts},
};
use afdg_proto::pb::admin::{
    CancelRegionChangesRequest, Cleanup, CreateTopicRequest, DeleteTopicRequest, DrainNodesRequest,
    ForgetNodeRequest, GetStatusRequest, ListNodesRequest, ListRegionsRequest, MergeRegionsRequest,
    MoveReplicaRequest, Node, RecoverRegionRequest, RecoverRegionResponse, Region, SetSettingsRequest,
    SplitRegionRequest, TopicLimits, TopicOptions, UpdateTopicRequest, UpgradeClusterRequest,
    cluster_client::ClusterClient, topics_client::TopicsClient,
};
use afdg_runtime::{World, channel_to};
use afdg_types::Role;
use std::{collections::BTreeSet, time::Duration};
use tonic::{Code, Request, transport::Channel};

const REPLICAS: usize = 3;
/// The operator splits no region if there are this many. Each one makes a simulation slower.
const REGIONS_MAX: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct Operator {
    world: World,
    cluster: ClusterClient<Channel>,
    topics: TopicsClient<Channel>,
    board: Board,
}

impl Operator {
    pub fn new(world: &World, endpoint: &str, board: Board) -> Self {
        let channel = channel_to(&world.net, Role::Extension, endpoint, Duration::from_secs(2));
        let channel = channel.expect("the address is well formed");
        let (cluster, topics) = (ClusterClient::new(channel.clone()), TopicsClient::new(channel));
        Self { world: world.clone(), cluster, topics, board }
    }

    fn random(&self, below: usize) -> usize {
        (self.world.entropy.random_u64() % below.max(1) as u64) as usize
    }

    fn pick<'a, T>(&self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.random(from.len()))
    }

    pub async fn run(mut self) {
        while !self.replace_early().await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.board.finish(Stage::Open).await;
        // The first placement waits while a node is drained, and until then no call can succeed.
        while self.board.stage() == Stage::Load
            && self.regions().await.is_none_or(|regions| regions.is_empty())
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        tokio::join!(self.clone().keep_acting(), self.clone().keep_reshaping());
        self.end_drains().await;
        self.board.finish(Stage::Settle).await;
        while !self.check_settled().await || self.has_old_replica().await != Some(false) {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        self.board.finish(Stage::Audit).await;
    }

    async fn keep_acting(mut self) {
        while self.board.stage() == Stage::Load {
            let pause_ms_max = self.board.plan.between_actions_ms as usize;
            tokio::time::sleep(Duration::from_millis(self.random(pause_ms_max) as u64)).await;
            self.act().await;
            self.upgrade().await;
        }
    }

    pub async fn keep_reshaping(mut self) {
        let shifts = self.board.plan.shifts;
        if shifts == Shifts::Planned {
            self.drain_any().await;
        }
        while shifts == Shifts::Requested && self.board.stage() == Stage::Load {
            self.reshape().await;
            tokio::time::sleep(Duration::from_millis(self.random(300) as u64)).await;
        }
    }

    /// Makes the catalog merge a region. It adds one again when the drain ends.
    async fn drain_any(&mut self) -> Option<()> {
        let nodes = self.nodes().await?;
        let (nodes, actor, reason) = (vec![self.pick(&nodes)?.id], actor(), actor());
        let request = DrainNodesRequest { nodes, undrain: false, dry_run: false, actor, reason };
        self.cluster.drain_nodes(limited(request)).await.ok()?;
        self.board.events.count("nodes drained");
        Some(())
    }

    /// Asks for a split or a merge. Refusals are expected, for example before the upgrade or during another change.
    async fn reshape(&mut self) -> Option<()> {
        let listed = self.cluster.list_regions(limited(ListRegionsRequest {})).await.ok()?.into_inner();
        // Mostly waits for earlier changes, because a merge may cancel a split.
        let regions = (listed.changes.is_empty() || self.random(8) == 0).then_some(listed.regions)?;
        let (region, actor, reason, dry_run) = (self.pick(&regions)?.id, actor(), actor(), false);
        if regions.len() <= 1 + self.random(REGIONS_MAX - 1) {
            self.cluster
                .split_region(limited(SplitRegionRequest { region, dry_run, actor, reason }))
                .await
                .ok()?;
            self.board.events.count("splits requested");
        } else {
            // 0 lets the catalog choose.
            let into = Some(self.pick(&regions)?.id).filter(|into| *into != region).unwrap_or(0);
            let request = MergeRegionsRequest { region, into, dry_run, actor, reason };
            self.cluster.merge_regions(limited(request)).await.ok()?;
            self.board.events.count("merges requested");
        }
        Some(())
    }

    /// Lets the catalog replace the replicas of dead nodes without a grace period.
    async fn replace_early(&mut self) -> bool {
        let set =
            [("replace_after_s".to_owned(), 0), ("moves_max".to_owned(), 1 + self.random(4) as u64)].into();
        let request = SetSettingsRequest { set, reset: Vec::new(), actor: actor(), reason: actor() };
        self.cluster.set_settings(limited(request)).await.is_ok()
    }

    pub async fn format_version(&mut self) -> Option<u32> {
        Some(self.cluster.get_status(limited(GetStatusRequest {})).await.ok()?.into_inner().format_version)
    }

    pub async fn create_topic(
        &mut self,
        name: &str,
        partitions: u32,
        retain_bytes: Option<u64>,
    ) -> Result<(), Code> {
        let (name, limits) = (name.to_owned(), Some(TopicLimits { retain_bytes, ..Default::default() }));
        let request = CreateTopicRequest {
            name,
            partitions,
            limits,
            actor: actor(),
            reason: actor(),
            ..Default::default()
        };
        self.topics.create_topic(limited(request)).await.map(drop).map_err(|status| status.code())
    }

    /// Creates a topic with one partition, which is compacted almost immediately. Returns `true` if it exists.
    pub async fn create_compacted(&mut self, name: &str) -> bool {
        let (name, options) = (name.to_owned(), Some(self.compaction()));
        let request = CreateTopicRequest {
            name,
            partitions: 1,
            options,
            actor: actor(),
            reason: actor(),
            ..Default::default()
        };
        let created = self.topics.create_topic(limited(request)).await;
        created.err().is_none_or(|status| status.code() == Code::AlreadyExists)
    }

    /// Returns `true` if the topic is compacted from now on.
    pub async fn compact(&mut self, name: &str) -> bool {
        let (name, options) = (name.to_owned(), Some(self.compaction()));
        let request =
            UpdateTopicRequest { name, options, actor: actor(), reason: actor(), ..Default::default() };
        self.topics.update_topic(limited(request)).await.is_ok()
    }

    fn compaction(&self) -> TopicOptions {
        TopicOptions {
            cleanup: Cleanup::Compact.into(),
            compact_after_ms: Some(self.random(200) as u64),
            compact_within_ms: Some(200 + self.random(800) as u64),
            tombstone_retain_ms: Some(self.random(3_000) as u64),
            ..Default::default()
        }
    }

    /// Recovers a region from its newest replica. Without a region, accepts the loss of slots.
    pub async fn recover(&mut self, region: Option<u64>, dry_run: bool) -> Option<RecoverRegionResponse> {
        let (accept_loss, region, actor, reason) = (region.is_none(), region.unwrap_or(0), actor(), actor());
        let request = RecoverRegionRequest { region, from_node: 0, dry_run, actor, reason, accept_loss };
        let answer = self.cluster.recover_region(limited(request)).await.map(tonic::Response::into_inner);
        self.board.events.note("operator", format_args!("recovers region {region}: {answer:?}"));
        answer.ok()
    }

    /// Returns the problems that `afdg status` shows.
    pub async fn problems(&mut self) -> Option<Vec<String>> {
        Some(self.cluster.get_status(limited(GetStatusRequest {})).await.ok()?.into_inner().troubles)
    }

    /// Returns `true` if the topic has this number of partitions now.
    pub async fn add_partitions(&mut self, name: &str, partitions: u32) -> bool {
        let name = name.to_owned();
        let request =
            UpdateTopicRequest { name, partitions, actor: actor(), reason: actor(), ..Default::default() };
        self.topics.update_topic(limited(request)).await.is_ok()
    }

    pub async fn delete_topic(&mut self, name: &str) {
        let request =
            DeleteTopicRequest { name: name.to_owned(), actor: actor(), reason: actor(), request_id: 0 };
        let is_deleted = self.topics.delete_topic(limited(request)).await.is_ok();
        self.board.events.add("topics deleted", is_deleted.into());
    }

    async fn nodes(&mut self) -> Option<Vec<Node>> {
        Some(self.cluster.list_nodes(limited(ListNodesRequest {})).await.ok()?.into_inner().nodes)
    }

    pub async fn regions(&mut self) -> Option<Vec<Region>> {
        Some(self.cluster.list_regions(limited(ListRegionsRequest {})).await.ok()?.into_inner().regions)
    }

    /// Makes one random change. Refusals are expected, for example if too few nodes are left.
    async fn act(&mut self) -> Option<()> {
        let action = *self.pick(&self.board.plan.actions)?;
        let nodes = self.nodes().await?;
        let node = self.pick(&nodes)?.clone();
        let (actor, reason, dry_run) = (actor(), actor(), false);
        match action {
            Action::Drain => {
                let undrain = node.is_drained;
                let request = DrainNodesRequest { nodes: vec![node.id], undrain, dry_run, actor, reason };
                self.cluster.drain_nodes(limited(request)).await.ok()?;
                self.board.events.count(if undrain { "drains ended" } else { "nodes drained" });
            }
            // A new cluster waits for its nodes, and nobody would replace this one.
            Action::Forget if is_needed_for_first_regions(&node, &nodes) => {}
            Action::Forget => {
                let request = ForgetNodeRequest { node: node.id, dry_run, actor, reason };
                self.cluster.forget_node(limited(request)).await.ok()?;
                self.board.events.count("nodes forgotten");
            }
            Action::Move => {
                let regions = self.regions().await?;
                let region = self.pick(&regions)?;
                let from_node = *self.pick(&region.replicas)?;
                let (region, to_node) = (region.id, node.id);
                let request = MoveReplicaRequest { region, from_node, to_node, dry_run, actor, reason };
                self.cluster.move_replica(limited(request)).await.ok()?;
                self.board.events.count("replicas moved by the operator");
            }
            Action::Cancel => {
                let mut regions = self.regions().await?;
                regions.retain(|region| region.r#move.is_some() || region.shift.is_some());
                // The check of progress expects repairs to end, but a cancelled one begins again only after a minute.
                if self.board.plan.lasting != Lasting::None {
                    regions.retain(|region| !is_in_repair(region, &nodes));
                }
                let request =
                    CancelRegionChangesRequest { region: self.pick(&regions)?.id, dry_run, actor, reason };
                self.cluster.cancel_region_changes(limited(request)).await.ok()?;
                self.board.events.count("changes cancelled");
            }
        }
        Some(())
    }

    /// Raises the format version, unless a server has the previous one.
    pub async fn upgrade(&mut self) -> Option<()> {
        let request = UpgradeClusterRequest { dry_run: false, actor: actor(), reason: actor() };
        let done = self.cluster.upgrade_cluster(limited(request)).await.ok()?.into_inner();
        self.board
            .events
            .add("clusters upgraded", (done.format_version_before < done.format_version_after).into());
        Some(())
    }

    async fn end_drains(&mut self) {
        loop {
            if let Some(nodes) = self.nodes().await {
                let drained: Vec<u64> =
                    nodes.iter().filter(|node| node.is_drained).map(|node| node.id).collect();
                let request = DrainNodesRequest {
                    nodes: drained.clone(),
                    undrain: true,
                    dry_run: false,
                    actor: actor(),
                    reason: actor(),
                };
                if drained.is_empty() || self.cluster.drain_nodes(limited(request)).await.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns `true` if a live node reports a replica that the catalog does not list. No replica could move there.
    ///
    /// Asks with dry runs of moves, which change nothing.
    async fn has_old_replica(&mut self) -> Option<bool> {
        let (nodes, regions) = (self.nodes().await?, self.regions().await?);
        let pairs: Vec<_> =
            nodes.iter().flat_map(|node| regions.iter().map(move |region| (node, region))).collect();
        for (node, region) in pairs {
            if node.state != "live" || region.replicas.contains(&node.id) {
                continue;
            }
            let (region, from_node, to_node) = (region.id, *region.replicas.first()?, node.id);
            let request = MoveReplicaRequest {
                region,
                from_node,
                to_node,
                dry_run: true,
                actor: actor(),
                reason: actor(),
            };
            if let Err(status) = self.cluster.move_replica(limited(request)).await {
                self.board.events.note("operator", format_args!("waits because {}", status.message()));
                return Some(true);
            }
        }
        Some(false)
    }

    /// Returns `true` if each region has all replicas, on live nodes that follow their leader, and none is being moved.
    pub async fn check_settled(&mut self) -> bool {
        let (Some(nodes), Some(regions)) = (self.nodes().await, self.regions().await) else { return false };
        let is_live = |id: &u64| nodes.iter().any(|node| node.id == *id && node.state == "live");
        let is_whole = |region: &Region| {
            region.r#move.is_none()
                && region.replicas.len() == REPLICAS
                && region.replicas.iter().all(is_live)
                && region.followers.len() == REPLICAS - 1
                && region.followers.iter().all(|follower| follower.silent_ms.is_some_and(|ms| ms < 2_000))
        };
        let unsettled = regions.iter().find(|region| !is_whole(region));
        unsettled
            .inspect(|region| self.board.events.note("operator", format_args!("waits for {region:?}")))
            .is_none()
    }
}

fn is_needed_for_first_regions(node: &Node, nodes: &[Node]) -> bool {
    let others: BTreeSet<&str> =
        nodes.iter().map(|other| other.name.as_str()).filter(|name| *name != node.name).collect();
    nodes.iter().all(|node| node.replicas == 0) && others.len() < REPLICAS
}

pub fn actor() -> String {
    "the simulator".to_owned()
}

fn limited<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(TIMEOUT);
    request
}

fn is_in_repair(region: &Region, nodes: &[Node]) -> bool {
    let runs = |id| nodes.iter().any(|node| node.id == id && node.state != "dead");
    region.r#move.as_ref().is_some_and(|planned| !runs(planned.from_node))
}

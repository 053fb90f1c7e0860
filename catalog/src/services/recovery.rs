//! Repairs that lose data, at an administrator's request.

use super::{Core, cluster::ClusterView, regions::slots_to_wire};
use crate::{
    node_names::label,
    repairs::{Survey, describe_emptied},
};
use afdg_catalog_machine::{
    CatalogState, Command, NodeState, RecoverRegion, Refusal, RepairSlots, RequestedBy,
};
use afdg_proto::pb::admin::{KnownReplica, RecoverRegionRequest, RecoverRegionResponse};
use afdg_types::{GridError, NodeId, Reason, RegionId, topics::PartitionId};
use std::collections::BTreeSet;

impl Core {
    pub(super) async fn recover_region(
        &self,
        request: RecoverRegionRequest,
    ) -> Result<RecoverRegionResponse, GridError> {
        let cluster = ClusterView::confirmed(self).await?;
        let (state, region) = (&*cluster.state, RegionId(request.region));
        let is_of_slots = request.region == 0 && request.accept_loss;
        if !is_of_slots && !state.regions.contains_key(&region) {
            return Err(self.refused(&Refusal::UnknownRegion { region }));
        }
        // A new leader of the catalog has not heard all nodes.
        if cluster.since(cluster.soft.since) <= self.lease {
            let text = "the catalog does not know yet which regions have a leader: try again in a moment";
            return Err(GridError::new(Reason::NotReady, text));
        }
        let survey = Survey::new(state, &cluster.soft, cluster.now, self.lease);
        match is_of_slots {
            true => self.repair_slots(state, &survey, request).await,
            false => self.continue_alone(&cluster, &survey, request).await,
        }
    }

    async fn continue_alone(
        &self,
        cluster: &ClusterView,
        survey: &Survey<'_>,
        request: RecoverRegionRequest,
    ) -> Result<RecoverRegionResponse, GridError> {
        let RecoverRegionRequest { region, from_node, dry_run, actor, reason, accept_loss } = request;
        let (state, region) = (&*cluster.state, RegionId(region));
        let mut live: Vec<_> = survey.kept_replicas(region).collect();
        // A kept replica replaces the listed ones, which serve nothing. Their logs can't be compared with its log.
        if !live.iter().any(|(node, _)| node.0 == from_node) {
            live = survey.replicas(region).collect();
        }
        let survivors = || live.iter().copied();
        if let Some((leader, _)) =
            survivors().find(|(node, report)| report.leads && state.has_replica(region, *node))
        {
            return Err(self.refused(&Refusal::HasLeader { region, leader }));
        }
        let is_listed =
            |node: NodeId| state.regions.get(&region).is_some_and(|held| held.replicas.contains(&node));
        let Some((newest, best)) =
            survivors().max_by_key(|(node, report)| (report.recency(), is_listed(*node)))
        else {
            return Err(GridError::new(
                Reason::InvalidRequest,
                format!("no running node has a replica of region {region}"),
            ));
        };
        let from = if from_node == 0 { newest } else { NodeId(from_node) };
        let Some((_, chosen)) = survivors().find(|(node, _)| *node == from) else {
            return Err(self.refused(&Refusal::NoSurvivor { region, node: from }));
        };
        // After any shift, a region without its slots waits instead.
        let emptied = state.listing(region).filter(|listing| chosen.is_blank() && listing.last_shift == 0);
        let emptied = emptied.map(|listing| listing.slots).unwrap_or_default();
        let loss = (!emptied.is_empty()).then(|| {
            format!("{} has no data of region {region}. {}", label(state, from), describe_emptied(&emptied))
        });
        let response = RecoverRegionResponse {
            changes: loss.iter().cloned().collect(),
            lost_slots: slots_to_wire(emptied.ranges()),
            replicas: cluster.known_replicas(region, survivors().map(|(node, _)| node), newest),
            topics: topics_of(state, region),
            skips_offsets: true,
        };
        if dry_run {
            return Ok(response);
        }
        if chosen.recency() < best.recency() && !accept_loss {
            let (from, newest) = (label(state, from), label(state, newest));
            let text = format!(
                "{newest} has entries of region {region} that {from} lacks, and they would be lost: recover from \
                 {newest}, or add --accept-loss"
            );
            return Err(GridError::new(Reason::InvalidRequest, text));
        }
        if let Some(loss) = loss.filter(|_| !accept_loss) {
            let text = format!("{loss} Start a node that has a replica, or add --accept-loss");
            return Err(GridError::new(Reason::InvalidRequest, text));
        }
        let at_ms = self.world.clock.now_ms();
        self.propose(&Command::RecoverRegion(RecoverRegion { region, from, actor, reason, at_ms })).await?;
        // No replica is added before the recovery has ended, so this is in time.
        self.soft.distrust_replicas();
        Ok(response)
    }

    async fn repair_slots(
        &self,
        state: &CatalogState,
        survey: &Survey<'_>,
        RecoverRegionRequest { dry_run, actor, reason, .. }: RecoverRegionRequest,
    ) -> Result<RecoverRegionResponse, GridError> {
        let Some(repair) = survey.plan(self.world.clock.now_ms()) else {
            return Err(match survey.waiting().next() {
                Some(region) => GridError::new(
                    Reason::NotReady,
                    format!("region {region} is still being compared: try again in a moment"),
                ),
                None => GridError::new(
                    Reason::InvalidRequest,
                    "no region waits for lost slots, so there is no loss to accept",
                ),
            });
        };
        let response = RecoverRegionResponse {
            changes: survey.describe(&repair),
            lost_slots: slots_to_wire(repair.lost_slots(state).ranges()),
            skips_offsets: true,
            ..RecoverRegionResponse::default()
        };
        if !dry_run {
            let requested_by = Some(RequestedBy { actor, reason });
            self.propose(&Command::RepairSlots(RepairSlots { requested_by, ..repair })).await?;
        }
        Ok(response)
    }
}

impl ClusterView {
    /// Describes the listed replicas of a region, and those on further `survivors`.
    fn known_replicas(
        &self,
        region: RegionId,
        survivors: impl Iterator<Item = NodeId>,
        newest: NodeId,
    ) -> Vec<KnownReplica> {
        let listed = self.state.regions.get(&region).map_or(&[][..], |region| &region.replicas);
        let further: BTreeSet<NodeId> = survivors.filter(|node| !listed.contains(node)).collect();
        let describe = |node: &NodeId| {
            let seen = self.soft.nodes.get(node);
            let report = seen.and_then(|seen| seen.replicas.get(&region).or(seen.unlisted.get(&region)));
            KnownReplica {
                node: node.0,
                is_live: self.state.nodes.get(node).is_some_and(|node| node.state == NodeState::Live),
                applied_index: report.map_or(0, |report| report.applied_index),
                reported_ms_ago: seen
                    .map(|seen| u64::try_from(self.since(seen.at).as_millis()).unwrap_or(u64::MAX)),
                is_newest: *node == newest,
            }
        };
        listed.iter().chain(&further).map(describe).collect()
    }
}

/// Returns the topics that have partitions in a region.
fn topics_of(state: &CatalogState, region: RegionId) -> Vec<String> {
    // The region may have adopted the slots of its shift already.
    let shifted = state.shift_of(region).map(|shift| shift.slots.clone()).unwrap_or_default();
    let slots = state.regions.get(&region).map(|known| known.slot_set()).unwrap_or_default().union(&shifted);
    let is_here = |partition: PartitionId| slots.contains(partition.slot);
    let topics = state.topics.by_name.values().filter(|topic| topic.all_partitions().any(is_here));
    topics.map(|topic| topic.name.clone()).collect()
}

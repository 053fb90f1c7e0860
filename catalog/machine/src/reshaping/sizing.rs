//! Decides how many regions a cluster with `regions_per_node` should have, and which ones disappear.
//!
//! Regions are added for live nodes, and merged only for nodes that were drained, replaced or forgotten. So a node that
//! restarts, fails or is replaced changes nothing. Load adds a region at one threshold, and prevents merges from half of it.

use super::Goal;
use crate::{
    AddRegions, CatalogState, Command, Conditions, DissolveRegions, Fit, KeepRegions, NodeState,
    RegionReport, limits::REGIONS_MAX,
};
use afdg_types::{ClusterSetting, ClusterSettings, NodeId, RegionId};
use std::cmp::Reverse;

const GIB: u64 = 1 << 30;
/// A larger region causes a split.
const REGION_BYTES_MAX: u64 = 16 * GIB;
/// A region whose owner is this busy for ten minutes causes a split.
const BUSY_PERCENT_MAX: u64 = 70;
/// Time after a shift in which load causes no split, because the measurements still include the former slots.
const MEASURE_MS: u64 = 10 * 60 * 1_000;
/// No split helps against one busy or large agent. So load multiplies the number of regions by at most this factor,
/// unless the average region is large too, or the nodes have more cores than these regions can use.
const LOAD_FACTOR_MAX: usize = 2;
/// An owner does a third of the work for an update. So it is [`BUSY_PERCENT_MAX`] busy if its region uses this many cores.
const CORES_PER_REGION: usize = 2;
/// Time for which the catalog waits for further new nodes. Adding their regions together moves less data.
const JOINING_MS: u64 = 3_000;

impl CatalogState {
    pub(super) fn regions_per_node(&self) -> usize {
        ClusterSettings::of(&self.settings).get(ClusterSetting::RegionsPerNode) as usize
    }

    /// Returns a command that changes the number of regions.
    pub(super) fn next_resizing(&self, conditions: &Conditions) -> Option<Command> {
        let at_ms = conditions.now_ms;
        let missing = self.regions_missing();
        if missing == 0 {
            return self.next_dissolving(conditions);
        }
        let mut kept: Vec<RegionId> = self.regions.keys().copied().collect();
        kept.retain(|id| self.goal_of(*id) == Some(Goal::Dissolve) && self.slots_after_shifts(*id).len() > 1);
        kept.sort_by_key(|id| Reverse(self.slots_after_shifts(*id).len()));
        kept.truncate(missing);
        if !kept.is_empty() {
            return Some(Command::KeepRegions(KeepRegions { regions: kept, at_ms }));
        }
        let reason = format!("regions_per_node is {}", self.regions_per_node());
        self.add_regions(missing, reason, conditions).filter(|_| !self.expects_nodes(at_ms))
    }

    /// Returns `true` if regions are about to be added, which changes the number of replicas on each node.
    pub(crate) fn is_growing(&self, conditions: &Conditions) -> bool {
        self.regions_missing() > 0
            && self.obstacle_to_planning(conditions).is_none()
            && self.add_regions(self.regions_missing(), String::new(), conditions).is_some()
    }

    /// Returns `true` if a node has joined so recently that others may follow.
    fn expects_nodes(&self, now_ms: u64) -> bool {
        let mut live = self.nodes_live();
        live.any(|(id, node)| now_ms.abs_diff(node.changed_ms) < JOINING_MS && !self.has_replicas(id))
    }

    /// Returns a command that adds a region because one is too large, or one for each region that is too busy.
    pub(super) fn next_split_for_load(&self, conditions: &Conditions) -> Option<Command> {
        if conditions.now_ms.abs_diff(self.reshaping.shifted_ms) < MEASURE_MS {
            return None;
        }
        let (regions, regions_max) = (self.regions.len(), self.regions_for_all_nodes() * LOAD_FACTOR_MAX);
        let are_large =
            total(conditions, |report| report.stored_bytes) / regions as u64 > REGION_BYTES_MAX / 2;
        let large = conditions.reports.iter().find(|(_, report)| report.stored_bytes > REGION_BYTES_MAX);
        if let Some((id, _)) = large.filter(|_| regions < regions_max || are_large) {
            let reason = format!("region {id} has more than {} GiB", REGION_BYTES_MAX / GIB);
            return self.add_regions(1, reason, conditions);
        }
        let room = regions_max.max(conditions.cores / CORES_PER_REGION).saturating_sub(regions);
        let reports = conditions.reports.iter();
        let busy = reports.filter(|(_, report)| u64::from(report.lasting_busy_percent) >= BUSY_PERCENT_MAX);
        let busy: Vec<_> = busy.take(room).collect();
        let (id, report) = busy.first()?;
        let reason = format!("region {id} is {} % busy", report.lasting_busy_percent);
        // The disks may have room for only some of them.
        (1..=busy.len()).rev().find_map(|count| self.add_regions(count, reason.clone(), conditions))
    }

    fn add_regions(&self, count: usize, reason: String, conditions: &Conditions) -> Option<Command> {
        let count = count.min(usize::from(REGIONS_MAX).saturating_sub(self.regions.len())) as u16;
        let avoid = self.find_places(count, conditions)?;
        Some(Command::AddRegions(AddRegions { count, avoid, reason, at_ms: conditions.now_ms }))
    }

    /// Returns the nodes that `count` new regions must avoid so that their data fits, or `None` if too few are left.
    fn find_places(&self, count: u16, conditions: &Conditions) -> Option<Vec<NodeId>> {
        let share = self.share_bytes(count.into(), conditions);
        let mut avoid: Vec<NodeId> = conditions.short.iter().copied().collect();
        loop {
            let places = self.place_further(count, &avoid).ok().filter(|_| count > 0)?.concat();
            let bytes_on =
                |node: &NodeId| share.saturating_mul(places.iter().filter(|id| *id == node).count() as u64);
            match places.iter().find(|node| !self.has_room(**node, bytes_on(node), conditions)) {
                Some(node) => avoid.push(*node),
                None => return Some(avoid),
            }
        }
    }

    /// Returns the space that an average region takes once `added` regions have got their slots.
    pub(super) fn share_bytes(&self, added: usize, conditions: &Conditions) -> u64 {
        let all = self.regions.keys().map(|id| conditions.replica_bytes(*id, Fit::Ample));
        all.fold(0, u64::saturating_add) / (self.staying().count() + added).max(1) as u64
    }

    fn next_dissolving(&self, conditions: &Conditions) -> Option<Command> {
        let (bytes_max, busy_max) = (REGION_BYTES_MAX / 2, BUSY_PERCENT_MAX / 2);
        let busy = |report: &RegionReport| u64::from(report.peak_busy_percent);
        let for_bytes = total(conditions, |report| report.stored_bytes).div_ceil(bytes_max);
        let for_load = for_bytes.max(total(conditions, busy).div_ceil(busy_max));
        let wanted = self.regions_for_all_nodes().max(usize::try_from(for_load).ok()?);
        let is_loaded = |report: &RegionReport| report.stored_bytes > bytes_max || busy(report) > busy_max;
        if self.staying().count() <= wanted
            || !self.have_all_reported(conditions)
            || conditions.reports.values().any(is_loaded)
        {
            return None;
        }
        let reason = format!("regions_per_node is {}", self.regions_per_node());
        let regions = self.all_but_the_best(wanted);
        Some(Command::DissolveRegions(DissolveRegions { regions, reason, at_ms: conditions.now_ms }))
    }

    /// Returns the staying regions without the `kept` ones whose removal would move the most data. Among equal regions,
    /// the kept ones are evenly spaced, so that each can take the slots of its neighbours.
    fn all_but_the_best(&self, kept: usize) -> Vec<RegionId> {
        let is_leaving = |id: &&NodeId| {
            self.drains.contains_key(*id)
                || self.nodes.get(*id).is_none_or(|node| node.state == NodeState::Dead)
        };
        let ranked = self.staying().map(|(id, region)| {
            let slots = self.slots_after_shifts(id);
            let cost =
                (!slots.is_empty(), Reverse(region.replicas.iter().filter(is_leaving).count()), slots.len());
            (Reverse(cost), slots, id)
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable();
        let (mut others, mut left) = (Vec::new(), kept);
        for equal in ranked.chunk_by(|one, other| one.0 == other.0) {
            let count = left.min(equal.len());
            left -= count;
            let spaced: Vec<usize> =
                (0..count).map(|nth| (2 * nth + 1) * equal.len() / (2 * count)).collect();
            let rest = equal.iter().enumerate().filter(|(index, _)| spaced.binary_search(index).is_err());
            others.extend(rest.map(|(_, (_, _, id))| *id));
        }
        others.sort_unstable();
        others
    }

    fn regions_missing(&self) -> usize {
        let live = self.nodes.iter().filter(|(id, node)| self.takes_replicas(**id, node)).count();
        (self.regions_per_node() * live).min(REGIONS_MAX.into()).saturating_sub(self.staying().count())
    }

    fn regions_for_all_nodes(&self) -> usize {
        let nodes = self
            .nodes
            .iter()
            .filter(|(id, node)| node.replaced_by.is_none() && !self.drains.contains_key(id));
        (self.regions_per_node() * nodes.count()).max(1)
    }
}

fn total(conditions: &Conditions, of: impl Fn(&RegionReport) -> u64) -> u64 {
    conditions.reports.values().map(of).fold(0, u64::saturating_add)
}

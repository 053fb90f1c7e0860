//! Decides which replicas move.
//!
//! Each function returns the next step towards a better placement, or `None` if there is none. Every step
//! improves the placement, so the steps end. From the most to the least urgent, the goals are:
//!
//! 1. Each region has the wanted number of replicas, none of them on a dead node.
//! 2. Drained nodes have no replicas.
//! 3. Each region's replicas are in as many zones as possible.
//! 4. All nodes have the same number of replicas, as far as the zones allow.
//!
//! Regions without a leader can't change their replicas, so they are skipped. Regions that are about to be merged
//! into others count only for the first goal, and regions in a shift only for the first two. A replica goes only to a node
//! with [room](crate::room) for it.

mod leaders;

use crate::{CatalogState, DataSize, Fit, Move, MoveCause, Node, NodeState, RegionPhase, Space};
use afdg_types::{ClusterSetting, ClusterSettings, NodeId, RegionId};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of replicas that one node receives at the same time.
const MOVES_TO_NODE_MAX: usize = 2;

/// Facts that are not replicated.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// Regions that have a leader.
    pub led: BTreeSet<RegionId>,
    /// Nodes that get no replicas now, because their disks are nearly full, or because they have not reported their data yet.
    pub closed: BTreeSet<NodeId>,
    /// Nodes that still have an old replica of a region, which they have to delete. It may contradict the current ones.
    pub old_replicas: BTreeSet<(NodeId, RegionId)>,
    /// Nodes whose disks are nearly full.
    pub short: BTreeSet<NodeId>,
    /// The disks whose size is known.
    pub space: BTreeMap<NodeId, Space>,
    pub sizes: BTreeMap<RegionId, DataSize>,
    /// The least space that a shift from a region takes, as an attempt has shown.
    pub shift_bytes_min: BTreeMap<RegionId, u64>,
    /// Nodes to which a move of a region was given up.
    pub setbacks: BTreeMap<(NodeId, RegionId), Setback>,
    /// The regions whose leaders have reported their slots.
    pub reports: BTreeMap<RegionId, RegionReport>,
    /// Number of processor cores of the nodes that have reported recently.
    pub cores: usize,
    /// Regions with a replica that does not follow its leader closely.
    pub lagging: BTreeSet<RegionId>,
    /// A backup is being restored into some region.
    pub is_restoring: bool,
    /// A node waits to stop, for a limited time. So dead nodes are replaced without the usual delay.
    pub is_stop_waiting: bool,
    pub now_ms: u64,
}

/// The age of a move that was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setback {
    /// Only a repair without another place tries the node again.
    Recent,
    /// No move tries the node again.
    Fresh,
}

/// The load of a region, as its leaders have reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionReport {
    pub stored_bytes: u64,
    /// Share of the time in which the region's owner was working, in the busiest of the last ten minutes.
    pub peak_busy_percent: u32,
    /// The same share over all of the last ten minutes. 0 if the reports cover less time.
    pub lasting_busy_percent: u32,
}

/// The next move of a replica. See [`crate::StartMove`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    pub region: RegionId,
    pub to: NodeId,
    pub from: Option<NodeId>,
    pub cause: MoveCause,
}

impl CatalogState {
    /// Returns the next move. Repairs have a limit of their own, and no other move starts during one.
    pub fn next_move(&self, conditions: &Conditions) -> Option<PlannedMove> {
        self.next_repair_move(conditions).or_else(|| {
            let running = self.moves.keys().filter(|region| conditions.led.contains(region)).count();
            if running as u64 >= self.moves_max() || self.region_in_repair().is_some() {
                return None;
            }
            let plan = Plan::new(self, conditions, |_| true);
            let balance = || plan.balance().filter(|_| !self.is_growing(conditions));
            plan.drain().or_else(|| plan.spread()).or_else(balance)
        })
    }

    /// Returns the next move that replaces a missing or lost replica.
    pub fn next_repair_move(&self, conditions: &Conditions) -> Option<PlannedMove> {
        self.may_start_repair(conditions).then(|| Plan::new(self, conditions, |_| true).repair())?
    }

    /// Returns `true` if the move gives its region a further replica on a node that runs.
    pub fn is_repair(&self, planned: &Move) -> bool {
        planned.from.is_none_or(|from| self.nodes.get(&from).is_none_or(|node| node.state == NodeState::Dead))
    }

    /// Returns a region whose move is a repair.
    pub fn region_in_repair(&self) -> Option<RegionId> {
        self.moves.iter().find(|(_, planned)| self.is_repair(planned)).map(|(region, _)| *region)
    }

    /// Returns the region of a move that has to be given up, and the region whose repair it is in the way of.
    ///
    /// A move is in the way if a repair needs its region or its receiver. Those that only improve the placement also yield
    /// the network and the disks.
    pub fn displaced_move(&self, conditions: &Conditions) -> Option<(RegionId, RegionId)> {
        let others = || self.moves.iter().filter(|(_, planned)| !self.is_repair(planned));
        others().next()?;
        let is_optional = |planned: &Move| matches!(planned.cause, MoveCause::Balance | MoveCause::Zones);
        if let Some(repaired) = self.region_in_repair()
            && let Some((region, _)) = others().find(|(_, planned)| is_optional(planned))
        {
            return Some((*region, repaired));
        }
        if !self.may_start_repair(conditions) || self.next_repair_move(conditions).is_some() {
            return None;
        }
        let repair = Plan::new(self, conditions, |planned| self.is_repair(planned)).repair()?;
        let same_region = others().find(|(region, _)| **region == repair.region);
        let (region, _) = same_region.or_else(|| others().find(|(_, planned)| planned.to == repair.to))?;
        Some((*region, repair.region))
    }

    /// Returns the regions that need a repair or a drain for which only space is lacking, each with the bytes that it needs.
    pub fn moves_without_room(&self, conditions: &Conditions) -> Vec<(RegionId, u64)> {
        let plan = Plan::new(self, conditions, |_| false);
        let regions = plan.movable().filter(|region| !self.moves.contains_key(region));
        let lacking = regions.filter_map(|region| {
            let fit = match plan.lost_replica(region) {
                Some(_) => Fit::Tight,
                None => plan
                    .drained_replica(region)
                    .filter(|_| !plan.vanishing.contains(&region))
                    .map(|_| Fit::Ample)?,
            };
            let mut nodes = plan.usable.keys().filter(|node| !plan.has(region, **node)).peekable();
            let is_full = |node: &NodeId| conditions.short.contains(node) || !plan.fits(region, *node, fit);
            (nodes.peek().is_some() && nodes.all(is_full))
                .then(|| (region, conditions.replica_bytes(region, fit)))
        });
        lacking.collect()
    }

    fn may_start_repair(&self, conditions: &Conditions) -> bool {
        let running = self
            .moves
            .iter()
            .filter(|(region, planned)| conditions.led.contains(region) && self.is_repair(planned));
        (running.count() as u64) < self.moves_max()
    }

    pub(crate) fn moves_max(&self) -> u64 {
        ClusterSettings::of(&self.settings).get(ClusterSetting::MovesMax)
    }

    /// Returns all moves that would empty `node`, as far as they can be planned now.
    pub fn moves_from(&self, node: NodeId, conditions: &Conditions) -> Vec<PlannedMove> {
        let mut state = self.clone();
        state.drains.insert(node, 0);
        let mut planned = Vec::new();
        let mut plan = Plan::new(&state, conditions, |_| true);
        for region in self.regions.keys() {
            let to = plan.best_target(*region, Some(node), |to| plan.may_receive(*region, to));
            if let Some(to) = to.filter(|_| plan.has(*region, node)) {
                plan.count(Some(node), to);
                planned.push(PlannedMove {
                    region: *region,
                    to,
                    from: Some(node),
                    cause: MoveCause::Drained,
                });
            }
        }
        planned
    }
}

/// The placement as it will be after the moves in progress.
struct Plan<'a> {
    state: &'a CatalogState,
    conditions: &'a Conditions,
    /// Nodes that may get replicas, each with its number of replicas.
    usable: BTreeMap<NodeId, usize>,
    /// The receiver of each move in progress.
    moves: BTreeMap<RegionId, NodeId>,
    /// Regions that are about to be merged into others.
    vanishing: BTreeSet<RegionId>,
}

impl<'a> Plan<'a> {
    /// Plans as if only the moves that `counts` accepts were in progress.
    fn new(state: &'a CatalogState, conditions: &'a Conditions, counts: impl Fn(&Move) -> bool) -> Self {
        let usable = state.nodes.iter().filter(|(id, node)| state.takes_replicas(**id, node));
        let mut plan = Self {
            state,
            conditions,
            usable: usable.map(|(id, _)| (*id, 0)).collect(),
            moves: BTreeMap::new(),
            vanishing: state.vanishing(conditions),
        };
        for node in state
            .regions
            .iter()
            .filter(|(id, _)| !plan.vanishing.contains(id))
            .flat_map(|(_, region)| &region.replicas)
        {
            if let Some(replicas) = plan.usable.get_mut(node) {
                *replicas += 1;
            }
        }
        for (region, planned) in state.moves.iter().filter(|(_, planned)| counts(planned)) {
            if !plan.vanishing.contains(region) {
                plan.count(planned.from, planned.to);
            }
            plan.moves.insert(*region, planned.to);
        }
        plan
    }

    /// Counts a replica on `to` instead of on `from`.
    fn count(&mut self, from: Option<NodeId>, to: NodeId) {
        if let Some(replicas) = self.usable.get_mut(&to) {
            *replicas += 1;
        }
        if let Some(replicas) = from.and_then(|from| self.usable.get_mut(&from)) {
            *replicas = replicas.saturating_sub(1);
        }
    }

    fn has(&self, region: RegionId, node: NodeId) -> bool {
        self.state.regions.get(&region).is_some_and(|region| region.replicas.contains(&node))
    }

    /// Returns the regions whose replicas can be changed now.
    fn movable(&self) -> impl Iterator<Item = RegionId> {
        let regions = self.state.regions.iter();
        let ready = regions.filter(|(_, region)| region.phase == RegionPhase::Ready).map(|(id, _)| *id);
        let is_busy = |id: &RegionId| self.moves.contains_key(id) || self.state.recoveries.contains_key(id);
        ready.filter(move |id| self.conditions.led.contains(id) && !is_busy(id))
    }

    /// Returns the movable regions that are worth a move that is not urgent.
    fn lasting(&self) -> impl Iterator<Item = RegionId> {
        self.movable().filter(|id| !self.vanishing.contains(id))
    }

    /// Returns the [`Self::lasting`] regions that are not in a shift. A move would have to copy shifted rows again.
    fn unshifted(&self) -> impl Iterator<Item = RegionId> {
        self.lasting().filter(|id| self.state.shift_of(*id).is_none())
    }

    fn zone_of(&self, node: NodeId) -> &str {
        self.state.nodes.get(&node).map_or("", |node| node.zone.as_str())
    }

    /// Returns the zones of a region's replicas, without the one on `without`. A zone can occur several times.
    fn zones_of(&self, region: RegionId, without: Option<NodeId>) -> Vec<&str> {
        let replicas = self.state.regions.get(&region).into_iter().flat_map(|region| &region.replicas);
        replicas.filter(|node| Some(**node) != without).map(|node| self.zone_of(*node)).collect()
    }

    /// Returns the best node for a new replica of the region if it takes the place of the one on `from`: one that has not
    /// failed at this before, in the zone with the fewest of the region's other replicas, with the fewest replicas.
    fn best_target(
        &self,
        region: RegionId,
        from: Option<NodeId>,
        may_take: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let zones = self.zones_of(region, from);
        let targets = self.usable.iter().filter(|(node, _)| may_take(**node));
        let in_zone = |node: &NodeId| zones.iter().filter(|zone| **zone == self.zone_of(*node)).count();
        let setback = |node: &NodeId| self.conditions.setbacks.get(&(*node, region));
        let best = targets.min_by_key(|(node, replicas)| (setback(node), in_zone(node), **replicas, **node));
        best.map(|(node, _)| *node)
    }

    fn may_receive(&self, region: RegionId, node: NodeId) -> bool {
        self.may_repair(region, node, Fit::Ample) && !self.conditions.setbacks.contains_key(&(node, region))
    }

    fn may_repair(&self, region: RegionId, node: NodeId, fit: Fit) -> bool {
        !self.has(region, node)
            && !self.conditions.closed.contains(&node)
            && !self.conditions.old_replicas.contains(&(node, region))
            && self.conditions.setbacks.get(&(node, region)) != Some(&Setback::Fresh)
            && self.moves.values().filter(|to| **to == node).count() < MOVES_TO_NODE_MAX
            && self.fits(region, node, fit)
    }

    fn fits(&self, region: RegionId, node: NodeId, fit: Fit) -> bool {
        let moving = self.moves.iter().filter(|(_, to)| **to == node).map(|(region, _)| *region);
        let replicas = moving.chain([region]).map(|region| self.conditions.replica_bytes(region, fit));
        // Shifts yield to a repair.
        let shifting = if fit == Fit::Ample { self.state.shifting_bytes(node, self.conditions) } else { 0 };
        self.conditions.fits(node, replicas.fold(shifting, u64::saturating_add), fit)
    }

    fn is_lost(&self, node: &Node) -> bool {
        let replace_after_s = ClusterSettings::of(&self.state.settings).get(ClusterSetting::ReplaceAfter);
        let dead_ms = self.conditions.now_ms.saturating_sub(node.changed_ms);
        let is_due = self.conditions.is_stop_waiting || dead_ms >= replace_after_s * 1_000;
        node.state == NodeState::Dead && (node.replaced_by.is_some() || is_due)
    }

    /// Returns what a repair of the region replaces, if it needs one.
    fn lost_replica(&self, region: RegionId) -> Option<(Option<NodeId>, MoveCause)> {
        let replicas = &self.state.regions.get(&region)?.replicas;
        match replicas.iter().find(|id| self.state.nodes.get(id).is_none_or(|node| self.is_lost(node))) {
            Some(from) => Some((Some(*from), MoveCause::Lost)),
            None => (replicas.len() < usize::from(self.state.replicas_wanted()))
                .then_some((None, MoveCause::Missing)),
        }
    }

    fn drained_replica(&self, region: RegionId) -> Option<NodeId> {
        self.state
            .regions
            .get(&region)?
            .replicas
            .iter()
            .copied()
            .find(|id| self.state.drains.contains_key(id))
    }

    fn repair(&self) -> Option<PlannedMove> {
        self.movable().find_map(|region| {
            let (from, cause) = self.lost_replica(region)?;
            let target = |fit| self.best_target(region, from, |node| self.may_repair(region, node, fit));
            let to = target(Fit::Ample).or_else(|| target(Fit::Tight))?;
            Some(PlannedMove { region, to, from, cause })
        })
    }

    fn drain(&self) -> Option<PlannedMove> {
        self.lasting().find_map(|region| {
            let from = Some(self.drained_replica(region)?);
            let to = self.best_target(region, from, |node| self.may_receive(region, node))?;
            Some(PlannedMove { region, to, from, cause: MoveCause::Drained })
        })
    }

    /// Moves a replica that shares its zone with another one of its region to a zone without one.
    fn spread(&self) -> Option<PlannedMove> {
        self.unshifted().find_map(|region| {
            let mut seen = BTreeSet::new();
            let replicas = &self.state.regions.get(&region)?.replicas;
            let from = *replicas.iter().find(|node| !seen.insert(self.zone_of(**node)))?;
            let to = self.best_target(region, Some(from), |node| self.may_receive(region, node))?;
            let is_better = !self.zones_of(region, None).contains(&self.zone_of(to));
            is_better.then_some(PlannedMove { region, to, from: Some(from), cause: MoveCause::Zones })
        })
    }

    /// Moves a replica between two nodes whose numbers of replicas differ by at least 2. The region keeps its number
    /// of zones.
    fn balance(&self) -> Option<PlannedMove> {
        let mut by_load: Vec<(usize, NodeId)> =
            self.usable.iter().map(|(node, replicas)| (*replicas, *node)).collect();
        by_load.sort_unstable();
        for (most, from) in by_load.iter().rev() {
            for (_, to) in by_load.iter().take_while(|(least, _)| least + 2 <= *most) {
                let is_as_spread = |region: &RegionId| {
                    let others = self.zones_of(*region, Some(*from));
                    !others.contains(&self.zone_of(*to)) || others.contains(&self.zone_of(*from))
                };
                let fits = |region: &RegionId| {
                    self.has(*region, *from) && self.may_receive(*region, *to) && is_as_spread(region)
                };
                // Followers move with less effect on callers than leaders.
                let leads = |region: &RegionId| {
                    self.state.regions.get(region).is_some_and(|held| held.replicas.first() == Some(from))
                };
                if let Some(region) = self.unshifted().filter(fits).min_by_key(leads) {
                    let (to, from) = (*to, Some(*from));
                    return Some(PlannedMove { region, to, from, cause: MoveCause::Balance });
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;

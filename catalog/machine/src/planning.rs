//! Decides which replicas move, and which replicas are preferred as leaders.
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
//! into others count only for the first goal.

use crate::{CatalogState, MoveCause, Node, NodeState, RegionPhase};
use afdg_types::{ClusterSetting, ClusterSettings, NodeId, RegionId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    /// The regions whose leaders have reported their slots.
    pub reports: BTreeMap<RegionId, RegionReport>,
    /// Regions with a replica that does not follow its leader closely.
    pub lagging: BTreeSet<RegionId>,
    /// A backup is being restored into some region.
    pub is_restoring: bool,
    pub now_ms: u64,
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
    /// Returns the next move, unless the maximum number of moves is in progress.
    pub fn next_move(&self, conditions: &Conditions) -> Option<PlannedMove> {
        let running = self.moves.keys().filter(|region| conditions.led.contains(region)).count();
        let moves_max = ClusterSettings::of(&self.settings).get(ClusterSetting::MovesMax);
        if running as u64 >= moves_max {
            return None;
        }
        let plan = Plan::new(self, conditions);
        let balance = || plan.balance().filter(|_| !self.is_growing(conditions));
        plan.repair().or_else(|| plan.spread()).or_else(balance)
    }

    /// Returns all moves that would empty `node`, as far as they can be planned now.
    pub fn moves_from(&self, node: NodeId, conditions: &Conditions) -> Vec<PlannedMove> {
        let mut state = self.clone();
        state.drains.insert(node, 0);
        let mut planned = Vec::new();
        let mut plan = Plan::new(&state, conditions);
        for region in self.regions.keys() {
            if let Some(to) = plan.best_target(*region, Some(node)).filter(|_| plan.has(*region, node)) {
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

    /// Returns changes of preferred leaders, as for [`crate::PreferLeaders`], after which the leaders are better
    /// balanced, or no longer on a drained node.
    pub fn next_leaders(&self) -> Option<Vec<(RegionId, NodeId)>> {
        let is_usable = |id: &NodeId| self.nodes.get(id).is_some_and(|node| self.takes_replicas(*id, node));
        let usable = self.nodes.keys().filter(|id| is_usable(id));
        let mut leads: BTreeMap<NodeId, usize> = usable.map(|id| (*id, 0)).collect();
        let is_still = |region: &RegionId| !self.moves.contains_key(region);
        for (_, region) in self.staying() {
            if let Some(leads) = region.replicas.first().and_then(|first| leads.get_mut(first)) {
                *leads += 1;
            }
        }
        let drained = self.regions.iter().filter(|(id, region)| {
            is_still(id) && region.replicas.first().is_some_and(|first| self.drains.contains_key(first))
        });
        let handed_over = drained.filter_map(|(id, region)| {
            let others = region.replicas.iter().filter(|node| leads.contains_key(node));
            Some((*id, *others.min_by_key(|node| leads.get(node))?))
        });
        if let Some(change) = handed_over.into_iter().next() {
            return Some(vec![change]);
        }
        self.lead_path(&leads)
    }

    /// Finds the shortest chain of changes that moves one lead from the node with the most leads to a node with at
    /// least two fewer. Breadth-first search over the nodes; a region connects its preferred leader with its other
    /// replicas.
    fn lead_path(&self, leads: &BTreeMap<NodeId, usize>) -> Option<Vec<(RegionId, NodeId)>> {
        let (most, count) = leads.iter().max_by_key(|(_, leads)| **leads)?;
        if leads.values().all(|other| other + 1 >= *count) {
            return None;
        }
        let mut reached_by: BTreeMap<NodeId, (RegionId, NodeId)> = BTreeMap::new();
        let mut queue = VecDeque::from([*most]);
        while let Some(from) = queue.pop_front() {
            if leads.get(&from).is_some_and(|leads| leads + 1 < *count) {
                let mut changes = Vec::new();
                let mut node = from;
                while let Some((region, before)) = reached_by.get(&node).filter(|_| node != *most) {
                    changes.push((*region, node));
                    node = *before;
                }
                return Some(changes);
            }
            for (id, region) in &self.regions {
                // A shift fails if its source gets another leader.
                let is_source = || self.is_merging(*id) || self.shifts.iter().any(|shift| shift.from == *id);
                if region.replicas.first() != Some(&from) || self.moves.contains_key(id) || is_source() {
                    continue;
                }
                for to in region.replicas.iter().skip(1).filter(|to| leads.contains_key(to) && *to != most) {
                    reached_by.entry(*to).or_insert_with(|| {
                        queue.push_back(*to);
                        (*id, from)
                    });
                }
            }
        }
        None
    }
}

/// The placement as it will be after the moves in progress.
struct Plan<'a> {
    state: &'a CatalogState,
    conditions: &'a Conditions,
    /// Nodes that may get replicas, each with its number of replicas.
    usable: BTreeMap<NodeId, usize>,
    /// Number of replicas that each node is receiving.
    receiving: BTreeMap<NodeId, usize>,
    /// Regions that are about to be merged into others.
    vanishing: BTreeSet<RegionId>,
}

impl<'a> Plan<'a> {
    fn new(state: &'a CatalogState, conditions: &'a Conditions) -> Self {
        let usable = state.nodes.iter().filter(|(id, node)| state.takes_replicas(**id, node));
        let mut plan = Self {
            state,
            conditions,
            usable: usable.map(|(id, _)| (*id, 0)).collect(),
            receiving: BTreeMap::new(),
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
        for (region, planned) in &state.moves {
            if !plan.vanishing.contains(region) {
                plan.count(planned.from, planned.to);
            }
            *plan.receiving.entry(planned.to).or_default() += 1;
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
        let is_busy =
            |id: &RegionId| self.state.moves.contains_key(id) || self.state.recoveries.contains_key(id);
        ready.filter(move |id| self.conditions.led.contains(id) && !is_busy(id))
    }

    /// Returns the movable regions that are worth a move that is not urgent.
    fn lasting(&self) -> impl Iterator<Item = RegionId> {
        self.movable().filter(|id| !self.vanishing.contains(id))
    }

    fn zone_of(&self, node: NodeId) -> &str {
        self.state.nodes.get(&node).map_or("", |node| node.zone.as_str())
    }

    /// Returns the zones of a region's replicas, without the one on `without`. A zone can occur several times.
    fn zones_of(&self, region: RegionId, without: Option<NodeId>) -> Vec<&str> {
        let replicas = self.state.regions.get(&region).into_iter().flat_map(|region| &region.replicas);
        replicas.filter(|node| Some(**node) != without).map(|node| self.zone_of(*node)).collect()
    }

    /// Returns the best node for a new replica of the region if it takes the place of the one on `from`: in the zone
    /// with the fewest of the region's other replicas, and there the node with the fewest replicas.
    fn best_target(&self, region: RegionId, from: Option<NodeId>) -> Option<NodeId> {
        let zones = self.zones_of(region, from);
        let targets = self.usable.iter().filter(|(node, _)| self.may_receive(region, **node));
        let in_zone = |node: &NodeId| zones.iter().filter(|zone| **zone == self.zone_of(*node)).count();
        targets.min_by_key(|(node, replicas)| (in_zone(node), **replicas, **node)).map(|(node, _)| *node)
    }

    fn may_receive(&self, region: RegionId, node: NodeId) -> bool {
        let receiving = self.receiving.get(&node).copied().unwrap_or(0);
        !self.has(region, node)
            && !self.conditions.closed.contains(&node)
            && !self.conditions.old_replicas.contains(&(node, region))
            && receiving < MOVES_TO_NODE_MAX
    }

    fn is_lost(&self, node: &Node) -> bool {
        let replace_after_s = ClusterSettings::of(&self.state.settings).get(ClusterSetting::ReplaceAfter);
        let dead_ms = self.conditions.now_ms.saturating_sub(node.changed_ms);
        node.state == NodeState::Dead && (node.replaced_by.is_some() || dead_ms >= replace_after_s * 1_000)
    }

    /// Replaces missing and lost replicas, then those on drained nodes.
    fn repair(&self) -> Option<PlannedMove> {
        let wanted = usize::from(self.state.replicas_wanted());
        let lost_on = |id: &NodeId| self.state.nodes.get(id).is_none_or(|node| self.is_lost(node));
        let drained_on = |id: &NodeId| self.state.drains.contains_key(id);
        let replicas = |id: RegionId| self.state.regions.get(&id).map_or(&[][..], |region| &region.replicas);
        let moved = |region: RegionId, from: Option<NodeId>, cause: MoveCause| {
            let to = self.best_target(region, from)?;
            Some(PlannedMove { region, to, from, cause })
        };
        let missing = |region: RegionId| {
            let is_missing = replicas(region).len() < wanted;
            is_missing.then(|| moved(region, None, MoveCause::Missing)).flatten()
        };
        let lost = |region: RegionId| {
            let from = replicas(region).iter().find(|node| lost_on(node))?;
            moved(region, Some(*from), MoveCause::Lost)
        };
        let drained = |region: RegionId| {
            let from = replicas(region).iter().find(|node| drained_on(node))?;
            moved(region, Some(*from), MoveCause::Drained)
        };
        let urgent = self.movable().find_map(|region| lost(region).or_else(|| missing(region)));
        urgent.or_else(|| self.lasting().find_map(drained))
    }

    /// Moves a replica that shares its zone with another one of its region to a zone without one.
    fn spread(&self) -> Option<PlannedMove> {
        self.lasting().find_map(|region| {
            let mut seen = BTreeSet::new();
            let replicas = &self.state.regions.get(&region)?.replicas;
            let from = *replicas.iter().find(|node| !seen.insert(self.zone_of(**node)))?;
            let to = self.best_target(region, Some(from))?;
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
                if let Some(region) = self.lasting().filter(fits).min_by_key(leads) {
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

//! Decides which replicas are preferred as leaders.

use crate::CatalogState;
use afdg_types::{NodeId, RegionId};
use std::collections::{BTreeMap, VecDeque};

impl CatalogState {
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

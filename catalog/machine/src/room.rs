//! Decides whether the data of a move or shift fits on the nodes that would receive it.

use crate::{CatalogState, Conditions};
use afdg_types::{
    NodeId, RegionId, SlotSet,
    planted::{Bug, planted},
};

/// The disk of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub free_bytes: u64,
    /// With less free space, the node refuses writes.
    pub reserved_bytes: u64,
}

/// The size of a replica, or of a part of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataSize {
    pub row_bytes: u64,
    pub segment_bytes: u64,
}

/// Selects the margin of free disk space that a node needs in addition to the data that it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The node goes on accepting writes, even if the rows take more space than usual.
    Ample,
    /// The data may take half of the reserve. Only for a repair that has no better place.
    Tight,
}

impl Space {
    /// Returns the space that new work may plan with.
    fn room(self, fit: Fit) -> u64 {
        let half = self.reserved_bytes / 2;
        self.free_bytes.saturating_sub(match fit {
            Fit::Ample => self.reserved_bytes.saturating_add(half),
            Fit::Tight => half,
        })
    }

    /// Returns `true` if work in progress has to stop. The rest lasts for the time until it has.
    pub fn is_used_up(self, fit: Fit) -> bool {
        self.free_bytes
            < match fit {
                Fit::Ample => self.reserved_bytes.saturating_add(self.reserved_bytes / 4),
                Fit::Tight => self.reserved_bytes / 2,
            }
    }
}

impl DataSize {
    /// Returns the space that the data takes. Rows take 1.4 to 1.8 times their size: see
    /// docs/internals/adr/0037-disk-space.md.
    pub fn on_disk(self, fit: Fit) -> u64 {
        let overhead = match fit {
            Fit::Ample => self.row_bytes,
            Fit::Tight => self.row_bytes / 2,
        };
        self.row_bytes.saturating_add(overhead).saturating_add(self.segment_bytes)
    }
}

impl Conditions {
    /// Returns the space that a new replica of the region takes. 0 if its size is unknown.
    pub fn replica_bytes(&self, region: RegionId, fit: Fit) -> u64 {
        self.sizes.get(&region).map_or(0, |size| size.on_disk(fit))
    }

    /// Returns `true` if `bytes` fit on the node, or if the size of its disk is unknown.
    pub fn fits(&self, node: NodeId, bytes: u64, fit: Fit) -> bool {
        self.space.get(&node).is_none_or(|space| bytes < space.room(fit)) || planted(Bug::SizesIgnored)
    }
}

impl CatalogState {
    /// Returns the space that these slots of the region `from` take. Assumes that all its slots are equally large.
    pub(crate) fn shifted_bytes(&self, from: RegionId, slots: &SlotSet, conditions: &Conditions) -> u64 {
        let held = self.regions.get(&from).map_or(0, |region| region.slot_set().len()).max(1);
        let share =
            (conditions.replica_bytes(from, Fit::Ample) / held as u64).saturating_mul(slots.len() as u64);
        share.max(conditions.shift_bytes_min.get(&from).copied().unwrap_or(0))
    }

    /// Returns the space that the shifts in progress will take on a node, including what they have taken already.
    pub(crate) fn shifting_bytes(&self, node: NodeId, conditions: &Conditions) -> u64 {
        let shifts = self.shifts.iter().filter(|shift| self.has_replica(shift.to, node));
        shifts
            .map(|shift| self.shifted_bytes(shift.from, &shift.slots, conditions))
            .fold(0, u64::saturating_add)
    }

    /// Returns `true` if `bytes` fit on a node, in addition to the data of the moves and shifts in progress.
    pub fn has_room(&self, node: NodeId, bytes: u64, conditions: &Conditions) -> bool {
        let moves = self.moves.iter().filter(|(_, planned)| planned.to == node);
        let moving = moves.map(|(region, _)| conditions.replica_bytes(*region, Fit::Ample));
        let all = moving.chain([self.shifting_bytes(node, conditions)]).fold(bytes, u64::saturating_add);
        !conditions.short.contains(&node) && conditions.fits(node, all, Fit::Ample)
    }

    /// Returns a node of the region that has no room for `bytes`.
    pub(crate) fn node_without_room(
        &self,
        region: RegionId,
        bytes: u64,
        conditions: &Conditions,
    ) -> Option<NodeId> {
        let joining = self.moves.get(&region).map(|planned| planned.to);
        let mut nodes = self.regions.get(&region)?.replicas.iter().copied().chain(joining);
        nodes.find(|node| !self.has_room(*node, bytes, conditions))
    }
}

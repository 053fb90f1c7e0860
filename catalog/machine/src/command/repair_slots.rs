//! Gives slots whose rows are lost to the regions with their newest copies. See [`CatalogState::plan_repair`].

use super::{RequestedBy, add_regions::name_regions, record_action::check_who_and_why};
use crate::{AuditRecord, CATALOG_ACTOR, CatalogState, Refusal, Region, RegionPhase, Reply};
use afdg_types::{Epoch, NodeId, RegionId, SlotSet, shift::Provenance};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairSlots {
    /// The epoch of the state that was compared. The command is refused in any other.
    pub epoch: Epoch,
    /// The new slots of each region, including the revived ones.
    pub slots: BTreeMap<RegionId, SlotSet>,
    pub provenance: BTreeMap<RegionId, Provenance>,
    /// Removed regions that return.
    pub revived: BTreeMap<RegionId, Revival>,
    /// Numbers of the listed shifts that go on. The others are over.
    pub open: Vec<u64>,
    /// The operator who has accepted a loss. `None` if the catalog acts on its own.
    pub requested_by: Option<RequestedBy>,
    pub at_ms: u64,
}

/// The replicas with which a removed region continues. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Revival {
    /// These replicas have a leader.
    Led(Vec<NodeId>),
    /// The replica on this node continues alone, as in a recovery.
    Alone(NodeId),
}

impl RepairSlots {
    /// Returns the slots that this command empties in `state`.
    pub fn lost_slots(&self, state: &CatalogState) -> SlotSet {
        let newly =
            self.provenance.iter().map(|(id, new)| new.emptied.difference(&state.provenance_of(*id).emptied));
        newly.fold(SlotSet::default(), |all, some| all.union(&some))
    }

    /// Returns the slots that each region gets in `state`.
    pub fn returned_slots(&self, state: &CatalogState) -> Vec<(RegionId, SlotSet)> {
        let listed = |id: &RegionId| state.regions.get(id).map(Region::slot_set).unwrap_or_default();
        let gains = self.slots.iter().map(|(id, slots)| (*id, slots.difference(&listed(id))));
        gains.filter(|(_, slots)| !slots.is_empty()).collect()
    }

    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        state.check_shifts()?;
        if !state.has_provenance() {
            return Err(Refusal::FormatNotReady { version: state.format_version() });
        }
        if self.epoch != state.epoch || !self.revived.keys().all(|id| state.was_removed(*id)) {
            return Err(Refusal::Outdated);
        }
        let action = self.describe(state);
        let Self { slots, provenance, revived, open, requested_by, at_ms, .. } = self;
        for (id, revival) in revived {
            let replicas = match revival {
                Revival::Led(replicas) => replicas,
                Revival::Alone(node) => {
                    state.recoveries.insert(id, node);
                    vec![node]
                }
            };
            if slots.get(&id).is_none_or(SlotSet::is_empty) {
                return Err(Refusal::Outdated);
            }
            state.regions.insert(id, Region { slots: Vec::new(), replicas, phase: RegionPhase::Ready });
        }
        for (id, region) in &mut state.regions {
            region.slots = slots.get(id).map(|slots| slots.ranges().to_vec()).unwrap_or_default();
        }
        state.provenance = provenance;
        state.shifts.retain(|shift| open.contains(&shift.number));
        // Slots that begin empty get a number above those of all their copies.
        state.reshaping.last_shift += 1;
        state
            .validate()
            .map_err(|broken| Refusal::Invalid { field: "slots", problem: format!("are wrong: {broken}") })?;
        let RequestedBy { actor, reason } = requested_by.unwrap_or_else(|| RequestedBy {
            actor: CATALOG_ACTOR.to_owned(),
            reason: "a region has continued from data that lacks a shift".to_owned(),
        });
        check_who_and_why(&actor, &reason)?;
        state.audit(AuditRecord { index, at_ms, actor, reason, action });
        Ok(Reply::SlotsVerified)
    }

    fn describe(&self, state: &CatalogState) -> String {
        let returned = self.returned_slots(state);
        let count: usize = returned.iter().map(|(_, slots)| slots.len()).sum();
        let regions: Vec<RegionId> = returned.iter().map(|(id, _)| *id).collect();
        let to = if regions.is_empty() { String::new() } else { format!(" to {}", name_regions(&regions)) };
        format!("repair slots: return {count}{to}, and empty {}", self.lost_slots(state).len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};
    use afdg_types::Slot;

    #[test]
    fn stored_bytes_never_change() {
        let (region, slots) = (RegionId(2), SlotSet::from(Slot(5)));
        let provenance = Provenance { adopted: 7, returned: slots.clone(), emptied: SlotSet::default() };
        let command = RepairSlots {
            epoch: Epoch(9),
            slots: [(region, slots)].into(),
            provenance: [(region, provenance)].into(),
            revived: [(region, Revival::Led(vec![NodeId(3)])), (RegionId(4), Revival::Alone(NodeId(1)))]
                .into(),
            open: vec![8],
            requested_by: None,
            at_ms: 6,
        };
        assert_frozen(
            Command::RepairSlots(command),
            "012809010201050501020701050500020200010304010101080006",
        );
    }
}

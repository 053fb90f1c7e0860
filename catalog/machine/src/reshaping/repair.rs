//! Finds the newest copy of each slot after regions have lost shifts. See docs/internals/adr/0056-last-copies.md.

use crate::{CatalogState, RepairSlots, Revival};
use afdg_types::{
    RegionId, SlotSet,
    shift::{Listing, Ownership, Provenance, Shift},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// The slots that each region holds, as the running nodes report them.
#[derive(Clone, Debug, Default)]
pub struct Copies {
    /// The regions that have a leader, each with what the leader reports.
    pub led: BTreeMap<RegionId, Ownership>,
    /// Those of them whose leaders have found that their slots contradict the current state.
    pub waiting: BTreeSet<RegionId>,
    /// The removed regions of which nodes have kept replicas.
    pub removed: BTreeMap<RegionId, (Ownership, Revival)>,
}

impl CatalogState {
    pub fn provenance_of(&self, region: RegionId) -> Provenance {
        self.provenance.get(&region).cloned().unwrap_or_default()
    }

    /// Returns what the routes say about a region's slots.
    pub fn listing(&self, region: RegionId) -> Option<Listing> {
        Some(Listing {
            region,
            slots: self.regions.get(&region)?.slot_set(),
            shift: self.shift_of(region).cloned(),
            last_shift: self.reshaping.last_shift,
            provenance: self.provenance_of(region),
        })
    }

    /// Returns the repair for the case that `copies` are all that is left, or `None` if it would change nothing.
    ///
    /// A slot whose region lacks it, or may have older rows of it, goes to the region that has received it last. If no
    /// region has it, the slot stays where it is, and begins empty if that region has a leader.
    pub fn plan_repair(&self, copies: &Copies, at_ms: u64) -> Option<RepairSlots> {
        let is_decided = |shift: &Shift| {
            copies.led.get(&shift.to).is_some_and(|own| own.decision_on(shift.number).is_some())
        };
        // The end of the shift changes the listed slots.
        if self.shifts.iter().any(is_decided) {
            return None;
        }
        let (mut slots, unclaimed) = self.assign_to_newest(copies);
        let mut provenance = self.provenance.clone();
        for (id, slots) in &mut slots {
            let listed = self.regions.get(id).map(|region| region.slot_set()).unwrap_or_default();
            let stranded = listed.intersection(&unclaimed);
            *slots = slots.union(&stranded);
            let mut record = self.provenance_of(*id);
            record.returned = record.returned.intersection(slots).union(&slots.difference(&listed));
            record.emptied = record.emptied.intersection(slots);
            let waiting = copies.led.get(id).filter(|_| copies.waiting.contains(id));
            if let Some(own) = waiting {
                record.emptied = record.emptied.union(&stranded);
                if own.has_missed(&record) {
                    let kept = own.held.iter().filter(|(_, held)| !held.is_disjoint(slots));
                    record.adopted = kept.map(|(number, _)| *number).max().unwrap_or(0);
                }
            }
            if record != self.provenance_of(*id) {
                provenance.insert(*id, record);
            }
        }
        let can_go_on = |shift: &&Shift| {
            copies.led.contains_key(&shift.to)
                && slots.get(&shift.from).is_some_and(|held| shift.slots.is_subset(held))
        };
        let (open, closed): (Vec<&Shift>, Vec<&Shift>) = self.shifts.iter().partition(can_go_on);
        for shift in &closed {
            // The target may have served these slots.
            let kept = slots.get(&shift.from).map(|held| held.intersection(&shift.slots)).unwrap_or_default();
            let record = provenance.entry(shift.from).or_default();
            record.returned = record.returned.union(&kept);
        }
        let revived = copies.removed.iter().filter(|(id, _)| slots.contains_key(id));
        let repair = RepairSlots {
            epoch: self.epoch,
            revived: revived.map(|(id, (_, revival))| (*id, revival.clone())).collect(),
            slots,
            provenance,
            open: open.iter().map(|shift| shift.number).collect(),
            requested_by: None,
            at_ms,
        };
        (repair.provenance != self.provenance || !closed.is_empty()).then_some(repair)
    }

    /// Returns the slots of each region that some copy has, and the other slots.
    fn assign_to_newest(&self, copies: &Copies) -> (BTreeMap<RegionId, SlotSet>, SlotSet) {
        let mut slots: BTreeMap<RegionId, SlotSet> =
            self.regions.keys().map(|id| (*id, self.undisputed_slots(*id, copies))).collect();
        let mut left = slots.values().fold(SlotSet::all(), |left, undisputed| left.difference(undisputed));
        let removed = copies.removed.iter().map(|(id, (own, _))| (id, own));
        let mut claims = Vec::new();
        for (id, own) in copies.led.iter().chain(removed) {
            let listed = self.regions.get(id).map(|region| region.slot_set()).unwrap_or_default();
            for (number, held) in &own.held {
                claims.push((*number, true, *id, held.intersection(&listed)));
                claims.push((*number, false, *id, held.difference(&listed)));
            }
        }
        claims.sort_by_key(|(number, is_listed, ..)| Reverse((*number, *is_listed)));
        for (_, _, id, claimed) in claims {
            let won = claimed.intersection(&left);
            if !won.is_empty() {
                left = left.difference(&won);
                let all = slots.entry(id).or_default();
                *all = all.union(&won);
            }
        }
        (slots, left)
    }

    fn undisputed_slots(&self, id: RegionId, copies: &Copies) -> SlotSet {
        let (Some(region), Some(own)) = (self.regions.get(&id), copies.led.get(&id)) else {
            return SlotSet::default();
        };
        let provenance = self.provenance_of(id);
        match copies.waiting.contains(&id) {
            // The report may be older than the region's last shift.
            false => region.slot_set(),
            true if own.has_missed(&provenance) => SlotSet::default(),
            true => region.slot_set().intersection(&own.held_slots().union(&provenance.emptied)),
        }
    }
}

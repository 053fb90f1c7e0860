//! Decides the next step of a region's leader in a shift or a repair. See docs/internals/adr/0042-shifts.md.
//!
//! Each duty follows from the catalog's listing and the region's own rows, so a new leader needs nothing else.

use crate::op::{ShiftStep, StepEffect};
use afdg_types::{
    SlotSet,
    planted::{Bug, planted},
    shift::{Listing, Ownership, Shift, Transfer},
};

#[derive(Clone, Debug, PartialEq)]
pub enum Duty {
    /// Commits this step, which loses no rows and invents none.
    Follow(ShiftStep),
    /// Commits `step` once the regions for which `slots` are listed have confirmed that they hold them.
    Release {
        step: ShiftStep,
        slots: SlotSet,
        /// The region has missed the shift of some slots, so it must serve nothing until the step.
        is_late: bool,
    },
    /// Serves nothing until the catalog has repaired the slots. The region lacks rows that it has once received.
    Wait,
    Send(Shift),
    /// Learns the target's decision on a shift whose slots are sealed.
    Settle(Shift),
    /// Refuses the shift with this number if its source falls silent.
    Watch(u64),
}

impl Duty {
    /// `ownership` must include everything that was committed when the catalog had this listing.
    pub fn next(listing: &Listing, ownership: Option<&Ownership>) -> Option<Self> {
        Self::about_list(listing, ownership)
            .or_else(|| Self::about_shift(listing, ownership?))
            .or_else(|| Self::about_unlisted_shift(listing, ownership?))
    }

    /// Returns `true` if the region must answer nothing from its rows until the duty is done.
    pub fn stops_serving(&self) -> bool {
        matches!(self, Self::Wait | Self::Release { is_late: true, .. })
    }

    fn about_shift(listing: &Listing, own: &Ownership) -> Option<Self> {
        let shift = listing.shift.as_ref()?;
        let is_current = own.last_shift == shift.number && own.transfer.is_some();
        match (shift.from == listing.region, own.last_shift < shift.number) {
            (true, true) => Some(Self::Send(shift.clone())),
            (true, false) => is_current.then(|| Self::Settle(shift.clone())),
            (false, is_new) => (is_new || is_current).then_some(Self::Watch(shift.number)),
        }
    }

    /// A catalog that was rebuilt from an older copy may lack the shift that a region receives. It waits for the target's
    /// decision, and no source continues a shift that the routes lack. So the target has to give it up.
    fn about_unlisted_shift(listing: &Listing, own: &Ownership) -> Option<Self> {
        let is_receiving = matches!(own.transfer, Some(Transfer::Receiving { .. }));
        (is_receiving && own.last_shift > listing.last_shift).then_some(Self::Watch(own.last_shift))
    }

    fn about_list(listing: &Listing, ownership: Option<&Ownership>) -> Option<Self> {
        let step = ShiftStep::Follow { slots: listing.slots.clone(), settled: listing.settled() };
        let effect = step.effect_on(ownership);
        let unlisted = Ownership::default();
        let own = match ownership {
            _ if effect == StepEffect::Refused => return None,
            Some(own) => own,
            // No shift starts before all regions with slots have listed them.
            None if listing.last_shift == 0 => return Some(Self::Follow(step)),
            None => &unlisted,
        };
        let held = own.held_slots();
        let is_whole = listing.slots.is_subset(&held.union(&listing.provenance.emptied));
        if (!is_whole || own.has_missed(&listing.provenance)) && !planted(Bug::MissingSlotsServed) {
            return Some(Self::Wait);
        }
        let slots = held.difference(&listing.slots);
        match effect {
            StepEffect::Refused | StepEffect::Repeated => None,
            _ if slots.is_empty() || planted(Bug::SlotsReleasedUnconfirmed) => Some(Self::Follow(step)),
            StepEffect::Changes(_) => {
                Some(Self::Release { step, is_late: !slots.is_disjoint(&own.slots()), slots })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{RegionId, Slot};

    #[test]
    fn a_target_watches_a_shift_that_the_catalog_does_not_know() {
        let (region, slots, provenance) = (RegionId(2), SlotSet::default(), Default::default());
        let listing = Listing { region, slots, shift: None, last_shift: 2, provenance };
        let transfer = Some(Transfer::Receiving { slots: Slot(5).into(), attempt: 1, pieces: 4, bytes: 9 });
        let receiving = Ownership { last_shift: 3, transfer, ..Ownership::default() };
        assert_eq!(Duty::next(&listing, Some(&receiving)), Some(Duty::Watch(3)));
        assert_eq!(Duty::next(&listing, Some(&Ownership { transfer: None, ..receiving })), None);
    }
}

//! Shifts, which move slots between two running regions. See docs/internals/adr/0042-shifts.md.

use crate::{GridError, Reason, RegionId, Slot, SlotSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The metadata of a [`Reason::StaleRoute`] that names the region to which the slot is being shifted.
pub const SHIFTED_TO: &str = "shifted_to";
/// Time after which a message for a slot that is changing its region is worth repeating.
const ADOPTION_MS: u64 = 10;

/// A shift that the catalog has started. A region takes part in one shift at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shift {
    /// Increases with every shift of the cluster, from 1.
    pub number: u64,
    pub from: RegionId,
    pub to: RegionId,
    pub slots: SlotSet,
}

impl Shift {
    pub fn involves(&self, region: RegionId) -> bool {
        self.from == region || self.to == region
    }
}

/// The catalog's record of a region's last adopted shift, and of its repaired slots.
/// See docs/internals/adr/0056-last-copies.md.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// Number of the last shift that the region has adopted. 0 if there is none, or if it is not known.
    pub adopted: u64,
    /// Slots that a repair has given back to the region, because their newer rows are lost.
    pub returned: SlotSet,
    /// Slots that the region may serve without any rows, because an operator has accepted their loss.
    pub emptied: SlotSet,
}

/// The catalog's entry for one region: its slots, its current shift and its provenance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    pub region: RegionId,
    pub slots: SlotSet,
    /// The shift in which the region takes part.
    pub shift: Option<Shift>,
    /// Number of the last shift that the cluster has started.
    pub last_shift: u64,
    pub provenance: Provenance,
}

impl Listing {
    /// Returns the number of the last shift whose result, if it concerns the region, its slots include.
    pub fn settled(&self) -> u64 {
        self.shift.as_ref().map_or(self.last_shift, |shift| shift.number.saturating_sub(1))
    }
}

/// The slots of a region, as its own rows record them. This record decides, and the routes follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The region's slots, including sealed ones, by the number of the shift that has brought them. Slots that the catalog
    /// has assigned without a shift have the number of the last shift before.
    pub held: BTreeMap<u64, SlotSet>,
    /// The region ignores shifts with lower numbers. This one is over too, unless there is a `transfer`.
    pub last_shift: u64,
    /// The region's part in `last_shift`.
    pub transfer: Option<Transfer>,
    /// Slots of other regions whose rows are not deleted yet.
    pub leftover: SlotSet,
}

/// A region's part in a shift. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// The region receives the rows of these slots, and does not serve them yet.
    Receiving {
        slots: SlotSet,
        /// A random number that identifies the sender, because only one leader of the source may send.
        attempt: u64,
        /// Number and total size of the pieces so far.
        pieces: u64,
        bytes: u64,
    },
    /// The region has stopped serving these slots. It keeps their rows until the catalog has ended the shift.
    Sealed { slots: SlotSet, to: RegionId },
}

/// The target's final decision on a shift.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Adopted,
    Refused,
}

impl Ownership {
    /// Returns the ownership of a region that has taken part in no shift.
    pub fn of(slots: SlotSet) -> Self {
        let held = (!slots.is_empty()).then_some((0, slots)).into_iter().collect();
        Self { held, ..Self::default() }
    }

    /// Returns the slots that the region serves.
    pub fn slots(&self) -> SlotSet {
        match &self.transfer {
            Some(Transfer::Sealed { slots, .. }) => self.held_slots().difference(slots),
            Some(Transfer::Receiving { .. }) | None => self.held_slots(),
        }
    }

    /// Returns the slots that the region serves or has sealed.
    pub fn held_slots(&self) -> SlotSet {
        self.held.values().flat_map(SlotSet::ranges).copied().collect()
    }

    /// Returns the number of the shift that has brought a slot, or `None` if the region does not serve the slot. While
    /// the number stays the same, the slot has not been in another region.
    pub fn tenure_of(&self, slot: Slot) -> Option<u64> {
        let is_sealed =
            matches!(&self.transfer, Some(Transfer::Sealed { slots, .. }) if slots.contains(slot));
        self.held.iter().find(|(_, slots)| !is_sealed && slots.contains(slot)).map(|(number, _)| *number)
    }

    /// Returns `true` if the region has served `slots` at the time of `earlier`, and no other region has served them since.
    pub fn has_kept(&self, slots: &SlotSet, earlier: &Self) -> bool {
        let same =
            self.held.iter().filter_map(|(number, now)| Some(now.intersection(earlier.held.get(number)?)));
        let kept = same.fold(SlotSet::default(), |all, some| all.union(&some));
        slots.is_subset(&kept.intersection(&self.slots()).intersection(&earlier.slots()))
    }

    /// Returns `true` if these rows are from before the region's last adoption. They may hold slots that have left and
    /// returned since.
    pub fn has_missed(&self, provenance: &Provenance) -> bool {
        let adopted = provenance.adopted;
        adopted > 0 && (self.last_shift, self.held.contains_key(&adopted)) < (adopted, true)
    }

    /// Returns `true` if other regions may delete their rows of `slots`, which the catalog lists for this one.
    pub fn replaces(&self, slots: &SlotSet, provenance: &Provenance) -> bool {
        slots.is_subset(&self.held_slots()) && !self.has_missed(provenance)
    }

    /// Returns this region's decision on a shift of which it is the target. `None` if it has not decided yet, or has
    /// continued with later shifts, which it does only after the catalog has recorded the decision.
    pub fn decision_on(&self, number: u64) -> Option<Decision> {
        let is_decided = self.last_shift == number && self.transfer.is_none();
        is_decided
            .then(|| if self.held.contains_key(&number) { Decision::Adopted } else { Decision::Refused })
    }

    /// Returns `true` if this region, the source of `shift`, still serves its slots and will not seal them any more.
    pub fn has_withdrawn_from(&self, shift: &Shift) -> bool {
        self.last_shift == shift.number && self.transfer.is_none() && shift.slots.is_subset(&self.slots())
    }

    /// Fails if `region`, which has this ownership, does not serve the slot.
    ///
    /// # Errors
    /// [`Reason::NotReady`] if the region is about to get the slot. Otherwise [`Reason::StaleRoute`], with [`SHIFTED_TO`]
    /// if the slot is sealed.
    pub fn check(&self, region: RegionId, slot: Slot) -> Result<(), GridError> {
        Err(match &self.transfer {
            _ if self.tenure_of(slot).is_some() => return Ok(()),
            Some(Transfer::Sealed { slots, to }) if slots.contains(slot) => {
                let text = format!("slot {slot} is being shifted from region {region} to region {to}");
                GridError::new(Reason::StaleRoute, text).with(SHIFTED_TO, to.0)
            }
            Some(Transfer::Receiving { slots, .. }) if slots.contains(slot) => {
                let text = format!("region {region} has not received all data of slot {slot} yet");
                GridError::new(Reason::NotReady, text).retry_after_ms(ADOPTION_MS)
            }
            _ => GridError::new(Reason::StaleRoute, format!("slot {slot} is not in region {region}")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SlotRange;

    fn slots(first: u16, last: u16) -> SlotSet {
        SlotRange { first: Slot(first), last: Slot(last) }.into()
    }

    #[test]
    fn a_sealed_slot_is_refused_with_its_new_region() {
        let transfer = Some(Transfer::Sealed { slots: slots(5, 9), to: RegionId(2) });
        let sealed = Ownership { transfer, last_shift: 1, ..Ownership::of(slots(0, 9)) };
        assert_eq!((sealed.slots(), sealed.check(RegionId(1), Slot(4))), (slots(0, 4), Ok(())));
        let named =
            |slot| sealed.check(RegionId(1), Slot(slot)).unwrap_err().metadata.get(SHIFTED_TO).cloned();
        assert_eq!([named(5), named(10)], [Some("2".to_owned()), None]);
    }

    #[test]
    fn a_slot_that_has_left_and_returned_was_not_kept() {
        let before = Ownership::of(slots(0, 9));
        let after =
            Ownership { held: [(0, slots(0, 4)), (2, slots(5, 9))].into(), last_shift: 2, ..before.clone() };
        assert_eq!(after.slots(), before.slots());
        assert!(after.has_kept(&slots(0, 4), &before) && !after.has_kept(&slots(4, 5), &before));
        assert_eq!([1, 2, 3].map(|number| after.decision_on(number)), [None, Some(Decision::Adopted), None]);
    }
}

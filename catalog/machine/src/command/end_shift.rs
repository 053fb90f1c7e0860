//! Ends a shift as its target has decided it. Otherwise, the target may serve the slots already. The only exception is a
//! source that has withdrawn before its seal, without which the target adopts nothing.

use crate::{CatalogState, Refusal, Reply};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndShift {
    pub number: u64,
    /// The target has adopted the slots. Otherwise it has refused them.
    pub is_adopted: bool,
    pub at_ms: u64,
}

impl EndShift {
    /// Returns `true` if even a catalog that is older than its regions records this end. The verification of its slots
    /// needs leaders, and a source that leads with data from before its seal would serve outdated rows meanwhile.
    pub fn needs_no_verification(&self, state: &CatalogState) -> bool {
        self.is_adopted && state.has_provenance()
    }

    pub(crate) fn apply(self, state: &mut CatalogState) -> Result<Reply, Refusal> {
        if !self.needs_no_verification(state) {
            state.check_shifts()?;
        }
        let Self { number, is_adopted, at_ms } = self;
        let position = state.shifts.iter().position(|shift| shift.number == number);
        let shift = state.shifts.remove(position.ok_or(Refusal::Outdated)?);
        for (id, region) in state.regions.iter_mut().filter(|(id, _)| shift.involves(**id)) {
            if is_adopted {
                let held = region.slot_set();
                let held =
                    if *id == shift.to { held.union(&shift.slots) } else { held.difference(&shift.slots) };
                region.slots = held.ranges().to_vec();
                state.reshaping.refusals.remove(id);
                state.reshaping.shifted_ms = at_ms;
            } else {
                let refusals = state.reshaping.refusals.entry(*id).or_default();
                (refusals.count, refusals.last_ms) = (refusals.count.saturating_add(1), at_ms);
            }
        }
        if state.has_provenance() {
            let source = state.provenance.entry(shift.from).or_default();
            source.returned = source.returned.difference(&shift.slots);
            if is_adopted {
                source.emptied = source.emptied.difference(&shift.slots);
                state.provenance.entry(shift.to).or_default().adopted = number;
            }
        }
        if is_adopted && !state.is_merging(shift.to) {
            state.reshaping.intents.remove(&shift.to);
        }
        Ok(Reply::ShiftEnded { number, is_adopted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let command = EndShift { number: 7, is_adopted: true, at_ms: 8 };
        assert_frozen(Command::EndShift(command), "0123070108");
    }
}

//! Shifts of slots between regions. See docs/internals/adr/0042-shifts.md.
//!
//! The regions' logs decide, through the steps of [`ShiftStep`]. This module chooses the steps. It keeps nothing that a
//! new leader would need: each duty follows from the routes and from the region's own list of slots.
//!
//! | file | content |
//! | --- | --- |
//! | `duties` | runs what a leader has to do next |
//! | `release` | the confirmation before the rows of slots are deleted |
//! | `source` | the course of a shift in the source's leader |
//! | `pieces` | reads the rows of the slots, and sends them |
//! | `piece` | the size of a piece |
//! | `changes` | the keys that change meanwhile |
//! | `target` | requests to the target, and their handling there |

mod changes;
mod duties;
mod piece;
mod pieces;
mod release;
mod source;
mod target;

pub use changes::Changes;
pub use duties::attend;
pub use release::{are_held_elsewhere, is_replaced, is_superfluous};
pub use target::receive;

use afdg_catalog_client::Routes;
use afdg_region_machine::Duty;
use afdg_types::{
    Feature, RegionId,
    shift::{Ownership, Transfer},
};

/// Returns the next duty of a region's leader, if the cluster's format version has shifts.
pub fn next_duty(routes: &Routes, region: RegionId, ownership: Option<&Ownership>) -> Option<Duty> {
    let listing = routes.listing(region).filter(|_| routes.has(Feature::Shifts))?;
    Duty::next(&listing, ownership).or_else(|| watch_unlisted(routes.last_shift, ownership?))
}

/// A catalog that was rebuilt from an older copy may lack the shift that a region receives. It waits for the target's
/// decision, and no source continues a shift that the routes lack. So the target has to give it up.
fn watch_unlisted(last_listed: u64, own: &Ownership) -> Option<Duty> {
    let is_receiving = matches!(own.transfer, Some(Transfer::Receiving { .. }));
    (is_receiving && own.last_shift > last_listed).then_some(Duty::Watch(own.last_shift))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::Slot;

    #[test]
    fn a_target_watches_a_shift_that_the_catalog_does_not_know() {
        let slots = Slot(5).into();
        let transfer = Some(Transfer::Receiving { slots, attempt: 1, pieces: 4, bytes: 9 });
        let receiving = Ownership { last_shift: 3, transfer, ..Ownership::default() };
        assert_eq!(watch_unlisted(2, &receiving), Some(Duty::Watch(3)));
        assert_eq!(watch_unlisted(3, &receiving), None);
        assert_eq!(watch_unlisted(2, &Ownership { transfer: None, ..receiving }), None);
    }
}

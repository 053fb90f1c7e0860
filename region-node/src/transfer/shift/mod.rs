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
use afdg_types::{RegionId, shift::Ownership};

/// Returns the next duty of a region's leader.
pub fn next_duty(routes: &Routes, region: RegionId, ownership: Option<&Ownership>) -> Option<Duty> {
    Duty::next(&routes.listing(region)?, ownership)
}

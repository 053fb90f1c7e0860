//! Shifts of slots between regions. See docs/internals/adr/0042-shifts.md.
//!
//! The regions' logs decide, through the steps of [`ShiftStep`]. This module chooses the steps. It keeps nothing that a
//! new leader would need: each duty follows from the routes and from the region's own list of slots.
//!
//! | file | content |
//! | --- | --- |
//! | `duties` | what a leader has to do next |
//! | `source` | the course of a shift in the source's leader |
//! | `pieces` | reads the rows of the slots, and sends them |
//! | `piece` | the size of a piece |
//! | `changes` | the keys that change meanwhile |
//! | `target` | requests to the target, and their handling there |

mod changes;
mod duties;
mod piece;
mod pieces;
mod source;
mod target;

pub use changes::Changes;
pub use duties::attend;
pub use target::receive;

use afdg_catalog_client::Routes;
use afdg_region_machine::op::ShiftStep;
use afdg_types::{RegionId, shift::SHIFT_FORMAT_VERSION};

/// Returns the step by which a region takes over its slots from the routes, if the cluster's format version has it.
pub fn follow(routes: &Routes, region: RegionId) -> Option<ShiftStep> {
    let route = routes.regions.get(&region).filter(|_| routes.format_version >= SHIFT_FORMAT_VERSION)?;
    Some(ShiftStep::Follow { slots: route.slots.as_slice().into(), settled: routes.settled_shift(region) })
}

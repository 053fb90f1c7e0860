//! The files of a group's [segments](afdg_types::segments). ADR 0030 explains the design.
//!
//! | file | owns |
//! | --- | --- |
//! | `ledger` | the state of each file, and the bytes that are not written yet. No I/O |
//! | `files` | reads, writes, syncs and removals |
//! | `names` | the names of the files |
//! | `fetch` | copies of a peer's segments |
//! | `upkeep` | the background tasks of a server: removal and repair |

mod fetch;
mod files;
mod ledger;
mod names;
mod upkeep;

pub(crate) use fetch::SegmentsIn;
pub(crate) use files::{PART_BYTES, SegmentFiles};
pub use files::{SegmentError, SegmentsKept};
pub(crate) use ledger::SegmentChange;
pub use names::{segment_file, segments_folder};
pub(crate) use upkeep::SegmentStore;

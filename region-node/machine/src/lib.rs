//! The state machine of a region: pure, synchronous, total.
//!
//! One [`Command`] is one replicated entry. It contains the term in which it was proposed, a sequence number
//! and a list of operations. [`RegionMachine::apply`] is the only function that changes a region's rows.
//!
//! An entry is *fenced*, which means ignored as a whole, if it was committed in another term than it was
//! proposed in, or if it does not follow the last entry of its proposer. Its turns may have run on state that
//! this log does not contain.
//!
//! | table | file | content |
//! | --- | --- | --- |
//! | fence | [`table::fence`] | term and sequence number of the last applied entry |
//! | numbers | [`table::numbers`] | the next number for a send, dead letter or schedule |
//! | restore | [`table::restore`] | the backup from which the region is restored |
//! | ownership | [`table::ownership`] | the region's slots, and its part in a shift |
//! | definitions | [`table::definitions`] | the region's copy of the subscriptions |
//! | index states | `table::index_states` | the definition of each index, and how far it is built |
//! | entities | [`table::entities`] | the rows of agents' entities, opaque to all but indexes |
//! | indexes | [`table::indexes`] | agents by a value of their entities |
//! | recorded turns | [`table::recorded_turns`] | turns that may have called others and must be finished |
//! | inbox | [`table::inbox`] | accepted sends that have not taken effect yet, with an index by message id |
//! | outbox | [`table::outbox`] | sends of committed turns that are not accepted yet |
//! | dead letters | [`table::dead_letters`] | sends that failed too often or could not be delivered |
//! | schedules | [`table::schedules`] | the schedules of agents, and the progress of each |
//! | accepted offsets | [`table::accepted_offsets`] | how far each slot has accepted the records of a subscription |
//! | positions | [`table::positions`] | how far the readers of subscriptions have delivered each partition |
//! | replies | [`table::replies`] | the ids of answered messages, with the replies and their expiry |
//! | garbage | [`table::garbage`] | prefixes of entity rows that are never read again |
//! | partitions | [`table::partitions`] | the offsets, segments and index of each partition of a topic |
//! | compacted records | [`table::compacted`] | the records of partitions that have survived compaction |
//! | producers | [`table::producers`] | the last batches of each partition's producers |
//! | refusals | [`table::refusals`] | agents whose turn was refused in this leadership |
//!
//! Leadership, queues and caches are deliberately left out. They belong to the region's owner task.

mod calls_made;
mod command;
#[doc(hidden)]
pub mod decoders;
mod duty;
mod extensions;
mod indexed_rows;
mod machine;
pub mod op;
mod suspended;
pub mod table;
mod validate;

pub use calls_made::{CallEnd, CallsMade, Earlier, MadeCall};
pub use command::Command;
pub use duty::Duty;
pub use machine::{Outcome, RegionMachine};
pub use op::{Op, OpOutcome};
pub use suspended::Suspended;
pub use validate::{Violation, validate};

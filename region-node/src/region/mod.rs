//! The regions of this node. Each has one task, the *owner*, that connects the region's leader with the outside.
//!
//! What happens to a message is decided by [`afdg_region_leader`]. The files here only carry out its decisions:
//!
//! | file | content |
//! | --- | --- |
//! | `node_context` | what a region needs from its node |
//! | `handle` | how the node's services talk to an owner |
//! | `event` | what the owner is told by tasks and services |
//! | `arrivals` | messages that the owner has not handled yet |
//! | `reply_to` | where the reply to a message goes |
//! | `owner` | the task: receives inputs, and follows the replica's leadership |
//! | `begin` | the start of a leadership |
//! | `starting` | messages that wait until a leadership has begun |
//! | `effects` | carries out the leader's effects |
//! | `turns` | runs turns on the executor |
//! | `stale_reads` | read-only calls that any replica can handle |
//! | `rows` | reads stored rows for the leader |
//! | `offer` | decodes the records that a subscription's reader offers |
//! | `delivery` | sends messages from the outbox to their receivers |
//! | `busy` | how much of its time the owner works |
//! | `retention` | the time by which recorded ids expire |

mod arrivals;
mod begin;
mod busy;
mod delivery;
mod effects;
mod event;
mod handle;
pub mod handover;
mod identified;
mod node_context;
mod offer;
mod owner;
pub mod regions;
mod reply_to;
mod reserve;
mod retention;
mod rows;
mod stale_reads;
mod starting;
mod turns;
mod verdicts;

pub use event::Hold;
pub use handle::{HoldGuard, RegionHandle, not_leader};
pub use identified::Identified;
pub use node_context::NodeContext;
pub use owner::start;
pub use reply_to::{Outgoing, ReplyTo};
pub use retention::RetentionTime;

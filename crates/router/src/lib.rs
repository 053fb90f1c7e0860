//! Delivers messages to agents: resolve, forward, reply.
//!
//! [`Router::call`] resolves the agent to its region, forwards the message to the region's leader, and
//! returns the result or a typed error. It contains the only retry loop for messages. The components behind
//! it try once and report exactly what happened.
//!
//! Retries are safe because a message keeps its id over all attempts, and a region answers a known id from
//! its record. So the loop can send a message again if its outcome is unknown, and can even have two attempts
//! open at once. But after an attempt that may have been delivered, the router must not report that the
//! message had no effect. See [`Reason::DeadlineOutcomeUnknown`](afdg_types::Reason).
//!
//! Slots shift between regions, and the routes follow late. So requests other than messages name slots, not regions:
//!
//! | function | asks |
//! | --- | --- |
//! | [`ask_slot_leader`], [`change_at_slot_leader`] | the leader that serves one slot, which the node checks |
//! | [`ask_slots`], [`change_slots`] | leaders, until their answers cover each of some slots exactly once |
//! | [`ask_leader`], [`change_at_leader`] | the leader of a region, whatever slots it has |
//!
//! [`split_by_region`] returns the routed slots of each region, and skips regions without any.
//!
//! [`Router::watch`] takes the path of a message, and waits at the leader until an agent's data changes.
//!
//! The router does not manage connections, which is the task of `afdg-region-client`. It does not watch the
//! catalog either, but reads the newest [`Routes`](afdg_catalog_client::Routes) from a channel.

mod admission;
mod attempts;
mod backoff;
mod course;
mod coverage;
mod find;
mod identities;
mod itinerary;
mod journey;
mod leaving;
mod message;
mod partitions;
mod questions;
mod rates;
mod requests;
mod router;
mod sample;
mod shares;
mod table;
mod verdict;
mod watch;

pub use coverage::{Covering, Part, ask_slots, change_slots, split_by_region};
pub use find::{Found, Whereabouts};
pub use identities::{identity_hash, own_id};
pub use message::OutgoingMessage;
pub use partitions::{PartitionData, PartitionRead, ReadLimits, Start, grid_error};
pub use questions::{Answered, ask_leader, ask_slot_leader, change_at_leader, change_at_slot_leader};
pub use router::{Router, too_large, unknown_method, unknown_type};
pub use shares::Shares;

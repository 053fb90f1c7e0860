//! Client of region nodes: forwards messages to a node and returns their outcomes.
//!
//! [`RegionClients`] has one [`RegionClient`] per address. Each client has one `Forward` stream with many
//! messages in flight. When the transport can send more, all waiting messages go into one frame. So frames
//! grow with the load, and no timer delays a message.
//!
//! This crate distinguishes messages that were *not sent* from those that were *lost* ([`ForwardError`]): a
//! message counts as sent once the transport has taken its frame. The crate does not retry messages or choose
//! nodes. This is up to the router.

mod answer;
mod clients;
mod frames;
mod in_flight;
mod link;
mod room;
mod scatter;
#[doc(hidden)] // For the tests of this crate and its dependents.
pub mod testing;
mod traffic;

pub use answer::{Answer, ForwardError, ForwardResult, result_of};
pub use clients::{RegionClient, RegionClients};
pub use in_flight::InFlight;
pub use scatter::{AgentOutcome, ScatterPage, ScatterPages};

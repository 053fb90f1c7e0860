//! Raft's communication between servers. All groups that two servers share use one connection.
//!
//! | file | owns |
//! | --- | --- |
//! | `link` | a connection to one peer: sends requests and receives responses |
//! | `network` | openraft's network interface for one group, on top of a link |
//! | `service` | the receiving side: passes requests to the groups' replicas |
//! | `copy_out` | sends copies of a group's rows |
//! | `commit_delay` | fewer requests that only report a commit |
//! | `copy_in` | receives a copy of a group's rows |
//! | `segments_out` | sends parts of a group's segments |
//! | `frames` | the combination of waiting messages into frames |

mod commit_delay;
mod copy_in;
mod copy_out;
mod frames;
mod link;
mod network;
mod refusal;
mod segments_out;
mod service;

pub use copy_in::{CopyIn, Receiving};
pub use copy_out::CopiesOut;
pub use link::{Client, Links};
pub(crate) use network::{Acknowledged, PeerNetworks};
pub use refusal::Refusal;
pub use service::{GroupHandler, PeerEndpoint, PeerService};

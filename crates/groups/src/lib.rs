//! Consumer groups: named readers that share the partitions of topics, and their positions.
//!
//! Each group is an agent of [`group_type`], which every region node hosts. It runs Kafka's classic group protocol as a
//! pure state machine (`group`), and stores the members and offsets as entities (`agent`, `offsets`). No turn waits for
//! other members: extensions do the waiting, with the messages of [`wire`].

mod address;
mod agent;
mod clock;
pub mod consumer;
mod error;
mod group;
pub mod limits;
mod list;
mod messages;
mod offsets;
mod payloads;
pub mod wire;

pub use address::{agent_of, name_of, slots};
pub use agent::group_type;
pub use error::GroupError;
pub use messages::*;

//! Consumer groups, as the Kafka port, `afdg.v1.Topics` and operators use them.
//!
//! All state is in the agent of each group (`afdg-groups`), so any extension serves any member.

mod client;

pub(crate) use client::Groups;

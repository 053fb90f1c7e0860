//! Consumer groups, as the Kafka port, `afdg.v1.Topics` and operators use them.
//!
//! All state is in the agent of each group (`afdg-groups`), so any extension serves any member.

mod admin;
mod client;
mod lag;
mod offsets;
mod refused_commits;
mod report;

pub(crate) use admin::GroupsAdmin;
pub(crate) use client::Groups;
pub(crate) use lag::measure_lag;
pub(crate) use refused_commits::RefusedCommits;

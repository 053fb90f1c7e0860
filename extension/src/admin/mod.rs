//! The services of `afdg.admin.v1`, and their queries to the leaders of regions.

pub(crate) mod activity;
pub(crate) mod agents;
pub(crate) mod apps;
pub(crate) mod backups;
pub(crate) mod blocked_agents;
mod bulk_calls;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod dead_letters;
mod finished;
pub(crate) mod indexes;
mod inspection;
pub(crate) mod limits;
mod log_lines;
pub(crate) mod messages;
pub(crate) mod page_tokens;
pub(crate) mod permissions;
mod position;
mod purge;
mod redact;
pub(crate) mod region_questions;
pub(crate) mod schedules;
pub(crate) mod search;
mod senders;
mod series;
pub(crate) mod tagged_agents;

//! Requests that read a region's agents, messages and schedules without a turn.

pub mod agent_data;
pub mod dead_letters;
pub mod finished;
pub mod history;
pub mod inspect;
pub mod messages;
pub mod questions;
pub mod saved;
pub mod schedules;
pub mod search;
pub mod unfinished;
pub mod waiting;

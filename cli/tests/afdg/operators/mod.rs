//! The program `afdg` against a development grid that this process runs.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

mod activity;
pub mod afdg;
mod agents;
mod completion;
mod contexts;
mod dead_letters;
mod doctor;
mod errors;
mod files;
mod groups;
mod imports;
mod indexes;
mod messages;
mod new_project;
mod node_names;
mod paging;
mod promises;
mod questions;
mod regions;
mod repeats;
mod schedules;
mod topic_exports;
mod topics;

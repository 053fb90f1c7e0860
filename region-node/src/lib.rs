//! The region node: replicas of regions, and the executor that runs agents' turns.
//!
//! The path of a message: [`service`] decodes it. [`region`] admits it, runs its turn in the [`executor`],
//! proposes the effects, and dispatches the reply once they are committed.

mod agent_data;
mod cache;
mod config;
mod crashes;
mod dead_letters;
mod declared;
mod disk_space;
mod executor;
pub mod fail_points;
mod handler_log;
mod handover;
mod health;
mod history;
mod hops;
mod hosted;
mod inspect;
mod messages;
mod metrics;
mod node_file;
mod owned;
mod partitions;
pub mod process;
mod promise_check;
mod questions;
mod recovery;
mod region;
mod regions;
mod replica;
mod restore;
mod scatter;
mod schedules;
mod search;
mod server;
mod service;
mod shift;
mod snapshots;
mod steps;
mod storage;
mod subscriptions;
mod system_types;
mod tenure;
pub mod type_check;
mod unfinished;
mod watches;

pub use config::{CACHE_BYTES_DEFAULT, RegionNodeConfig};
pub use server::{RegionNodeError, RegionNodeServer, RunningRegionNode};

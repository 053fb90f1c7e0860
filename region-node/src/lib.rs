//! The region node: replicas of regions, and the executor that runs agents' turns.
//!
//! The path of a message: [`server::service`] decodes it. [`region`] admits it, runs its turn in the [`executor`],
//! proposes the effects, and dispatches the reply once they are committed.

#[doc(hidden)] // For `afdg-program` and the simulator.
pub mod apps;
mod config;
mod executor;
mod expiry;
pub mod fail_points;
mod hops;
mod named_limits;
pub mod process;
mod purge;
mod queries;
mod region;
mod scatter;
mod server;
mod store;
mod topics;
mod transfer;
pub mod type_check;
mod watches;

pub use config::{CACHE_BYTES_DEFAULT, RegionNodeConfig};
pub use server::{RegionNodeError, RegionNodeServer, RunningRegionNode};

//! Client of the catalog: registration, heartbeats, the watched routing table, and admin requests.
//!
//! [`CatalogClient`] finds the catalog's leader and sends requests to it. [`CatalogClient::watch_routes`]
//! starts a task that keeps [`Routes`] up to date from a server that a majority confirms, and a
//! [`ClusterClock`](afdg_runtime::ClusterClock) at cluster time. While no catalog server can be reached, the
//! last routes stay in use.

mod admin;
mod apps;
mod client;
mod copy;
mod crashes;
mod definitions;
mod failing_reloads;
mod nodes;
mod record;
mod report;
mod routes;
mod topics;
mod types;
mod watch;

pub use client::{CatalogClient, InvalidAddresses};
pub use nodes::{
    Accepted, DiskReport, FollowerReport, Heartbeat, NodeReport, Registered, Registration, ReplicaReport,
};
pub use report::RoutesReporter;
pub use routes::{RouteNode, RouteRegion, Routes, TableRefused};
pub use types::{MethodInfo, TypeInfo};

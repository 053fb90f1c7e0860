//! The catalog server. It stores the cluster's nodes, regions, slots and agent types.
//!
//! Catalog servers replicate one state machine (`afdg-catalog-machine`). This crate adds:
//!
//! - services (`services`): registration and heartbeats of nodes, the watched routing table, and requests of
//!   operators;
//! - soft state of the leader (`soft`): leases, and the nodes' reports on their replicas. It is not
//!   replicated: a new leader receives it again within one heartbeat interval;
//! - contact between servers: their addresses (`announce`, `claims`), checks that these addresses work (`reach`), and
//!   cluster time (`time`);
//! - a check that a majority still confirms this server (`confirmation`), and the reports of other servers on the
//!   routes that they apply (`applied_routes`);
//! - leader hints (`hints`): the last known leader of each region. Every server has them, and they can be
//!   outdated;
//! - the reconciler (`reconcile`): runs on the leader only, compares the replicated state with the soft
//!   state, and proposes the next change, including moves of replicas (`moves`) and of slots (`shifts`). It
//!   gives up those that make no progress (`hindrances`);
//! - the first access rules, and the replacement of a lost administrator (`configured_rules`);
//! - the permission for a node to stop, and the check of new code during a rollout (`rollout`);
//! - the rebuild of a lost catalog (`rebuild`), from the copies of its state that region nodes store (`copy`).

mod announce;
mod applied_routes;
mod audit_lines;
mod bulk_commands;
mod busy;
mod claims;
mod config;
mod configured_rules;
mod confirmation;
mod copy;
mod format;
mod hindrances;
mod hints;
mod initialize;
mod log;
mod metrics;
mod moves;
mod node_names;
pub mod process;
mod reach;
mod rebuild;
mod reconcile;
mod refusal;
mod relay;
mod repairs;
mod rollout;
mod server;
mod services;
mod shared_machine;
mod shifts;
mod soft;
mod table;
mod time;

pub use config::{AccessConfig, Bootstrap, CatalogConfig, ConfigError, RebuildConfig};
pub use server::{CatalogServer, HostError, Running};

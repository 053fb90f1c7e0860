//! Replicated state machines on openraft: write-ahead log, checkpoints over sled, transport between peers.
//!
//! A *group* in this crate is a Raft group: one region, or the catalog.
//!
//! | part | purpose |
//! | --- | --- |
//! | [`Machine`], [`Observer`] | traits that the users of this crate implement |
//! | [`Replica`] | one replica of one group: openraft around a machine |
//! | [`AnyReplica`] | everything about a replica that does not depend on its machine |
//! | [`ReplicaHost`] | resources shared by all replicas of one server |
//! | [`Members`] | members of a group, and how they change |
//! | [`Addresses`] | current addresses of the other servers |
//! | [`wal`] | write-ahead log, one per server: makes entries and votes durable |
//! | [`row_store`] | a group's rows: changes since the last checkpoint in memory, older rows in sled |
//! | `segments` | append-only files next to a group's rows, for the records of topics |
//! | [`peers`] | one connection between two servers, shared by all groups |
//! | [`codec`] | byte layouts of Raft's data |
//! | [`DiskSpace`] | free space of the server's disk |
//! | [`Identity`] | owner of a data folder |
//! | [`format_0`] | recognizes data folders that have to be migrated |
//! | [`Substitutes`] | replacements for parts of a server, used by the simulator |

mod addresses;
mod any_replica;
mod checkpoint;
mod codec;
#[doc(hidden)]
pub mod decoders;
mod disk_space;
mod erased;
pub mod format_0;
mod host;
mod identity;
mod install;
mod leave;
mod log_store;
mod machine;
mod measurements;
mod membership;
mod old_copies;
mod peer_handler;
mod peers;
mod problems;
mod raft_types;
mod rebuild;
mod replica;
pub mod row_store;
mod segments;
mod standing;
mod state_machine;
mod substitutes;
#[cfg(test)]
mod tests;
pub mod wal;

pub use addresses::Addresses;
pub use afdg_runtime::Timing;
pub use any_replica::{AnyReplica, Lead, WriteError};
pub use disk_space::{DiskLevel, DiskSpace};
pub use host::{CheckpointPolicy, HostConfig, PurgeError, ReplicaHost, StartError};
pub use identity::{Identity, IdentityError};
pub use leave::Removal;
pub use log_store::TERMS_SKIPPED;
pub use machine::{Machine, Observer, Position};
pub use membership::{Members, MembersUnchanged};
pub use peers::PeerEndpoint;
pub use replica::Replica;
pub use row_store::{Found, LongSnapshot, ReadCosts, RowSnapshot, RowStore, RowWriter};
pub use segments::{SegmentError, SegmentsKept, segment_file, segments_folder};
pub use standing::Follower;
pub use substitutes::{Substitutes, Witness};

//! Types that AFDG's crates share: the address of an agent ([`AgentRef`]), message ids ([`MessageId`]), the
//! location of data ([`Slot`], [`RegionId`], [`NodeId`]), size limits ([`limits`]) and errors
//! ([`CallError`]).
//!
//! This crate does no IO, reads no clock and uses no randomness.

pub mod access;
mod address;
mod agent_ref;
pub mod apps;
mod backoff;
mod call_error;
mod cluster_settings;
pub mod definitions;
mod duration;
pub mod encoding;
mod failed_attempts;
mod fair_queue;
mod feature;
pub mod holds;
pub mod http;
mod ids;
pub mod import;
pub mod indexes;
pub mod limits;
pub mod marks;
mod message_id;
mod message_kind;
pub mod named_limits;
mod origin;
pub mod planted;
mod purpose;
mod rate_limiter;
mod remote;
mod request_digest;
mod rows;
pub mod saved_workflow;
mod schedule;
mod seed;
pub mod segments;
pub mod shares;
pub mod shift;
mod skipped_offsets;
mod slot;
mod slot_set;
mod standing;
pub mod steps;
pub mod streams;
pub mod subscriptions;
pub mod tagged_agents;
pub mod timeline;
pub mod topic_options;
pub mod topics;
mod trace_context;
#[doc(hidden)] // For the grid's own crates.
pub mod transactions;
mod type_limits;
mod versions;
pub mod waits;

pub use address::{ADDRESS_BYTES_MAX, InvalidAdvertised, check_advertised};
pub use agent_ref::{AgentRef, AgentRefError};
pub use backoff::Backoff;
pub use call_error::{
    AgentError, CHANGED_OTHERS, CallError, Code, FINAL_REFUSAL, GridError, PER_SECOND, Reason, Retry,
};
pub use cluster_settings::{ClusterSetting, ClusterSettings};
pub use duration::{format_duration_ms, parse_duration_ms};
pub use failed_attempts::FailedAttempts;
pub use fair_queue::FairQueue;
pub use feature::Feature;
pub use ids::{ClusterId, Epoch, IndexId, NodeId, RegionId, SubscriptionId, Term, TopicId};
pub use message_id::{MessageId, MessageIdError, MessageIdKind};
pub use message_kind::{MessageKind, is_built_in};
pub use origin::Origin;
pub use purpose::{Cancel, Control, DELETE_METHOD, EXPIRE_METHOD, Probe, ProbeStage, Purpose, Sending, Wait};
pub use rate_limiter::RateLimiter;
pub use remote::{Identity, Remote, Role};
pub use request_digest::RequestDigest;
pub use rows::{ApplyError, Rows, RowsError, RowsMut, prefix_end};
pub use schedule::{Missed, Timing, When};
pub use seed::Seed;
pub use skipped_offsets::SkippedOffsets;
pub use slot::{SLOTS, Slot, SlotRange, tag};
pub use slot_set::SlotSet;
pub use standing::Standing;
pub use trace_context::{ClientTrace, TraceContext};
pub use type_limits::{LimitFacts, LimitOutOfRange, TypeLimit, TypeLimits, UnknownLimit};
pub use versions::{HostedVersions, ProgramVersions, RegionPrograms, TurnVersions};

/// The version of AFDG in this program.
pub const PROGRAM_VERSION: &str = env!("CARGO_PKG_VERSION");

//! The messages between extensions and the agent of a group.
//!
//! They are MessagePack with field names inside a `google.protobuf.BytesValue`. Each response is a
//! `Result<T, GroupError>`. Servers of different versions exchange them, so a new field needs a default.

use crate::{CommitRequest, JoinRequest, MemberRef, OffsetDeletion, Offsets, SyncRequest};
use afdg_agent::prost::Message;
use afdg_types::{GridError, Reason, TopicId};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The method whose request is a [`Change`].
pub const CHANGE_METHOD: &str = "Change";
/// The read-only method whose request is a [`Query`].
pub const QUERY_METHOD: &str = "Query";

/// A request that takes a turn. It returns `()` unless noted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Returns a [`Ticket`].
    Join(JoinRequest),
    /// Returns the `wait` of [`Query::Synced`].
    Sync(SyncRequest),
    Heartbeat {
        member: MemberRef,
        generation: i32,
    },
    /// Returns a result for each member.
    Leave(Vec<MemberRef>),
    Commit(CommitRequest),
    Seek(Offsets),
    SetPaused(bool),
    Delete,
    /// Removes the offsets of deleted topics.
    Forget(Vec<TopicId>),
    /// Postpones the group's expiry.
    Touch,
    /// Applies the timeouts that are due, as every other change does too.
    Tick,
    /// Returns the names of the topics whose offsets stay, because a member subscribes.
    DeleteOffsets(Vec<OffsetDeletion>),
}

/// A request that changes nothing. Large results are queried, because the region stores the response of each turn.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Query {
    /// Returns the [`Progress`] towards [`Joined`](crate::Joined).
    Joined(Ticket),
    /// Returns the [`Progress`] towards [`Synced`](crate::Synced).
    Synced { member: MemberRef, generation: i32, wait: u64 },
    /// Returns the [`Positions`] in one topic, or in all, without negative offsets.
    Positions(Option<TopicId>),
    /// Returns a [`Description`](crate::Description).
    Describe,
    /// Returns the [`Positions`] in these topics, or in all, as far as they fit.
    Page(Option<Vec<TopicId>>),
}

/// An accepted join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub(crate) member: MemberRef,
    /// The generation for which the member waits.
    pub(crate) generation: i32,
    pub(crate) wait: u64,
    /// Reported as the leader to a restarted static leader, so that it computes no assignments.
    pub(crate) former_leader: Option<String>,
    /// Replaces `former_leader` for clients that understand it.
    #[serde(default)]
    pub(crate) skips_assignment: bool,
}

/// The state of a request that waits for other members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress<T> {
    Done(T),
    Waiting {
        members: u32,
    },
    /// A timeout is due, and needs a [`Change::Tick`].
    TickDue,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Positions {
    pub offsets: Offsets,
    /// All topics in which the group has offsets. Empty in a [`Query::Page`] of given topics.
    pub topics: Vec<TopicId>,
    /// The topics of the next [`Query::Page`].
    #[serde(default)]
    pub remaining: Vec<TopicId>,
    pub is_paused: bool,
    /// A reader that has nothing to commit should send a [`Change::Touch`].
    pub needs_touch: bool,
}

pub fn encode(message: &impl Serialize) -> Result<Bytes, GridError> {
    Ok(pack(message)?.encode_to_vec().into())
}

pub fn decode<T: DeserializeOwned>(bytes: Bytes) -> Result<T, GridError> {
    rmp_serde::from_slice(&Bytes::decode(bytes).map_err(invalid)?).map_err(invalid)
}

/// Returns the content of the `BytesValue`.
pub(crate) fn pack(message: &impl Serialize) -> Result<Vec<u8>, GridError> {
    rmp_serde::to_vec_named(message).map_err(invalid)
}

fn invalid(error: impl std::fmt::Display) -> GridError {
    GridError::new(Reason::Internal, format!("a message of a consumer group is invalid: {error}"))
}

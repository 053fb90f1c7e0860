//! The requests of consumers and operators, and their results. Most correspond to messages of Kafka's protocol.

use crate::GroupError;
use afdg_types::TopicId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRef {
    /// Issued by the group. Empty if the consumer has none yet.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
}

/// A way to assign partitions, with the member's input to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol {
    pub name: String,
    pub metadata: Bytes,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct JoinRequest {
    pub member: MemberRef,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout_ms: i32,
    /// If not positive, the session timeout is used.
    pub rebalance_timeout_ms: i32,
    pub protocol_type: String,
    /// In the order of preference.
    pub protocols: Vec<Protocol>,
    /// The version of Kafka's `JoinGroup` request.
    pub version: i16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    pub generation: i32,
    pub protocol_type: String,
    pub protocol: String,
    pub leader: String,
    /// The leader has restarted. It watches the members' topics again, but computes no assignments.
    #[serde(default)]
    pub skips_assignment: bool,
    pub member_id: String,
    /// All members with their metadata. Empty unless this member is the leader.
    pub members: Vec<(MemberRef, Bytes)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SyncRequest {
    pub member: MemberRef,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// By member id. Only the leader sends them.
    pub assignments: BTreeMap<String, Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    pub protocol_type: String,
    pub protocol: String,
    pub assignment: Bytes,
}

/// The position of a group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// Offset of the next record to process. Kafka's clients also commit negative numbers.
    pub offset: i64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

impl Committed {
    /// The number by which Kafka's clients commit the oldest record.
    pub const BEGINNING: i64 = -2;

    /// Returns a position without metadata. `offset` is below 2^63.
    pub fn at(offset: u64) -> Self {
        Self { offset: offset.cast_signed(), metadata: String::new() }
    }

    /// Returns the offset in a partition that begins at `first_offset`. Other negative numbers stand for no offset.
    pub fn resolve(&self, first_offset: u64) -> Option<u64> {
        if self.offset == Self::BEGINNING { Some(first_offset) } else { self.offset.try_into().ok() }
    }
}

/// Positions by topic and index of the partition.
pub type Offsets = BTreeMap<(TopicId, u32), Committed>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CommitRequest {
    pub member: MemberRef,
    /// Negative for a consumer that is not a member.
    pub generation: i32,
    pub offsets: Offsets,
    /// Partitions whose offsets are removed.
    #[serde(default)]
    pub removed: BTreeSet<(TopicId, u32)>,
}

impl CommitRequest {
    /// Returns the commit of a consumer that chooses its partitions itself.
    pub fn without_membership(offsets: Offsets) -> Self {
        Self { generation: -1, offsets, ..Self::default() }
    }
}

/// Partitions of one topic whose offsets are to be deleted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OffsetDeletion {
    pub topic: TopicId,
    /// The name by which members subscribe to the topic.
    pub name: String,
    pub partitions: Vec<u32>,
}

impl OffsetDeletion {
    /// Returns the keys of all their partitions in [`Offsets`].
    pub fn keys<'a>(deletions: impl Iterator<Item = &'a Self>) -> BTreeSet<(TopicId, u32)> {
        deletions
            .flat_map(|deletion| deletion.partitions.iter().map(|index| (deletion.topic, *index)))
            .collect()
    }
}

/// The phase of the group protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Empty,
    /// The group waits for its members to join again.
    Joining,
    /// The group waits for the leader's assignments.
    Syncing,
    Stable,
}

impl Phase {
    /// Returns the name of the group's state in Kafka's protocol.
    pub fn kafka_name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Joining => "PreparingRebalance",
            Self::Syncing => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The progress of an operator's pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pause {
    None,
    /// Some members may still have partitions.
    Pausing,
    Paused,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub phase: Phase,
    pub pause: Pause,
    /// The result that a seek would have.
    pub seek: Result<(), GroupError>,
    pub generation: i32,
    /// Empty if the group has never had members.
    pub protocol_type: String,
    pub protocol: String,
    pub members: Vec<MemberDescription>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberDescription {
    pub member: MemberRef,
    pub client_id: String,
    pub client_host: String,
    pub metadata: Bytes,
    pub assignment: Bytes,
}

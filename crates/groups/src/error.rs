//! The errors of requests to a group.

use crate::limits::*;
use afdg_types::{GridError, Reason};
use serde::{Deserialize, Serialize};

/// The error of a request to a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum GroupError {
    #[error("a group's name has 1 to {NAME_BYTES_MAX} bytes and no control characters")]
    InvalidGroupId,
    #[error("there is no such group; `afdg group list` shows all groups")]
    NotFound,
    #[error("the group has members; stop its consumers first")]
    NotEmpty,
    #[error("the group has members, and only they can commit; stop them, or use another group")]
    MembersOnly,
    /// Contains the id with which the consumer has to join again.
    #[error("join again with the member id '{0}'")]
    MemberIdRequired(String),
    #[error("the group has no such member; join again")]
    UnknownMember,
    #[error("another consumer has joined with the same instance id")]
    FencedInstance,
    #[error("the group has another generation; join again")]
    IllegalGeneration,
    #[error("the group is rebalancing; join again")]
    RebalanceInProgress,
    #[error("a member needs 1 to {PROTOCOLS_MAX} protocols, and one that all other members support")]
    InconsistentProtocol,
    #[error("a session timeout is {SESSION_MS_MIN} to {SESSION_MS_MAX} ms")]
    InvalidSessionTimeout,
    #[error("a group has at most {MEMBERS_MAX} members")]
    Full,
    #[error(
        "names have at most {NAME_BYTES_MAX} bytes, a member's metadata {MEMBER_PAYLOAD_BYTES_MAX}, its assignment \
         {ASSIGNMENT_BYTES_MAX}, and either {GROUP_PAYLOAD_BYTES_MAX} in the whole group"
    )]
    MemberTooLarge,
    #[error("the metadata of an offset has at most {OFFSET_METADATA_BYTES_MAX} bytes")]
    OffsetMetadataTooLarge,
    #[error(
        "a group has at most {OFFSETS_MAX} offsets with {GROUP_OFFSET_METADATA_BYTES_MAX} bytes of metadata; use \
         several groups"
    )]
    TooManyOffsets,
    #[error("the group has members, which would overwrite the new offsets; run `afdg group pause` first")]
    NotPaused,
    #[error("some members have not released their partitions yet; try again, or stop them")]
    StillPausing,
    #[error("the group can't be paused, because its members are not plain consumers; stop them instead")]
    NotPausable,
    #[error("an operator has moved the group's offsets; read from the group again once it is resumed")]
    OffsetsMoved,
    /// The group has not answered.
    #[error(transparent)]
    Grid(#[from] GridError),
}

impl GroupError {
    /// Returns the error code of Kafka's protocol.
    pub fn kafka_code(&self) -> i16 {
        match self {
            Self::OffsetMetadataTooLarge => 12,
            Self::IllegalGeneration => 22,
            Self::InconsistentProtocol => 23,
            Self::InvalidGroupId => 24,
            Self::UnknownMember | Self::MembersOnly => 25,
            Self::InvalidSessionTimeout => 26,
            Self::RebalanceInProgress | Self::StillPausing | Self::OffsetsMoved => 27,
            Self::TooManyOffsets => 28,
            Self::MemberTooLarge | Self::NotPausable => 42,
            Self::NotEmpty | Self::NotPaused => 68,
            Self::NotFound => 69,
            Self::MemberIdRequired(_) => 79,
            Self::Full => 81,
            Self::FencedInstance => 82,
            Self::Grid(error) => match error.reason {
                // GROUP_AUTHORIZATION_FAILED
                Reason::AccessDenied | Reason::NotAuthenticated => 30,
                // INVALID_REQUEST
                Reason::MessageTooLarge | Reason::TurnTooLarge | Reason::InvalidRequest => 42,
                // NOT_COORDINATOR, after which all clients retry all requests.
                _ => 16,
            },
        }
    }
}

impl From<GroupError> for GridError {
    fn from(error: GroupError) -> Self {
        match error {
            GroupError::Grid(error) => error,
            GroupError::InvalidGroupId => Self::malformed("group", error),
            GroupError::NotFound => {
                Self::new(Reason::NotFound, error.to_string()).with("resource_type", "group")
            }
            _ => Self::new(Reason::InvalidRequest, error.to_string()),
        }
    }
}

//! The metadata and assignments of members. They are stored apart, so that heartbeats and commits need not read them.

use crate::{GroupError, Protocol, limits::*};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payload {
    pub(crate) member_id: String,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
}

/// Returns the payload of a member.
pub(crate) fn find<'a>(payloads: &'a [Payload], member_id: &str) -> Option<&'a Payload> {
    payloads.iter().find(|payload| payload.member_id == member_id)
}

/// Returns the metadata for the protocol with this name.
pub(crate) fn metadata<'a>(protocols: &'a [Protocol], name: &str) -> Option<&'a Bytes> {
    protocols.iter().find(|protocol| protocol.name == name).map(|protocol| &protocol.metadata)
}

/// Checks the sizes of all members' metadata, or of their assignments.
pub(crate) fn check_sizes(
    mut sizes: impl Iterator<Item = usize>,
    member_bytes_max: usize,
) -> Result<(), GroupError> {
    let total = sizes.try_fold(0, |total, size| (size <= member_bytes_max).then_some(total + size));
    total.filter(|total| *total <= GROUP_PAYLOAD_BYTES_MAX).map(drop).ok_or(GroupError::MemberTooLarge)
}

//! openraft's type configuration, shared by all replicated machines.

use crate::erased::Outcome;
use bytes::Bytes;
use openraft::raft::{AppendError, AppendResult};
use std::fmt;

/// A command as encoded by its machine. Opaque to Raft.
#[derive(Clone, PartialEq, Eq)]
pub struct CommandBytes(pub Bytes);

impl fmt::Debug for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Response to the proposer of an entry: the machine's outcome, or `None` for an entry without a command.
pub struct Answer(pub Option<Outcome>);

openraft::declare_raft_types!(
    /// Type configuration of all replicated machines.
    pub Types:
        D = CommandBytes,
        R = Answer,
        NodeId = u64,
        // The membership has no addresses. They come from the catalog: see `Addresses`.
        Node = openraft::impls::EmptyNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub type Vote = openraft::type_config::alias::VoteOf<Types>;
pub type Entry = openraft::type_config::alias::EntryOf<Types>;
pub type Membership = openraft::Membership<u64, openraft::impls::EmptyNode>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
pub type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
pub type VoteRequest = openraft::raft::VoteRequest<Types>;
pub type VoteResponse = openraft::raft::VoteResponse<Types>;

/// A follower's response to an append, as it is sent to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResponse {
    Success,
    /// The follower has accepted the entries only up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes the request's entries.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    /// Returns the response to an append that ends at entry `last`.
    pub fn new(result: AppendResult<Types>, last: Option<LogId>) -> Self {
        match result {
            Ok(up_to) if up_to == last => Self::Success,
            Ok(up_to) => Self::PartialSuccess(up_to),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Returns the result of an append of the entries after `prev` up to `last`, or `None` if this can't be its response.
    pub fn into_result(self, prev: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<Types>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(up_to) => (prev..=last).contains(&up_to).then_some(Ok(up_to)),
            Self::Conflict => Some(Err(AppendError::Conflict { log_id: prev?, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

/// Returns the last entry that the receiver has after it has accepted the append.
pub fn last_of(request: &AppendRequest) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// A request for a vote as it is sent. It only says whether a leader has asked the candidate to take over, not which one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentVoteRequest {
    pub vote: Vote,
    pub last: Option<LogId>,
    pub is_transfer: bool,
}

impl From<VoteRequest> for SentVoteRequest {
    fn from(request: VoteRequest) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last: request.last_log_id, is_transfer }
    }
}

impl SentVoteRequest {
    /// Returns the request for a replica whose own vote is `own`.
    ///
    /// A transfer overrides only the lease of the leader that has asked for it. That is the leader of the previous term,
    /// and a term has only one.
    pub fn received_by(self, own: Vote) -> VoteRequest {
        let follows = self.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let leadership_transfer_from =
            (self.is_transfer && follows).then_some(Vote { committed: true, ..own });
        VoteRequest { vote: self.vote, last_log_id: self.last, leadership_transfer_from }
    }
}

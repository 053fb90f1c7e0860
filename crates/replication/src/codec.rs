//! Byte layouts of Raft's data: in the write-ahead log, beside the rows, and between peers.
//!
//! This crate defines the layouts, not openraft. So an upgrade of openraft changes no stored byte. Each value
//! is one version byte, followed by postcard (<https://postcard.jamesmunns.com/wire-format>).

use crate::raft_types::{
    AppendRequest, AppendResponse, CommandBytes, Entry, LogId, Membership, SentVoteRequest, SnapshotMeta,
    StoredMembership, Types, Vote, VoteResponse,
};
use crate::row_store::CopiedRange;
use afdg_types::encoding::{self, DecodeError};
use bytes::Bytes;
use openraft::{
    EntryPayload, entry::RaftEntry, impls::EmptyNode, raft::TransferLeaderRequest, vote::RaftLeaderId,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u8 = 1;

fn encode<T: Serialize>(value: &T) -> Bytes {
    // postcard fails only for values of unknown length and for a full writer. Neither occurs here.
    encoding::encode(VERSION, value).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, DecodeError> {
    encoding::decode(VERSION, what, bytes)
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LogIdBytes {
    term: u64,
    index: u64,
}

impl From<&LogId> for LogIdBytes {
    fn from(id: &LogId) -> Self {
        Self { term: id.committed_leader_id().term, index: id.index() }
    }
}

impl From<LogIdBytes> for LogId {
    fn from(id: LogIdBytes) -> Self {
        LogId::new_term_index(id.term, id.index)
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct VoteBytes {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<&Vote> for VoteBytes {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<VoteBytes> for Vote {
    fn from(vote: VoteBytes) -> Self {
        Vote { leader_id: RaftLeaderId::new(vote.term, vote.node), committed: vote.committed }
    }
}

#[derive(Serialize, Deserialize)]
struct MembershipBytes {
    configs: Vec<BTreeSet<u64>>,
    /// The members' ids, each with an empty text. Old entries contain addresses in these texts, which are
    /// ignored.
    nodes: BTreeMap<u64, String>,
}

impl MembershipBytes {
    fn has_addresses(&self) -> bool {
        self.nodes.values().any(|address| !address.is_empty())
    }
}

impl From<&Membership> for MembershipBytes {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, _)| (*id, String::new())).collect(),
        }
    }
}

impl TryFrom<MembershipBytes> for Membership {
    type Error = DecodeError;

    fn try_from(bytes: MembershipBytes) -> Result<Self, DecodeError> {
        let nodes: BTreeMap<u64, EmptyNode> = bytes.nodes.into_keys().map(|id| (id, EmptyNode {})).collect();
        if bytes.configs.is_empty() && nodes.is_empty() {
            return Ok(Membership::default());
        }
        if bytes.configs.iter().any(BTreeSet::is_empty) {
            return Err(DecodeError::malformed("a membership", "it has no voters"));
        }
        Membership::new(bytes.configs, nodes).map_err(|error| DecodeError::malformed("a membership", error))
    }
}

#[derive(Serialize, Deserialize)]
enum PayloadBytes {
    Blank,
    Command(Bytes),
    Membership(MembershipBytes),
}

#[derive(Serialize, Deserialize)]
struct EntryBytes {
    id: LogIdBytes,
    payload: PayloadBytes,
}

impl From<&Entry> for EntryBytes {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            EntryPayload::Blank => PayloadBytes::Blank,
            EntryPayload::Normal(command) => PayloadBytes::Command(command.0.clone()),
            EntryPayload::Membership(membership) => PayloadBytes::Membership(membership.into()),
        };
        Self { id: (&entry.log_id).into(), payload }
    }
}

impl EntryBytes {
    fn into_entry(self) -> Result<Entry, DecodeError> {
        let payload = match self.payload {
            PayloadBytes::Blank => EntryPayload::Blank,
            PayloadBytes::Command(command) => EntryPayload::Normal(CommandBytes(command)),
            PayloadBytes::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
        };
        Ok(Entry::new(self.id.into(), payload))
    }
}

pub fn encode_entry(entry: &Entry) -> Bytes {
    encode(&EntryBytes::from(entry))
}

pub fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    decode::<EntryBytes>("a log entry", bytes)?.into_entry()
}

/// Returns `true` for a membership entry of [format version 0](crate::format_0).
pub fn entry_has_addresses(bytes: &[u8]) -> bool {
    let payload = decode::<EntryBytes>("a log entry", bytes).map(|entry| entry.payload);
    matches!(payload, Ok(PayloadBytes::Membership(membership)) if membership.has_addresses())
}

pub fn encode_vote(vote: &Vote) -> Bytes {
    encode(&VoteBytes::from(vote))
}

pub fn decode_vote(bytes: &[u8]) -> Result<Vote, DecodeError> {
    Ok(decode::<VoteBytes>("a vote", bytes)?.into())
}

/// Version of a vote that is followed by the id of an entry.
const PROMISE_VERSION: u8 = 2;

/// Encodes a stored vote. `last` is the last entry that the server had when it left the group.
pub fn encode_promise(vote: &Vote, last: Option<&LogId>) -> Bytes {
    match last {
        None => encode_vote(vote),
        Some(last) => encoding::encode(PROMISE_VERSION, &(VoteBytes::from(vote), LogIdBytes::from(last)))
            .unwrap_or_default(),
    }
}

pub fn decode_promise(bytes: &[u8]) -> Result<(Vote, Option<LogId>), DecodeError> {
    if bytes.first() != Some(&PROMISE_VERSION) {
        return Ok((decode_vote(bytes)?, None));
    }
    let (vote, last): (VoteBytes, LogIdBytes) = encoding::decode(PROMISE_VERSION, "a promise", bytes)?;
    Ok((vote.into(), Some(last.into())))
}

pub fn encode_log_id(id: Option<&LogId>) -> Bytes {
    encode(&id.map(LogIdBytes::from))
}

pub fn decode_log_id(bytes: &[u8]) -> Result<Option<LogId>, DecodeError> {
    Ok(decode::<Option<LogIdBytes>>("a log id", bytes)?.map(LogId::from))
}

/// The mark that is stored with the rows: the last applied entry, and the membership at that point.
#[derive(Serialize, Deserialize)]
struct MarkBytes {
    applied: Option<LogIdBytes>,
    membership_at: Option<LogIdBytes>,
    membership: MembershipBytes,
}

pub fn encode_mark(applied: Option<&LogId>, membership: &StoredMembership) -> Bytes {
    encode(&MarkBytes {
        applied: applied.map(LogIdBytes::from),
        membership_at: membership.log_id().as_ref().map(LogIdBytes::from),
        membership: membership.membership().into(),
    })
}

pub fn decode_mark(bytes: &[u8]) -> Result<(Option<LogId>, StoredMembership), DecodeError> {
    let mark: MarkBytes = decode("an applied mark", bytes)?;
    let membership = StoredMembership::new(mark.membership_at.map(LogId::from), mark.membership.try_into()?);
    Ok((mark.applied.map(LogId::from), membership))
}

/// Returns `true` for a mark of [format version 0](crate::format_0).
pub fn mark_has_addresses(bytes: &[u8]) -> bool {
    decode::<MarkBytes>("an applied mark", bytes).is_ok_and(|mark| mark.membership.has_addresses())
}

pub fn encode_snapshot_meta(meta: &SnapshotMeta) -> Bytes {
    encode_mark(meta.last_log_id.as_ref(), &meta.last_membership)
}

pub fn decode_snapshot_meta(bytes: &[u8]) -> Result<SnapshotMeta, DecodeError> {
    let (last_log_id, last_membership) = decode_mark(bytes)?;
    Ok(SnapshotMeta { last_log_id, last_membership })
}

#[derive(Serialize, Deserialize)]
struct AppendRequestBytes {
    vote: VoteBytes,
    prev: Option<LogIdBytes>,
    commit: Option<LogIdBytes>,
    entries: Vec<EntryBytes>,
}

pub fn encode_append_request(request: &AppendRequest) -> Bytes {
    encode(&AppendRequestBytes {
        vote: (&request.vote).into(),
        prev: request.prev_log_id.as_ref().map(LogIdBytes::from),
        commit: request.leader_commit.as_ref().map(LogIdBytes::from),
        entries: request.entries.iter().map(EntryBytes::from).collect(),
    })
}

/// Returns the index after `last`, or `None` if `last` is the greatest index.
fn index_after(last: Option<u64>) -> Option<u64> {
    last.map_or(Some(0), |last| last.checked_add(1))
}

pub fn decode_append_request(bytes: &[u8]) -> Result<AppendRequest, DecodeError> {
    let request: AppendRequestBytes = decode("an append request", bytes)?;
    let entries: Result<Vec<Entry>, DecodeError> =
        request.entries.into_iter().map(EntryBytes::into_entry).collect();
    let entries = entries?;
    let mut last = request.prev.map(|prev| prev.index);
    for index in entries.iter().map(RaftEntry::index) {
        // Raft assumes consecutive indexes, so a gap from a faulty peer must not reach it.
        if Some(index) != index_after(last) {
            let why = format!("entry {index} stands right after {last:?}");
            return Err(DecodeError::malformed("an append request", why));
        }
        last = Some(index);
    }
    if index_after(last).is_none() {
        let why = "no index is left for a next entry".to_owned();
        return Err(DecodeError::malformed("an append request", why));
    }
    Ok(AppendRequest {
        vote: request.vote.into(),
        prev_log_id: request.prev.map(LogId::from),
        leader_commit: request.commit.map(LogId::from),
        entries,
    })
}

#[derive(Serialize, Deserialize)]
enum AppendResponseBytes {
    Success,
    Partial(Option<LogIdBytes>),
    Conflict,
    HigherVote(VoteBytes),
}

pub fn encode_append_response(response: &AppendResponse) -> Bytes {
    encode(&match response {
        AppendResponse::Success => AppendResponseBytes::Success,
        AppendResponse::PartialSuccess(id) => AppendResponseBytes::Partial(id.as_ref().map(LogIdBytes::from)),
        AppendResponse::Conflict => AppendResponseBytes::Conflict,
        AppendResponse::HigherVote(vote) => AppendResponseBytes::HigherVote(vote.into()),
    })
}

pub fn decode_append_response(bytes: &[u8]) -> Result<AppendResponse, DecodeError> {
    Ok(match decode("an append response", bytes)? {
        AppendResponseBytes::Success => AppendResponse::Success,
        AppendResponseBytes::Partial(id) => AppendResponse::PartialSuccess(id.map(LogId::from)),
        AppendResponseBytes::Conflict => AppendResponse::Conflict,
        AppendResponseBytes::HigherVote(vote) => AppendResponse::HigherVote(vote.into()),
    })
}

#[derive(Serialize, Deserialize)]
struct VoteRequestBytes {
    vote: VoteBytes,
    last: Option<LogIdBytes>,
    transfer: bool,
}

pub fn encode_vote_request(request: &SentVoteRequest) -> Bytes {
    encode(&VoteRequestBytes {
        vote: (&request.vote).into(),
        last: request.last.as_ref().map(LogIdBytes::from),
        transfer: request.is_transfer,
    })
}

pub fn decode_vote_request(bytes: &[u8]) -> Result<SentVoteRequest, DecodeError> {
    let bytes: VoteRequestBytes = decode("a vote request", bytes)?;
    Ok(SentVoteRequest {
        vote: bytes.vote.into(),
        last: bytes.last.map(LogId::from),
        is_transfer: bytes.transfer,
    })
}

#[derive(Serialize, Deserialize)]
struct VoteResponseBytes {
    vote: VoteBytes,
    granted: bool,
    last: Option<LogIdBytes>,
}

pub fn encode_vote_response(response: &VoteResponse) -> Bytes {
    encode(&VoteResponseBytes {
        vote: (&response.vote).into(),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(LogIdBytes::from),
    })
}

pub fn decode_vote_response(bytes: &[u8]) -> Result<VoteResponse, DecodeError> {
    let bytes: VoteResponseBytes = decode("a vote response", bytes)?;
    Ok(VoteResponse {
        vote: bytes.vote.into(),
        vote_granted: bytes.granted,
        last_log_id: bytes.last.map(LogId::from),
    })
}

#[derive(Serialize, Deserialize)]
struct TransferBytes {
    from: VoteBytes,
    to: u64,
    last: Option<LogIdBytes>,
}

pub fn encode_transfer(request: &TransferLeaderRequest<Types>) -> Bytes {
    encode(&TransferBytes {
        from: request.from_leader().into(),
        to: *request.to_node_id(),
        last: request.last_log_id().map(LogIdBytes::from),
    })
}

pub fn decode_transfer(bytes: &[u8]) -> Result<TransferLeaderRequest<Types>, DecodeError> {
    let bytes: TransferBytes = decode("a transfer of leadership", bytes)?;
    Ok(TransferLeaderRequest::new(bytes.from.into(), bytes.to, bytes.last.map(LogId::from)))
}

pub fn encode_read_index(index: u64) -> Bytes {
    encode(&index)
}

pub fn decode_read_index(bytes: &[u8]) -> Result<u64, DecodeError> {
    decode("the index for a read", bytes)
}

/// Encodes a part of a copy.
pub fn encode_range(range: &CopiedRange) -> Bytes {
    encode(&(&range.from, &range.to, &range.rows))
}

pub fn decode_range(bytes: &[u8]) -> Result<CopiedRange, DecodeError> {
    type Parts = (Bytes, Option<Bytes>, Vec<(Bytes, Bytes)>);
    let (from, to, rows): Parts = decode("copied rows", bytes)?;
    let is_inside = |key: &Bytes| *key >= from && to.as_ref().is_none_or(|to| key < to);
    if !rows.iter().all(|(key, _)| is_inside(key)) {
        return Err(DecodeError::malformed("copied rows", "a row is outside of their range"));
    }
    Ok(CopiedRange { from, to, rows })
}

//! The reply table: recorded replies by message id. Key: `0x30` for a router's id or `0x31` for a *lasting*
//! id, then the message id. Value: [`Reply`]. A lasting id is derived from an idempotency key, a turn or a
//! schedule.
//!
//! A router's id begins with its creation time. So new rows are added at the end of the table, where memory
//! is warm, and expired rows are one range at its beginning. A lasting id is a hash, so it has an additional
//! row for its expiry. Key: `0x32`, the time from which the id may be forgotten (u64 BE, seconds since the
//! Unix epoch), the message id.
//!
//! The time for which routers' ids are kept can change while the region runs. So the row `0x33` stores the
//! creation time (u64 BE, milliseconds since the Unix epoch) before which routers' ids may already be
//! forgotten. Messages with earlier ids are refused, even if ids are kept for longer by now.

use super::{
    EXPIRIES, LASTING_REPLIES, ROUTER_IDS_FORGOTTEN, ROUTER_REPLIES, VALUE_VERSION_WITH_NUMBER, decode_value,
    deletions, encode_value, numbers,
};
use crate::op::ForgetIds;
use afdg_types::{
    AgentError, AgentRef, CHANGED_OTHERS, CallError, FINAL_REFUSAL, GridError, MessageId, MessageIdKind,
    Reason, RequestDigest, Rows, RowsError, RowsMut, Slot, encoding,
    planted::{Bug, planted},
};
use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The end of the message of a failure whose effects remain. It is also the stored form of that flag, so it can't change.
const EFFECTS_REMAIN: &str = "; the effects of its calls and actions remain";

/// The text that replaces the content of a deleted agent's reply.
const ERASED: &str = "the reply was erased when the agent was deleted";
/// The first key of the replies.
pub(super) const START: &[u8] = &[ROUTER_REPLIES];
/// See [`digest_with_identity`].
const IDENTITY_MARK: u128 = 0xff_ffff << 40;

/// The final result of a turn, which is recorded so that a repeated message gets the same reply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredReply")]
pub enum TurnReply {
    /// The response message.
    Response(Bytes),
    /// The handler's refusal.
    Refused(AgentError),
    /// A final error of the grid itself, for example because the handler panicked or the turn was too large.
    Failed {
        reason: Reason,
        message: String,
        /// The message has changed other agents or run actions. Set by [`TurnReply::failed_after_effects`].
        #[serde(skip_serializing)]
        effects_remain: bool,
    },
}

/// The encoding of a [`TurnReply`].
#[derive(Deserialize)]
enum StoredReply {
    Response(Bytes),
    Refused(AgentError),
    Failed { reason: Reason, message: String },
}

impl From<StoredReply> for TurnReply {
    fn from(stored: StoredReply) -> Self {
        match stored {
            StoredReply::Response(response) => Self::Response(response),
            StoredReply::Refused(error) => Self::Refused(error),
            StoredReply::Failed { reason, message } => {
                Self::Failed { reason, effects_remain: message.ends_with(EFFECTS_REMAIN), message }
            }
        }
    }
}

impl TurnReply {
    pub fn failed(reason: Reason, message: String) -> Self {
        Self::Failed { reason, message, effects_remain: false }
    }

    /// Returns the failure of a message that has changed other agents or run actions.
    pub fn failed_after_effects(reason: Reason, why: &str) -> Self {
        Self::Failed { reason, message: [why, EFFECTS_REMAIN].concat(), effects_remain: true }
    }
    /// Returns the parts of a result that are recorded.
    pub fn of(result: Result<Bytes, CallError>) -> Self {
        match result {
            Ok(response) => Self::Response(response),
            Err(CallError::Agent(error)) => Self::Refused(error),
            Err(CallError::Grid(GridError { reason, message, metadata, .. })) => {
                Self::Failed { reason, message, effects_remain: metadata.contains_key(CHANGED_OTHERS) }
            }
        }
    }

    /// Returns the result that the caller gets.
    pub fn into_result(self) -> Result<Bytes, CallError> {
        match self {
            Self::Response(response) => Ok(response),
            Self::Refused(error) => Err(error.into()),
            Self::Failed { reason, message, effects_remain }
                if effects_remain || reason == Reason::TurnAbandoned =>
            {
                Err(GridError::new(reason, message).with(CHANGED_OTHERS, true).into())
            }
            Self::Failed { reason, message, .. } => Err(GridError::new(reason, message).into()),
        }
    }

    /// Returns `true` for a response, even if it was erased.
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Response(_) | Self::Failed { reason: Reason::ReplyErased, .. })
    }

    /// Returns the reply without the agent's data. It still tells whether the message has taken effect.
    fn erased(&self) -> Self {
        match self {
            Self::Response(response) if response.is_empty() => self.clone(),
            Self::Response(_) | Self::Failed { reason: Reason::ReplyErased, .. } => {
                Self::failed(Reason::ReplyErased, format!("the message has taken effect, but {ERASED}"))
            }
            Self::Refused(error) => {
                let mut erased = AgentError { message: ERASED.to_owned(), ..error.clone() };
                erased.metadata.retain(|name, _| name == FINAL_REFUSAL || name == CHANGED_OTHERS);
                Self::Refused(erased)
            }
            Self::Failed { reason, effects_remain: true, .. } => Self::failed_after_effects(*reason, ERASED),
            Self::Failed { reason, .. } => Self::failed(*reason, ERASED.to_owned()),
        }
    }

    /// Returns the number of bytes that come from the agent's code or from a request.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Response(response) => response.len(),
            Self::Refused(error) => {
                let metadata = error.metadata.iter().map(|(key, value)| key.len() + value.len());
                error.reason.len() + error.message.len() + metadata.sum::<usize>()
            }
            Self::Failed { message, .. } => message.len(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    /// Slot of the agent that replied.
    pub slot: Slot,
    /// See [`digest_of`].
    pub digest: u128,
    /// Time from which a lasting id may be forgotten, seconds since the Unix epoch. 0 for a router's id.
    pub expires_at_s: u64,
    pub reply: TurnReply,
    /// Orders the reply among the [deletions] of its agent. 0 precedes all of them. Encoded separately.
    #[serde(skip)]
    pub number: u64,
}

impl Reply {
    /// Returns the reply as it appears after its agent's deletion.
    pub fn erased(&self) -> Self {
        Self { reply: self.reply.erased(), ..*self }
    }

    fn encode(&self) -> Result<Bytes, RowsError> {
        if self.number == 0 {
            return encode_value(self);
        }
        encoding::encode(VALUE_VERSION_WITH_NUMBER, &(self, self.number))
            .map_err(|error| RowsError(error.to_string()))
    }
}

pub(super) fn decode(value: &[u8]) -> Result<Reply, RowsError> {
    if value.first() != Some(&VALUE_VERSION_WITH_NUMBER) {
        return decode_value("reply", value);
    }
    let (reply, number) = encoding::decode(VALUE_VERSION_WITH_NUMBER, "a stored reply", value)
        .map_err(|error| RowsError(error.to_string()))?;
    Ok(Reply { number, ..reply })
}

/// Returns [`digest_of`] a request in canonical form, which the requests of agents have.
pub fn digest(agent: &AgentRef, method: &str, request: &[u8]) -> u128 {
    digest_of(agent, method, RequestDigest::of(request))
}

/// Returns a digest that distinguishes requests with the same id, and shows in which part they differ. From
/// the most significant bits: 32 bits of the agent's hash, 32 bits of the method's hash (both xxh3-64), and
/// the 64 bits of the request's own digest.
pub fn digest_of(agent: &AgentRef, method: &str, request: RequestDigest) -> u128 {
    let top = |text: &str| u128::from(xxh3_64(text.as_bytes()) >> 32);
    top(agent.as_str()) << 96 | top(method) << 64 | u128::from(request.0)
}

/// Returns the digest of a client's message without an idempotency key. Its id is never used with another request, so a
/// mark and 40 bits of a hash of the client's identity replace the request's digest.
pub fn digest_with_identity(digest: u128, identity_hash: u128) -> u128 {
    digest >> 64 << 64 | IDENTITY_MARK | identity_hash >> 88
}

/// Returns `true` for a [`digest_with_identity`].
pub fn has_identity(digest: u128) -> bool {
    digest & IDENTITY_MARK == IDENTITY_MARK
}

/// Returns the parts in which two requests differ, by their [`digest_of`]: `agent`, `method` or `request`.
pub fn differences(one: u128, other: u128) -> Vec<&'static str> {
    let differs = one ^ other;
    let parts =
        [("agent", differs >> 96), ("method", differs >> 64 & 0xffff_ffff), ("request", differs << 64)];
    parts.into_iter().filter(|(_, differs)| *differs != 0).map(|(part, _)| part).collect()
}

/// Returns `true` if a request with this digest was for `agent`, as far as 32 bits of a hash can tell.
pub fn is_for(digest: u128, agent: &AgentRef) -> bool {
    digest >> 96 == self::digest(agent, "", b"") >> 96
}

/// Returns `true` if a request with this digest was for `method`, as far as 32 bits of a hash can tell.
pub fn is_of_method(digest: u128, method: &str) -> bool {
    let top = u128::from(xxh3_64(method.as_bytes()) >> 32);
    digest >> 64 & 0xffff_ffff == top
}

pub(super) fn key(id: MessageId) -> [u8; 17] {
    let mut key = [0; 17];
    key[0] = match id.kind() {
        MessageIdKind::Router => ROUTER_REPLIES,
        MessageIdKind::Keyed | MessageIdKind::Derived => LASTING_REPLIES,
    };
    key[1..].copy_from_slice(id.as_bytes());
    key
}

/// Returns the message id in the key of a reply, or `None` for any other key.
pub(super) fn id_of(stored: &[u8]) -> Option<MessageId> {
    MessageId::from_bytes(stored.get(1..)?).ok().filter(|id| key(*id) == stored)
}

fn expiry_key(expires_at_s: u64, id: MessageId) -> Bytes {
    let mut key = Vec::with_capacity(25);
    key.put_u8(EXPIRIES);
    key.put_u64(expires_at_s);
    key.put_slice(id.as_bytes());
    Bytes::from(key)
}

fn parse_expiry_key(key: &[u8]) -> Result<(u64, MessageId), RowsError> {
    let wrong = || RowsError(format!("an expiry key can't be read: {key:?}"));
    let second =
        key.get(1..9).and_then(|part| part.try_into().ok()).map(u64::from_be_bytes).ok_or_else(wrong)?;
    let id = key.get(9..).and_then(|part| MessageId::from_bytes(part).ok()).ok_or_else(wrong)?;
    Ok((second, id))
}

/// Returns the end of the key range of routers' ids that were created before `until_ms`.
fn router_end(until_ms: u64) -> [u8; 7] {
    // An id's time has 48 bits. A leader whose clock is beyond that must not stop the replicas.
    let until_ms = until_ms.min((1 << 48) - 1);
    let mut key = [ROUTER_REPLIES; 7];
    key[1..].copy_from_slice(&until_ms.to_be_bytes()[2..]);
    key
}

/// Returns the stored reply, even if it is [erased](deletions).
pub fn get(rows: &dyn Rows, id: MessageId) -> Result<Option<Reply>, RowsError> {
    if planted(Bug::RunKnownIdAgain) {
        return Ok(None);
    }
    rows.get(&key(id))?.map(|value| decode(&value)).transpose()
}

pub(crate) fn put(rows: &mut dyn RowsMut, id: MessageId, mut reply: Reply) -> Result<(), RowsError> {
    if id.kind() == MessageIdKind::Router {
        reply.expires_at_s = 0;
    } else {
        rows.put(expiry_key(reply.expires_at_s, id), Bytes::new());
    }
    rows.put(Bytes::copy_from_slice(&key(id)), reply.encode()?);
    Ok(())
}

/// [`put`] for a reply of another region, which may be a deletion.
pub(super) fn adopt(rows: &mut dyn RowsMut, id: MessageId, reply: Reply) -> Result<(), RowsError> {
    if reply.number > 0 {
        numbers::begin_numbering_replies(rows);
    }
    put(rows, id, reply)
}

/// Returns the time at which the last lasting id expires, or 0.
pub(super) fn last_expiry_s(rows: &dyn Rows) -> Result<u64, RowsError> {
    let last = rows.last_at_or_before(&[EXPIRIES], &[EXPIRIES, u8::MAX])?;
    last.map_or(Ok(0), |(key, _)| Ok(parse_expiry_key(&key)?.0))
}

/// Extends the expiry of a recorded reply to `expires_at_s`, in seconds since the Unix epoch. Does nothing if
/// no reply is recorded for `id`, if the reply expires later anyway, or if a router has created `id`.
pub(crate) fn extend_expiry(
    rows: &mut dyn RowsMut,
    id: MessageId,
    expires_at_s: u64,
) -> Result<(), RowsError> {
    let Some(mut reply) = get(rows, id)? else { return Ok(()) };
    if id.kind() != MessageIdKind::Router && expires_at_s > reply.expires_at_s {
        rows.delete(expiry_key(reply.expires_at_s, id));
        reply.expires_at_s = expires_at_s;
        // An erased reply must not outlast the deletion that hides it. A turn that repeats its call still needs the content.
        match deletions::erasing(rows, id, &reply)? {
            Some(deletion) if id.kind() == MessageIdKind::Derived => {
                extend_expiry(rows, deletion, expires_at_s.saturating_add(1))?;
            }
            Some(_) => reply = reply.erased(),
            None => {}
        }
        put(rows, id, reply)?;
    }
    Ok(())
}

/// Deletes the recorded reply for an id.
pub(crate) fn forget(rows: &mut dyn RowsMut, id: MessageId) -> Result<(), RowsError> {
    let Some(reply) = get(rows, id)? else { return Ok(()) };
    if id.kind() != MessageIdKind::Router {
        rows.delete(expiry_key(reply.expires_at_s, id));
    }
    rows.delete(Bytes::copy_from_slice(&key(id)));
    Ok(())
}

/// Returns the time before which routers' ids may be forgotten, milliseconds since the Unix epoch.
pub fn routers_forgotten_until_ms(rows: &dyn Rows) -> Result<u64, RowsError> {
    let Some(value) = rows.get(&[ROUTER_IDS_FORGOTTEN])? else { return Ok(0) };
    let until_ms = value.as_ref().try_into().map(u64::from_be_bytes);
    until_ms.map_err(|_| RowsError(format!("the time of forgotten ids has {} bytes, not 8", value.len())))
}

/// Raises the time before which routers' ids may be forgotten.
pub(crate) fn raise_forgotten(rows: &mut dyn RowsMut, until_ms: u64) -> Result<(), RowsError> {
    if until_ms > routers_forgotten_until_ms(rows)? {
        rows.put(
            Bytes::from_static(&[ROUTER_IDS_FORGOTTEN]),
            Bytes::copy_from_slice(&until_ms.to_be_bytes()),
        );
    }
    Ok(())
}

/// Forgets at most `limit` expired ids of each kind. Returns `true` if more may be left.
pub(crate) fn forget_expired(
    rows: &mut dyn RowsMut,
    op: &ForgetIds,
    limit: usize,
) -> Result<bool, RowsError> {
    let &ForgetIds { now_s, routers_until_ms } = op;
    raise_forgotten(rows, routers_until_ms)?;
    let routers = rows.scan(&[ROUTER_REPLIES], Some(&router_end(routers_until_ms)), limit)?;
    for (key, _) in &routers {
        rows.delete(key.clone());
    }
    let mut end = vec![EXPIRIES];
    end.put_u64(now_s);
    let lasting = rows.scan(&[EXPIRIES], Some(&end), limit)?;
    for (expiry, _) in &lasting {
        let (_, id) = parse_expiry_key(expiry)?;
        rows.delete(Bytes::copy_from_slice(&key(id)));
        rows.delete(expiry.clone());
    }
    Ok(routers.len() == limit || lasting.len() == limit)
}

/// Returns `true` if `op` would forget any id.
pub fn any_expired(rows: &dyn Rows, op: &ForgetIds) -> Result<bool, RowsError> {
    let mut end = vec![EXPIRIES];
    end.put_u64(op.now_s);
    Ok(!rows.scan(&[ROUTER_REPLIES], Some(&router_end(op.routers_until_ms)), 1)?.is_empty()
        || !rows.scan(&[EXPIRIES], Some(&end), 1)?.is_empty())
}

/// Checks that each lasting reply has its expiry row and vice versa. Describes the first mismatch.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let replies = rows.scan(&[LASTING_REPLIES], Some(&[LASTING_REPLIES + 1]), usize::MAX)?;
    let expiries = rows.scan(&[EXPIRIES], Some(&[EXPIRIES + 1]), usize::MAX)?;
    if replies.len() != expiries.len() {
        return Ok(Some(format!("{} replies, {} expiries", replies.len(), expiries.len())));
    }
    for (expiry, _) in expiries {
        let (second, id) = parse_expiry_key(&expiry)?;
        match get(rows, id)? {
            Some(reply) if reply.expires_at_s == second => {}
            other => return Ok(Some(format!("expiry of {id} at {second} beside {other:?}"))),
        }
    }
    Ok(None)
}

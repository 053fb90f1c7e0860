//! Recorded turns. Key: `0x20`, the agent. Value: [`RecordedTurn`].
//!
//! A turn is recorded before its first call is sent, and its row is deleted when its effects are committed
//! or, for a send, when its attempt has failed. A new leader runs the turn again before any other turn of
//! that agent. With the same time and seed, the turn makes the same calls with the same ids. An agent runs
//! one turn at a time, so it has at most one row. A stuck turn keeps its row, which then contains the reason.

use super::{
    Begun, RECORDED_TURNS, VALUE_VERSION_WITH_PARENT, decode_with_version, encode_value, encode_with_version,
    put_agent, take_agent,
};
use crate::CallsMade;
use afdg_types::{
    AgentRef, MessageId, Origin, Reason, Rows, RowsError, RowsMut, Seed, encoding,
    limits::STUCK_ERROR_BYTES_MAX,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Everything that is needed to run a turn again in the same way.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedTurn {
    pub message_id: MessageId,
    pub method: String,
    pub request: Bytes,
    /// See [`super::replies::digest_of`].
    pub digest: u128,
    /// The agents that wait for this turn, outermost first.
    pub chain: Vec<AgentRef>,
    /// The turn's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Seed of the turn's randomness.
    pub seed: Seed,
    /// Ids of those calls in the chain during which messages of the chain may enter the waiting agent.
    pub reentries: Vec<MessageId>,
    /// Present if the turn is stuck.
    pub stuck: Option<Box<Stuck>>,
    /// Encoded separately, so that the layout of the other fields is the same with and without it.
    #[serde(skip)]
    pub origin: Origin,
    /// The version of the agent type that should finish the turn, or `None` if any may. Encoded separately too.
    #[serde(skip)]
    pub version: Option<u32>,
    /// `false` only for a turn that began before format version 16. Then a worker's handler gets its
    /// results in rounds, and would make its calls in another order if that changed. Encoded separately too.
    #[serde(skip)]
    pub overlaps: bool,
    /// The id from which the ids of the turn's calls and sends are derived, if it depends on the
    /// [use](MessageId::of_use) of an idempotency key. Encoded separately too.
    #[serde(skip)]
    pub parent: Option<MessageId>,
}

/// The reason why a turn is stuck, and the calls that it has made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stuck {
    pub reason: Reason,
    /// Description for operators, at most [`STUCK_ERROR_BYTES_MAX`] bytes.
    pub error: String,
    /// Time at which the turn first got stuck, milliseconds since the Unix epoch.
    pub since_ms: u64,
    pub calls: CallsMade,
}

impl Stuck {
    /// Truncates the error to its maximum length, and discards a list of calls that exceeds its bounds.
    pub fn bounded(mut self) -> Self {
        if self.error.len() > STUCK_ERROR_BYTES_MAX {
            let mut end = STUCK_ERROR_BYTES_MAX - "…".len();
            while !self.error.is_char_boundary(end) {
                end -= 1;
            }
            self.error.truncate(end);
            self.error.push('…');
        }
        Self { calls: self.calls.bounded(), ..self }
    }
}

fn key(agent: &AgentRef) -> Vec<u8> {
    let mut key = Vec::new();
    put_agent(RECORDED_TURNS, agent, &mut key);
    key
}

pub fn get(rows: &dyn Rows, agent: &AgentRef) -> Result<Option<RecordedTurn>, RowsError> {
    rows.get(&key(agent))?.map(|value| decode(&value)).transpose()
}

/// Returns `true` if the agent's recorded turn is that of this message.
pub(crate) fn contains(rows: &dyn Rows, agent: &AgentRef, id: MessageId) -> Result<bool, RowsError> {
    // The id follows the version byte. Each step asks, so the request, which may be large, is not decoded.
    let id = encode_value(&id)?;
    Ok(rows.get(&key(agent))?.is_some_and(|value| value.get(1..id.len()) == id.get(1..)))
}

fn decode(value: &[u8]) -> Result<RecordedTurn, RowsError> {
    if value.first() == Some(&VALUE_VERSION_WITH_PARENT) {
        let (turn, origin, version, overlaps, parent) =
            encoding::decode(VALUE_VERSION_WITH_PARENT, "a stored recorded turn", value)
                .map_err(|error| RowsError(error.to_string()))?;
        return Ok(RecordedTurn { origin, version, overlaps, parent: Some(parent), ..turn });
    }
    let (turn, origin, Begun { version, overlaps }) = decode_with_version("recorded turn", value)?;
    Ok(RecordedTurn { origin, version, overlaps, ..turn })
}

pub(crate) fn put(rows: &mut dyn RowsMut, agent: &AgentRef, turn: &RecordedTurn) -> Result<(), RowsError> {
    let RecordedTurn { ref origin, version, overlaps, parent, .. } = *turn;
    let value = match parent {
        Some(parent) => {
            encoding::encode(VALUE_VERSION_WITH_PARENT, &(turn, origin, version, overlaps, parent))
                .map_err(|error| RowsError(error.to_string()))?
        }
        None => encode_with_version(turn, origin, Begun { version, overlaps })?,
    };
    rows.put(key(agent).into(), value);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, agent: &AgentRef) {
    rows.delete(key(agent).into());
}

/// Returns all recorded turns, for a new leader.
pub fn all(rows: &dyn Rows) -> Result<Vec<(AgentRef, RecordedTurn)>, RowsError> {
    rows.scan(&[RECORDED_TURNS], Some(&[RECORDED_TURNS + 1]), usize::MAX)?.into_iter().map(read).collect()
}

pub(super) fn read((key, value): (Bytes, Bytes)) -> Result<(AgentRef, RecordedTurn), RowsError> {
    let agent = take_agent(&key).map(|(agent, _)| agent);
    let agent =
        agent.ok_or_else(|| RowsError(format!("the key of a recorded turn can't be read: {key:?}")))?;
    Ok((agent, decode(&value)?))
}

/// One page of the region's stuck turns, in the order of their keys.
pub struct StuckPage {
    pub turns: Vec<(AgentRef, RecordedTurn)>,
    /// Key at which the next page begins, or `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// Returns the stuck turns among the next recorded turns, of which it reads at most `limit`. So a page can be
/// empty although others follow. `from` is the `next` key of the previous page, or `None` for the first page.
pub fn stuck_page(rows: &dyn Rows, from: Option<&[u8]>, limit: usize) -> Result<StuckPage, RowsError> {
    // A small number, because each row contains a request.
    const LOOKED_AT_MAX: usize = 16;
    let limit = limit.clamp(1, LOOKED_AT_MAX);
    let from = from.filter(|from| from.first() == Some(&RECORDED_TURNS)).unwrap_or(&[RECORDED_TURNS]);
    let mut found = rows.scan(from, Some(&[RECORDED_TURNS + 1]), limit + 1)?;
    let next = (found.len() > limit).then(|| found.pop()).flatten().map(|(key, _)| key.to_vec());
    let turns = found.into_iter().map(read);
    let turns =
        turns.filter(|turn| turn.as_ref().is_ok_and(|(_, turn)| turn.stuck.is_some()) || turn.is_err());
    Ok(StuckPage { turns: turns.collect::<Result<_, _>>()?, next })
}

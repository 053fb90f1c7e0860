//! The [steps](afdg_types::steps) of unfinished messages. Key: `0x27`, the agent, the message id, the step's name. Value:
//! [`StoredStep`].
//!
//! The rows of a message never expire. They are deleted when its reply is committed, or when its dead letter is dropped.

use super::{STEPS, decode_value, encode_value, inbox, put_agent, recorded_turns, take_agent};
use afdg_types::{
    AgentError, AgentRef, MessageId, Rows, RowsError, RowsMut, prefix_end,
    steps::{StepResult, note_step},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepKey {
    pub agent: AgentRef,
    pub message_id: MessageId,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredStep {
    /// Identifies the runs of a turn that have to take the same course. Changes when a send is refused, and when a message
    /// is suspended.
    pub course: u64,
    /// The message's [digest](super::replies::digest_of). A dead letter can outlive its id, which another request may reuse.
    pub digest: u128,
    pub state: StepState,
}

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum StepState {
    /// A promise or a wait without a result. `until_ms` is the deadline in milliseconds since the Unix epoch. A promise
    /// has one once the handler waits for it alone.
    Open { until_ms: Option<u64> },
    /// The final result.
    Done(StepResult),
    /// The action has failed, or there was no room for the promise or the wait. A turn with another course tries again.
    Failed(AgentError),
    /// A promise without a result and without a deadline. The agent type declares the shape of its values under `label`.
    Labelled { label: String },
}

impl StepState {
    /// Returns `true` for a promise or a wait without a result.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Open { .. } | Self::Labelled { .. })
    }

    /// Returns the deadline of an open step, if it has one.
    pub fn until_ms(&self) -> Option<u64> {
        if let Self::Open { until_ms } = self { *until_ms } else { None }
    }
}

impl StepKey {
    fn encode(&self) -> Bytes {
        [&prefix(&self.agent)[..], self.message_id.as_bytes(), self.name.as_bytes()].concat().into()
    }

    fn decode(key: &[u8]) -> Option<Self> {
        let (agent, end) = take_agent(key)?;
        let (id, name) = key[end..].split_at_checked(MessageId::BYTES)?;
        Some(Self {
            agent,
            message_id: MessageId::from_bytes(id).ok()?,
            name: String::from_utf8(name.into()).ok()?,
        })
    }
}

fn prefix(agent: &AgentRef) -> Vec<u8> {
    let mut key = Vec::new();
    put_agent(STEPS, agent, &mut key);
    key
}

pub fn get(rows: &dyn Rows, key: &StepKey) -> Result<Option<StoredStep>, RowsError> {
    rows.get(&key.encode())?.map(|value| decode_value("step", &value)).transpose()
}

pub(crate) fn put(rows: &mut dyn RowsMut, key: &StepKey, step: &StoredStep) -> Result<(), RowsError> {
    rows.put(key.encode(), encode_value(step)?);
    Ok(())
}

/// Steps in the order of their keys.
pub type Steps = Vec<(StepKey, StoredStep)>;

/// Returns all steps of a message.
pub fn of_message(rows: &dyn Rows, agent: &AgentRef, id: MessageId) -> Result<Steps, RowsError> {
    scan(rows, &[&prefix(agent)[..], id.as_bytes()].concat(), usize::MAX)
}

/// Returns at most `limit` steps of an agent from the position `from` on, and the position of the next step if there is
/// one. An empty position is the start.
pub fn page_of_agent(
    rows: &dyn Rows,
    agent: &AgentRef,
    from: &[u8],
    limit: usize,
) -> Result<(Steps, Option<Bytes>), RowsError> {
    let prefix = prefix(agent);
    let found = rows.scan(&[&prefix, from].concat(), prefix_end(&prefix).as_deref(), limit + 1)?;
    let steps: Result<Steps, _> = found.iter().take(limit).map(|(key, value)| read(key, value)).collect();
    Ok((steps?, found.get(limit).map(|(key, _)| key.slice(prefix.len()..))))
}

/// Returns `true` if the table has any rows.
pub(crate) fn any(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(!rows.scan(&[STEPS], Some(&[STEPS + 1]), 1)?.is_empty())
}

/// Returns the first steps of the region, at most `limit`.
pub(crate) fn first(rows: &dyn Rows, limit: usize) -> Result<Steps, RowsError> {
    scan(rows, &[STEPS], limit)
}

/// Deletes all steps of a message.
pub(crate) fn delete(rows: &mut dyn RowsMut, agent: &AgentRef, id: MessageId) -> Result<(), RowsError> {
    /// A long message has many rows, and each may be large.
    const ROWS_AT_ONCE: usize = 64;
    let prefix = [&prefix(agent)[..], id.as_bytes()].concat();
    let (end, mut from) = (prefix_end(&prefix), prefix);
    loop {
        let found = rows.scan(&from, end.as_deref(), ROWS_AT_ONCE)?;
        let next = found.get(ROWS_AT_ONCE - 1).map(|(last, _)| [&last[..], &[0]].concat());
        found.into_iter().for_each(|(key, _)| rows.delete(key));
        let Some(next) = next else { return Ok(()) };
        from = next;
    }
}

/// Deletes the steps of a dead letter's message, unless the message was sent again and is in progress.
pub(crate) fn delete_of_letter(
    rows: &mut dyn RowsMut,
    agent: &AgentRef,
    id: MessageId,
) -> Result<(), RowsError> {
    if inbox::place(rows, id)?.is_some() || recorded_turns::contains(rows, agent, id)? {
        return Ok(());
    }
    delete(rows, agent, id)
}

/// Returns the value of a message's [note](note_step).
pub fn note(
    rows: &dyn Rows,
    agent: &AgentRef,
    message_id: MessageId,
    name: &str,
) -> Result<Option<StepResult>, RowsError> {
    let step = get(rows, &StepKey { agent: agent.clone(), message_id, name: note_step(name) })?;
    Ok(step.and_then(|step| if let StepState::Done(value) = step.state { Some(value) } else { None }))
}

fn scan(rows: &dyn Rows, prefix: &[u8], limit: usize) -> Result<Steps, RowsError> {
    rows.scan(prefix, prefix_end(prefix).as_deref(), limit)?
        .iter()
        .map(|(key, value)| read(key, value))
        .collect()
}

pub(super) fn read(key: &[u8], value: &[u8]) -> Result<(StepKey, StoredStep), RowsError> {
    let malformed = || RowsError(format!("the key of a step can't be read: {key:?}"));
    Ok((StepKey::decode(key).ok_or_else(malformed)?, decode_value("step", value)?))
}

//! Workflows that have ended, for operators. Key: `0x2a`, the agent, the [`Stamp`]. Value: [`Finished`].
//!
//! Three tables follow from these rows. Backups and shifts omit them, and [`put`] creates them again.
//!
//! | key | value |
//! | --- | --- |
//! | `0x34`, the length and the name of the agent type, the stamp | the agent |
//! | `0x35`, the message id, the time of the end | the agent |
//! | `0x36`, the agent type | the size of the type's rows in all four tables |

use super::{
    FINISHED, FINISHED_BY_ID, FINISHED_BY_TIME, FINISHED_BYTES, decode_value, encode_value, garbage,
    put_agent,
    steps::{self, StepKey, StepState, StoredStep},
    take_agent,
};
use afdg_types::{
    AgentRef, MessageId, Rows, RowsError, RowsMut, prefix_end,
    steps::note_step,
    timeline::{CompletionEvent, Timeline},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The note in which an unfinished message has its [`CompletionEvent`]s.
const COMPLETIONS_NOTE: &str = "completions";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finished {
    pub method: String,
    pub is_send: bool,
    /// The agent that has sent or called.
    pub sender: Option<AgentRef>,
    /// The identity of the client that has caused the message.
    pub caller: Option<String>,
    /// Absent if it is large, like the response.
    pub request: Option<Bytes>,
    pub response: Option<Bytes>,
    /// The reason and the text of the error.
    pub failure: Option<(String, String)>,
    pub timeline: Timeline,
    pub completions: Vec<CompletionEvent>,
}

/// Orders finished messages by the time of their end, in milliseconds since the Unix epoch. An expired id can be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub ended_ms: u64,
    pub message_id: MessageId,
}

/// Identifies a row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Key {
    pub agent: AgentRef,
    pub stamp: Stamp,
}

/// The rows of one agent or of one agent type, in the order of their stamps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Scope {
    Agent(AgentRef),
    Type(String),
}

impl Stamp {
    pub const BYTES: usize = size_of::<u64>() + MessageId::BYTES;

    /// Returns bytes that have the order of the stamps.
    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let (time, id) = bytes.split_at_mut(size_of::<u64>());
        time.copy_from_slice(&self.ended_ms.to_be_bytes());
        id.copy_from_slice(self.message_id.as_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (ended_ms, id) = bytes.split_first_chunk()?;
        Some(Self { ended_ms: u64::from_be_bytes(*ended_ms), message_id: MessageId::from_bytes(id).ok()? })
    }
}

impl Key {
    fn encode(&self) -> Bytes {
        [Scope::Agent(self.agent.clone()).prefix(), self.stamp.encode().into()].concat().into()
    }

    pub(super) fn decode(key: &[u8]) -> Option<Self> {
        let (agent, end) = key.first().filter(|table| **table == FINISHED).and_then(|_| take_agent(key))?;
        Some(Self { agent, stamp: Stamp::decode(&key[end..])? })
    }

    fn index_keys(&self) -> [Bytes; 2] {
        let Stamp { ended_ms, message_id } = self.stamp;
        let by_time =
            [Scope::Type(self.agent.agent_type().to_owned()).prefix(), self.stamp.encode().into()].concat();
        [
            by_time.into(),
            [&[FINISHED_BY_ID][..], message_id.as_bytes(), &ended_ms.to_be_bytes()].concat().into(),
        ]
    }

    /// Returns the size of the row with this value, and of its entries in the indexes.
    fn size_with(&self, value: &[u8]) -> u64 {
        (value.len() + 4 * self.agent.as_str().len() + 3 * Stamp::BYTES) as u64
    }
}

impl Scope {
    fn prefix(&self) -> Vec<u8> {
        let mut key = Vec::new();
        match self {
            Self::Agent(agent) => put_agent(FINISHED, agent, &mut key),
            // The name of a type has at most 255 bytes.
            Self::Type(name) => key = [&[FINISHED_BY_TIME, name.len() as u8], name.as_bytes()].concat(),
        }
        key
    }

    fn key_of(&self, (key, value): (Bytes, Bytes)) -> Result<Key, RowsError> {
        let agent = match self {
            Self::Agent(agent) => agent.clone(),
            Self::Type(_) => decode_value("agent of a finished message", &value)?,
        };
        let stamp = key.len().checked_sub(Stamp::BYTES).and_then(|start| Stamp::decode(&key[start..]));
        Ok(Key { agent, stamp: stamp.ok_or_else(|| malformed(&key))? })
    }

    /// Returns the keys of the oldest rows, at most `limit`.
    pub fn oldest(&self, rows: &dyn Rows, limit: usize) -> Result<Vec<Key>, RowsError> {
        let prefix = self.prefix();
        rows.scan(&prefix, prefix_end(&prefix).as_deref(), limit)?
            .into_iter()
            .map(|row| self.key_of(row))
            .collect()
    }

    /// Returns the key of the newest row whose encoded stamp is less than `end`.
    pub fn newest_before(&self, rows: &dyn Rows, end: &[u8; Stamp::BYTES]) -> Result<Option<Key>, RowsError> {
        let (prefix, mut last) = (self.prefix(), *end);
        let Some(position) = last.iter().rposition(|byte| *byte > 0) else { return Ok(None) };
        last[position] -= 1;
        last[position + 1..].fill(u8::MAX);
        rows.last_at_or_before(&prefix, &[&prefix[..], &last].concat())?
            .map(|row| self.key_of(row))
            .transpose()
    }
}

/// Returns a row, unless it is garbage.
pub fn get(rows: &dyn Rows, key: &Key) -> Result<Option<Finished>, RowsError> {
    let own = key.encode();
    let Some(value) = rows.get(&own)? else { return Ok(None) };
    if garbage::has_any_from(rows, &own[..own.len() - Stamp::BYTES], &own)? {
        return Ok(None);
    }
    decode(&value).map(Some)
}

/// Deletes all rows of an agent. Beyond `limit` rows, the others become [garbage].
pub(crate) fn delete_of_agent(
    rows: &mut dyn RowsMut,
    agent: &AgentRef,
    limit: usize,
) -> Result<(), RowsError> {
    let Some(newest) = Scope::Agent(agent.clone()).newest_before(rows, &[u8::MAX; Stamp::BYTES])? else {
        return Ok(());
    };
    if delete_until(rows, &newest, limit)? == limit {
        garbage::put(rows, &newest.encode(), None)?;
    }
    Ok(())
}

/// Deletes at most `limit` of an agent's rows up to `last`, and returns their number.
pub(super) fn delete_until(rows: &mut dyn RowsMut, last: &Key, limit: usize) -> Result<usize, RowsError> {
    let mut oldest = Scope::Agent(last.agent.clone()).oldest(rows, limit)?;
    oldest.retain(|key| key.stamp <= last.stamp);
    oldest.iter().try_for_each(|key| delete(rows, key))?;
    Ok(oldest.len())
}

pub(super) fn decode(value: &[u8]) -> Result<Finished, RowsError> {
    decode_value("finished message", value)
}

/// Returns the newest row of a message.
pub fn find(rows: &dyn Rows, message_id: MessageId) -> Result<Option<(Key, Finished)>, RowsError> {
    let prefix = [&[FINISHED_BY_ID][..], message_id.as_bytes()].concat();
    let Some((found, agent)) = rows.last_at_or_before(&prefix, &[&prefix[..], &[u8::MAX; 8]].concat())?
    else {
        return Ok(None);
    };
    let ended_ms = u64::from_be_bytes(*found.last_chunk().ok_or_else(|| malformed(&found))?);
    let key = Key {
        agent: decode_value("agent of a finished message", &agent)?,
        stamp: Stamp { ended_ms, message_id },
    };
    Ok(get(rows, &key)?.map(|finished| (key, finished)))
}

/// Returns the agent types that have rows, each with their size.
pub fn sizes(rows: &dyn Rows) -> Result<Vec<(String, u64)>, RowsError> {
    let read = |(key, value): (Bytes, Bytes)| {
        Ok((
            String::from_utf8(key[1..].to_vec()).map_err(|_| malformed(&key))?,
            decode_value("size", &value)?,
        ))
    };
    rows.scan(&[FINISHED_BYTES], Some(&[FINISHED_BYTES + 1]), usize::MAX)?.into_iter().map(read).collect()
}

pub(crate) fn size_of_type(rows: &dyn Rows, agent_type: &str) -> Result<u64, RowsError> {
    rows.get(&size_key(agent_type))?.map_or(Ok(0), |value| decode_value("size", &value))
}

/// Adds or replaces a row.
pub(crate) fn put(rows: &mut dyn RowsMut, key: &Key, finished: &Finished) -> Result<(), RowsError> {
    let (value, agent, own) = (encode_value(finished)?, encode_value(&key.agent)?, key.encode());
    let before = rows.get(&own)?.map_or(0, |earlier| key.size_with(&earlier));
    change_size(rows, key, before, key.size_with(&value))?;
    key.index_keys().into_iter().for_each(|index| rows.put(index, agent.clone()));
    rows.put(own, value);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, key: &Key) -> Result<(), RowsError> {
    let own = key.encode();
    let before = rows.get(&own)?.map_or(0, |earlier| key.size_with(&earlier));
    change_size(rows, key, before, 0)?;
    key.index_keys().into_iter().chain([own]).for_each(|key| rows.delete(key));
    Ok(())
}

/// Returns the completions of an unfinished message's promises.
pub fn completions(
    rows: &dyn Rows,
    agent: &AgentRef,
    id: MessageId,
) -> Result<Vec<CompletionEvent>, RowsError> {
    let note = steps::note(rows, agent, id, COMPLETIONS_NOTE)?.and_then(Result::ok);
    note.map_or(Ok(Vec::new()), |note| decode_value("list of completions", &note))
}

/// Replaces the completions of an unfinished message, which has this digest.
pub(crate) fn put_completions(
    rows: &mut dyn RowsMut,
    (agent, message_id, digest): (&AgentRef, MessageId, u128),
    completions: &[CompletionEvent],
) -> Result<(), RowsError> {
    let key = StepKey { agent: agent.clone(), message_id, name: note_step(COMPLETIONS_NOTE) };
    steps::put(
        rows,
        &key,
        &StoredStep { course: 0, digest, state: StepState::Done(Ok(encode_value(&completions)?)) },
    )
}

/// Checks that the derived tables fit the rows. Describes the first mismatch.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let all = |table: u8| rows.scan(&[table], Some(&[table + 1]), usize::MAX);
    let (own, mut expected) = (all(FINISHED)?, std::collections::BTreeMap::<String, u64>::new());
    for (key, value) in &own {
        let key = Key::decode(key).ok_or_else(|| malformed(key))?;
        *expected.entry(key.agent.agent_type().to_owned()).or_default() += key.size_with(value);
        for index in key.index_keys() {
            if rows.get(&index)?.is_none() {
                return Ok(Some(format!("{key:?} lacks its entry {index:?}")));
            }
        }
    }
    let (counts, sizes) =
        ([own.len(), all(FINISHED_BY_TIME)?.len(), all(FINISHED_BY_ID)?.len()], sizes(rows)?);
    let is_matched = counts == [own.len(); 3] && sizes == Vec::from_iter(expected.clone());
    Ok((!is_matched).then(|| format!("{counts:?} rows, and the sizes {sizes:?} instead of {expected:?}")))
}

fn change_size(rows: &mut dyn RowsMut, key: &Key, removed: u64, added: u64) -> Result<(), RowsError> {
    let agent_type = key.agent.agent_type();
    match size_of_type(rows, agent_type)?.saturating_sub(removed) + added {
        0 => rows.delete(size_key(agent_type)),
        size => rows.put(size_key(agent_type), encode_value(&size)?),
    }
    Ok(())
}

fn size_key(agent_type: &str) -> Bytes {
    [&[FINISHED_BYTES], agent_type.as_bytes()].concat().into()
}

fn malformed(key: &[u8]) -> RowsError {
    RowsError(format!("the key of a finished message can't be read: {key:?}"))
}

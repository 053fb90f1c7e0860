//! The *marks* of agents whose entities have not changed for a while. Key: `0x2b`, the agent. Value: a time since which they
//! have not changed, milliseconds since the Unix epoch.
//!
//! Every change of an agent's entities deletes its mark, whichever program has made it. So a mark is never too old, even if
//! the agent's type has had no expiry in between.
//!
//! The row `0x37`, agent type, says that the type may have marks. Backups and shifts omit it, and [`put`] creates it again.

use super::{
    DEAD_LETTERS, GARBAGE, IDLE, IDLE_TYPES, INBOX, OUTBOX, RECORDED_TURNS, SCHEDULES, decode_value,
    encode_value, entities, put_agent, take_agent,
};
use afdg_types::{AgentRef, Rows, RowsError, RowsMut, prefix_end};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Returns the time of an agent's mark.
pub fn get(rows: &dyn Rows, agent: &AgentRef) -> Result<Option<u64>, RowsError> {
    rows.get(&key_in(IDLE, agent))?.map(|value| decode_value("mark", &value)).transpose()
}

/// Returns `true` if the agent's entities have not changed since `before_ms`, and nothing is going to use them: the agent has
/// no schedule, no unfinished message and no dead letter.
pub fn is_expired(rows: &dyn Rows, agent: &AgentRef, before_ms: u64) -> Result<bool, RowsError> {
    if get(rows, agent)?.is_none_or(|since_ms| since_ms > before_ms) {
        return Ok(false);
    }
    for table in [RECORDED_TURNS, INBOX, OUTBOX, DEAD_LETTERS, SCHEDULES] {
        if has_any(rows, &key_in(table, agent))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns `true` if the agent has rows that only a turn can delete. Otherwise, a mark could outlast them.
pub(crate) fn has_lasting_rows(rows: &dyn Rows, agent: &AgentRef) -> Result<bool, RowsError> {
    let prefix = entities::prefix(agent);
    Ok(has_any(rows, &prefix)? && !has_any(rows, &[&[GARBAGE], &prefix[..]].concat())?)
}

pub(crate) fn put(rows: &mut dyn RowsMut, agent: &AgentRef, since_ms: u64) -> Result<(), RowsError> {
    let of_type = [&[IDLE_TYPES], agent.agent_type().as_bytes()].concat();
    if rows.get(&of_type)?.is_none() {
        rows.put(of_type.into(), Bytes::new());
    }
    rows.put(key_in(IDLE, agent).into(), encode_value(&since_ms)?);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, agent: &AgentRef) -> Result<(), RowsError> {
    let key = key_in(IDLE, agent);
    // A busy agent has no mark, and a read costs less than a deletion.
    if rows.get(&key)?.is_some() {
        rows.delete(key.into());
    }
    Ok(())
}

/// Returns the agent types that may have marks.
pub(crate) fn types(rows: &dyn Rows) -> Result<BTreeSet<String>, RowsError> {
    let found = rows.scan(&[IDLE_TYPES], Some(&[IDLE_TYPES + 1]), usize::MAX)?;
    Ok(found.iter().map(|(key, _)| String::from_utf8_lossy(&key[1..]).into_owned()).collect())
}

/// Decodes a row from untrusted bytes. Returns `None` unless it is a mark.
pub(super) fn decode(key: &[u8], value: &[u8]) -> Option<(AgentRef, u64)> {
    let (agent, _) = take_agent(key).filter(|(_, end)| key[0] == IDLE && *end == key.len())?;
    Some((agent, decode_value("mark", value).ok()?))
}

/// Describes the first mark that no change would delete, or whose agent has no data.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let types = types(rows)?;
    for (key, value) in rows.scan(&[IDLE], Some(&[IDLE + 1]), usize::MAX)? {
        let is_valid = match decode(&key, &value) {
            Some((agent, _)) => {
                types.contains(agent.agent_type()) && has_any(rows, &entities::prefix(&agent))?
            }
            None => false,
        };
        if !is_valid {
            return Ok(Some(format!("{key:?}")));
        }
    }
    Ok(None)
}

fn key_in(table: u8, agent: &AgentRef) -> Vec<u8> {
    let mut key = Vec::new();
    put_agent(table, agent, &mut key);
    key
}

fn has_any(rows: &dyn Rows, prefix: &[u8]) -> Result<bool, RowsError> {
    Ok(!rows.scan(prefix, prefix_end(prefix).as_deref(), 1)?.is_empty())
}

//! Rows of agents' entities. Key: `0x10`, the agent (encoded by `put_agent`), the row key that the agent's
//! host has chosen. Value: bytes in the host's own format.

use super::{ENTITIES, agent_bytes, put_agent, take_agent};
use afdg_types::{AgentRef, Slot};
use bytes::Bytes;

/// Returns the key prefix of all rows of `agent`.
pub fn prefix(agent: &AgentRef) -> Vec<u8> {
    let mut key = Vec::new();
    put_agent(ENTITIES, agent, &mut key);
    key
}

/// Returns the stored key for the host's key `row_key`.
pub fn key(agent: &AgentRef, row_key: &[u8]) -> Bytes {
    // Exact, because the key may stay in memory for long, and `Bytes` needs another allocation for spare capacity.
    let mut key = Vec::with_capacity(agent_bytes(agent) + row_key.len());
    put_agent(ENTITIES, agent, &mut key);
    key.extend_from_slice(row_key);
    Bytes::from(key)
}

/// Splits a stored key into the agent and the host's key. Returns `None` for bytes that [`key`] never returns.
pub fn parse(key: &[u8]) -> Option<(AgentRef, &[u8])> {
    let (agent, end) = take_agent(key)?;
    key.starts_with(START).then(|| (agent, &key[end..]))
}

/// The parts of a stored key, as bytes.
pub(crate) struct KeyParts<'a> {
    /// The agent's [`prefix`].
    pub agent: &'a [u8],
    pub agent_type: &'a [u8],
    /// The host's key.
    pub row: &'a [u8],
}

/// Like [`parse`], but neither allocates nor checks the agent's address. Returns `None` for keys of other tables.
pub(crate) fn split(key: &[u8]) -> Option<KeyParts<'_>> {
    let [ENTITIES, _, _, type_bytes, rest @ ..] = key else { return None };
    let (agent_type, rest) = rest.split_at_checked(usize::from(*type_bytes))?;
    let (key_bytes, rest) = rest.split_first_chunk()?;
    let row = rest.get(usize::from(u16::from_be_bytes(*key_bytes))..)?;
    Some(KeyParts { agent: &key[..key.len() - row.len()], agent_type, row })
}

/// Returns the key prefix of those agents in `slot` that have the type `agent_type` and a key of `key_bytes`
/// bytes that begins with `key_prefix`. Agents of the same type with shorter keys come before them.
pub fn of_type(slot: Slot, agent_type: &str, key_bytes: u16, key_prefix: &str) -> Vec<u8> {
    let mut key = slot_prefix(slot).to_vec();
    // The length always fits, because `AgentRef` limits it.
    key.push(agent_type.len() as u8);
    key.extend_from_slice(agent_type.as_bytes());
    key.extend_from_slice(&key_bytes.to_be_bytes());
    key.extend_from_slice(key_prefix.as_bytes());
    key
}

/// Returns the key prefix of all rows of `slot`.
pub fn slot_prefix(slot: Slot) -> [u8; 3] {
    let [high, low] = slot.0.to_be_bytes();
    [ENTITIES, high, low]
}

/// Length of a [`slot_prefix`].
pub(crate) const SLOT_PREFIX_BYTES: usize = 3;
/// The first key of the table.
pub const START: &[u8] = &[ENTITIES];
/// The first key after the table.
pub const END: &[u8] = &[ENTITIES + 1];

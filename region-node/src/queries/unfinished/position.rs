//! Positions in a listing of messages.

use afdg_region_machine::table::by_agent::{Row, agent_key};
use afdg_types::{AgentRef, MessageId, Slot, prefix_end};
use bytes::Bytes;
use std::cmp::Ordering;

/// Follows the keys of all agents, because slots have 14 bits.
pub(super) const END: &[u8] = &[0xff];

/// The sources of an agent's messages, in the order of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Memory = 0,
    Inbox = 1,
    Schedules = 2,
}

/// Ordered like the listing: by slot and agent, then by source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// An [`agent_key`], or only its slot.
    agent: Vec<u8>,
    source: Source,
    /// The message's id in memory, and otherwise the rest of the row's key.
    rest: Vec<u8>,
}

impl Position {
    pub fn of_slot(slot: Slot) -> Self {
        Self { agent: slot.0.to_be_bytes().to_vec(), source: Source::Memory, rest: Vec::new() }
    }

    pub fn of_agent(agent: &AgentRef) -> Self {
        Self { agent: agent_key(agent), source: Source::Memory, rest: Vec::new() }
    }

    pub fn in_memory(agent: &AgentRef, id: MessageId) -> Self {
        Self { rest: id.as_bytes().to_vec(), ..Self::of_agent(agent) }
    }

    pub fn of_row(source: Source, row: &Row) -> Self {
        let agent = agent_key(&row.agent);
        Self { rest: row.key.get(agent.len()..).unwrap_or_default().to_vec(), agent, source }
    }

    /// Returns the first key of a table that is not before this position.
    pub fn key_in(&self, source: Source) -> Vec<u8> {
        match source.cmp(&self.source) {
            Ordering::Less => end_of(&self.agent),
            Ordering::Equal => [&self.agent[..], &self.rest[..]].concat(),
            Ordering::Greater => self.agent.clone(),
        }
    }

    pub fn slot(&self) -> Slot {
        Slot(self.agent.first_chunk().map_or(0, |slot| u16::from_be_bytes(*slot)))
    }

    /// Layout: the source, the agent's key, the rest, the length of the rest (u8). So the slot is where a row's key has it.
    pub fn encode(&self) -> Bytes {
        // The rest is an id, a number or a schedule's name, which has at most 128 bytes.
        [&[self.source as u8][..], &self.agent[..], &self.rest[..], &[self.rest.len() as u8][..]]
            .concat()
            .into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [source, key @ .., rest_bytes] = bytes else { return None };
        let source = *[Source::Memory, Source::Inbox, Source::Schedules].get(usize::from(*source))?;
        let (agent, rest) = key.split_at(key.len().checked_sub(usize::from(*rest_bytes))?);
        (agent.len() >= size_of::<Slot>()).then(|| Self {
            agent: agent.to_vec(),
            source,
            rest: rest.to_vec(),
        })
    }
}

/// Returns the first key after all keys with this prefix.
pub(super) fn end_of(prefix: &[u8]) -> Vec<u8> {
    prefix_end(prefix).unwrap_or_else(|| END.to_vec())
}

/// Returns the first key after that of a row.
pub(super) fn after(row: &Row) -> Vec<u8> {
    [&row.key[..], &[0][..]].concat()
}

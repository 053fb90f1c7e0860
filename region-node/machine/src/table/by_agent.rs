//! Reads the tables with messages one row at a time, for operators.
//!
//! Keys here lack the table's byte. They begin with the slot and the agent, so that several tables can be merged by agent.

use super::{
    DEAD_LETTERS, INBOX, OUTBOX, SCHEDULES,
    dead_letters::{self, DeadLetter},
    decode_with_origin,
    inbox::{self, AcceptedSend},
    outbox::OutgoingSend,
    put_agent,
    schedules::{self, Schedule},
    take_agent, take_numbered,
};
use afdg_types::{AgentRef, Origin, Rows, RowsError};
use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    Inbox,
    Outbox,
    DeadLetters,
    Schedules,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    pub agent: AgentRef,
    /// Begins with the [`agent_key`].
    pub key: Bytes,
    /// Size of the stored value.
    pub bytes: usize,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    Accepted(AcceptedSend),
    Outgoing(OutgoingSend, Origin),
    /// With its number.
    Letter(u64, DeadLetter),
    /// With its name.
    Schedule(String, Schedule),
}

/// Returns the beginning of the keys of an agent's rows.
pub fn agent_key(agent: &AgentRef) -> Vec<u8> {
    let mut key = Vec::new();
    put_agent(INBOX, agent, &mut key);
    key.split_off(1)
}

/// Returns the first row of a table with a key in `from..to`.
pub fn first(rows: &dyn Rows, table: Table, from: &[u8], to: &[u8]) -> Result<Option<Row>, RowsError> {
    if from >= to {
        return Ok(None);
    }
    let byte = match table {
        Table::Inbox => INBOX,
        Table::Outbox => OUTBOX,
        Table::DeadLetters => DEAD_LETTERS,
        Table::Schedules => SCHEDULES,
    };
    let [from, to] = [from, to].map(|key| [&[byte][..], key].concat());
    let Some((key, value)) = rows.scan(&from, Some(&to), 1)?.pop() else { return Ok(None) };
    let (agent, _) = take_agent(&key).ok_or_else(|| RowsError(format!("the key {key:?} is of no agent")))?;
    let content = match table {
        Table::Inbox => Content::Accepted(inbox::decode(&value)?),
        Table::Outbox => {
            let (send, origin) = decode_with_origin("outgoing send", &value)?;
            Content::Outgoing(send, origin)
        }
        Table::DeadLetters => {
            Content::Letter(take_numbered("dead letter", &key)?.1, dead_letters::decode(&value)?)
        }
        Table::Schedules => Content::Schedule(schedules::parse(&key)?.1, schedules::decode(&value)?),
    };
    Ok(Some(Row { agent, key: key.slice(1..), bytes: value.len(), content }))
}

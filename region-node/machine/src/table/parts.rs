//! The postponed effects of turns in transactions. Key: `0x2c`, the agent, a number (u64 BE). Value: [`Part`].
//!
//! An agent's parts belong to one attempt, and are numbered from 0 in the order of their turns. They hold the agent until its
//! leader has learned the attempt's verdict, and are deleted together.

use super::{PARTS, decode_value, encode_value, put_numbered, take_numbered};
use crate::op::{Content, KeepResult, RowChange, ScheduleChange};
use crate::table::outbox::OutgoingSend;
use afdg_types::{
    AgentRef, MessageId, Origin, Rows, RowsError, RowsMut,
    topics::PartitionId,
    transactions::{Attempt, PartId},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Part {
    pub attempt: Attempt,
    pub id: PartId,
    /// `None` if the turn has only read.
    pub effects: Option<Box<PostponedEffects>>,
}

/// The effects of a turn that have passed all checks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PostponedEffects {
    pub changes: Vec<RowChange>,
    /// Their time limits begin again when they are committed.
    pub sends: Vec<OutgoingSend>,
    pub schedules: Vec<ScheduleChange>,
    pub records: Vec<PostponedRecord>,
    /// The results of the named promises that the turn resets.
    pub copies: Vec<KeepResult>,
    /// The turn deletes its agent.
    pub is_deletion: bool,
    /// The origin of the sends and schedules.
    pub origin: Origin,
}

/// A record that becomes a publication or a send. That depends on the region that has the agent by then.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PostponedRecord {
    /// The id of the send.
    pub message_id: MessageId,
    pub partition: PartitionId,
    pub content: Content,
}

/// Returns `true` if a transaction holds the agent.
pub fn any(rows: &dyn Rows, agent: &AgentRef) -> Result<bool, RowsError> {
    Ok(rows.get(&put_numbered(PARTS, agent, 0))?.is_some())
}

/// Returns `true` if the part is the agent's first one, or follows one of its attempt.
pub(crate) fn may_be_next(
    rows: &dyn Rows,
    agent: &AgentRef,
    number: u64,
    part: &Part,
) -> Result<bool, RowsError> {
    let Some(previous) = number.checked_sub(1) else { return Ok(true) };
    let key = put_numbered(PARTS, agent, previous);
    let Some(value) = rows.get(&key)? else { return Ok(false) };
    Ok(read(&key, &value)?.2.attempt.id == part.attempt.id)
}

pub(crate) fn put(
    rows: &mut dyn RowsMut,
    agent: &AgentRef,
    number: u64,
    part: &Part,
) -> Result<(), RowsError> {
    rows.put(put_numbered(PARTS, agent, number), encode_value(part)?);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, agent: &AgentRef, number: u64) {
    rows.delete(put_numbered(PARTS, agent, number));
}

/// Returns all parts with their numbers, for a new leader. Those of one agent are in order.
pub fn all(rows: &dyn Rows) -> Result<Vec<(AgentRef, u64, Part)>, RowsError> {
    rows.scan(&[PARTS], Some(&[PARTS + 1]), usize::MAX)?.iter().map(|(key, value)| read(key, value)).collect()
}

pub(super) fn read(key: &Bytes, value: &Bytes) -> Result<(AgentRef, u64, Part), RowsError> {
    let (agent, number) = take_numbered("parts", key)?;
    Ok((agent, number, decode_value("part of a transaction", value)?))
}

/// Describes a part that does not follow its predecessor, or whose agent has a recorded turn.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let mut last: Option<(AgentRef, u64, MessageId)> = None;
    for (agent, number, part) in all(rows)? {
        let previous = number.checked_sub(1).map(|previous| (agent.clone(), previous, part.attempt.id));
        if previous.is_some() && previous != last || super::recorded_turns::get(rows, &agent)?.is_some() {
            return Ok(Some(format!("part {number} of {agent} in the attempt {}", part.attempt.id)));
        }
        last = Some((agent, number, part.attempt.id));
    }
    Ok(None)
}

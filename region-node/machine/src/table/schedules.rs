//! The schedules of agents. Key: `0x25`, the agent, the schedule's name. Value: [`Schedule`].
//!
//! A second table contains the progress of each schedule. Key: `0x26`, the agent, the name. Value:
//! [`Progress`]. A firing rewrites only this small row, however large the request is, and a new leader reads
//! no other rows. Only the first firing of a traced schedule also rewrites the schedule, to remove its trace.

use super::{
    SCHEDULE_PROGRESS, SCHEDULES, decode_value, decode_with_origin, encode_value, encode_with_origin,
    inbox::AcceptedSend, put_agent, replies, take_agent,
};
use afdg_types::{AgentRef, MessageId, Missed, Origin, Rows, RowsError, RowsMut, When};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// Number that the region has assigned. Distinguishes schedules that were set under the same name.
    pub generation: u64,
    pub when: When,
    pub missed: Missed,
    /// Receiver of the messages: the schedule's own agent, or another one.
    pub to: AgentRef,
    pub method: String,
    pub request: Bytes,
    /// When it was set, milliseconds since the Unix epoch.
    pub set_ms: u64,
    /// Encoded separately, so that the layout of the other fields is the same with and without it.
    #[serde(skip)]
    pub origin: Origin,
}

impl Schedule {
    /// Returns the message for one due time.
    pub fn firing(&self, agent: &AgentRef, name: &str, due_ms: u64, now_ms: u64) -> AcceptedSend {
        AcceptedSend {
            message_id: MessageId::of_firing(agent, name, self.generation, due_ms),
            method: self.method.clone(),
            request: self.request.clone(),
            digest: replies::digest(&self.to, &self.method, &self.request),
            sender: Some(agent.clone()),
            accepted_ms: now_ms,
            ready_ms: now_ms,
            due_ms,
            attempts: 0,
            refusals: 0,
            last_failure: None,
            run: None,
            origin: self.origin.clone(),
        }
    }
}

/// The progress of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Generation of the schedule.
    pub generation: u64,
    /// The next due time, milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// Number of messages that the schedule has sent.
    pub fired: u64,
    /// The last message that was sent by a schedule of this name.
    pub last: Option<LastMessage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMessage {
    pub id: MessageId,
    /// Milliseconds since the Unix epoch.
    pub sent_ms: u64,
}

fn key(table: u8, agent: &AgentRef, name: &str) -> Bytes {
    let mut key = Vec::new();
    put_agent(table, agent, &mut key);
    key.extend_from_slice(name.as_bytes());
    key.into()
}

pub(super) fn parse(key: &[u8]) -> Result<(AgentRef, String), RowsError> {
    let parsed = take_agent(key)
        .and_then(|(agent, end)| Some((agent, std::str::from_utf8(key.get(end..)?).ok()?.to_owned())));
    parsed.ok_or_else(|| RowsError(format!("a schedule's key can't be read: {key:?}")))
}

pub fn get(rows: &dyn Rows, agent: &AgentRef, name: &str) -> Result<Option<Schedule>, RowsError> {
    let value = rows.get(&key(SCHEDULES, agent, name))?;
    value.map(|value| decode(&value)).transpose()
}

pub fn progress(rows: &dyn Rows, agent: &AgentRef, name: &str) -> Result<Option<Progress>, RowsError> {
    let value = rows.get(&key(SCHEDULE_PROGRESS, agent, name))?;
    value.map(|value| decode_value("schedule's progress", &value)).transpose()
}

pub(super) fn decode(value: &[u8]) -> Result<Schedule, RowsError> {
    let (mut schedule, origin): (Schedule, _) = decode_with_origin("schedule", value)?;
    schedule.origin = origin;
    Ok(schedule)
}

pub(crate) fn put(
    rows: &mut dyn RowsMut,
    agent: &AgentRef,
    name: &str,
    schedule: &Schedule,
) -> Result<(), RowsError> {
    rows.put(key(SCHEDULES, agent, name), encode_with_origin(schedule, &schedule.origin)?);
    Ok(())
}

pub(crate) fn put_progress(
    rows: &mut dyn RowsMut,
    agent: &AgentRef,
    name: &str,
    progress: Progress,
) -> Result<(), RowsError> {
    rows.put(key(SCHEDULE_PROGRESS, agent, name), encode_value(&progress)?);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, agent: &AgentRef, name: &str) {
    rows.delete(key(SCHEDULES, agent, name));
    rows.delete(key(SCHEDULE_PROGRESS, agent, name));
}

/// Returns the progress of all schedules, for a new leader.
pub fn all(rows: &dyn Rows) -> Result<Vec<(AgentRef, String, Progress)>, RowsError> {
    rows.scan(&[SCHEDULE_PROGRESS], Some(&[SCHEDULE_PROGRESS + 1]), usize::MAX)?
        .into_iter()
        .map(|(key, value)| {
            let (agent, name) = parse(&key)?;
            Ok((agent, name, decode_value("schedule's progress", &value)?))
        })
        .collect()
}

/// Returns the number of schedules of `agent`, at most `limit`.
pub fn count_of_agent(rows: &dyn Rows, agent: &AgentRef, limit: usize) -> Result<usize, RowsError> {
    let from = key(SCHEDULE_PROGRESS, agent, "");
    let to = afdg_types::prefix_end(&from);
    Ok(rows.scan(&from, to.as_deref(), limit)?.len())
}

/// A schedule with its agent, name and progress.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredSchedule {
    pub agent: AgentRef,
    pub name: String,
    pub schedule: Schedule,
    pub progress: Progress,
}

/// One page of the region's schedules, in the order of their keys.
pub struct Page {
    pub schedules: Vec<StoredSchedule>,
    /// Key at which the next page begins, or `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// Returns at most `limit` schedules. `from` is the `next` key of the previous page, or `None` for the first
/// page. Skips schedules without progress, which were cancelled between two reads.
pub fn page(rows: &dyn Rows, from: Option<&[u8]>, limit: usize) -> Result<Page, RowsError> {
    let from = from.filter(|from| from.first() == Some(&SCHEDULES)).unwrap_or(&[SCHEDULES]);
    let mut found = rows.scan(from, Some(&[SCHEDULES + 1]), limit.saturating_add(1))?;
    let next = (found.len() > limit).then(|| found.pop()).flatten().map(|(key, _)| key.to_vec());
    let mut schedules = Vec::with_capacity(found.len());
    for (key, value) in found {
        let (agent, name) = parse(&key)?;
        let schedule = decode(&value)?;
        if let Some(progress) = progress(rows, &agent, &name)? {
            schedules.push(StoredSchedule { agent, name, schedule, progress });
        }
    }
    Ok(Page { schedules, next })
}

/// Checks that each schedule has its progress and vice versa. Describes the first mismatch.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let schedules = rows.scan(&[SCHEDULES], Some(&[SCHEDULES + 1]), usize::MAX)?;
    let progresses = all(rows)?;
    if schedules.len() != progresses.len() {
        return Ok(Some(format!("{} schedules beside {} progresses", schedules.len(), progresses.len())));
    }
    for (agent, name, progress) in progresses {
        let schedule = get(rows, &agent, &name)?;
        if schedule.as_ref().map(|schedule| schedule.generation) != Some(progress.generation) {
            return Ok(Some(format!("'{name}' of {agent} is {schedule:?} beside {progress:?}")));
        }
    }
    Ok(None)
}

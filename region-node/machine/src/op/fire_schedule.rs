//! Sends the messages of a schedule that is due and moves it to its next due time, atomically.

use super::OpOutcome;
use crate::table::{
    inbox::{self, Place},
    numbers::Numbers,
    outbox::{self, OutgoingSend},
    replies,
    schedules::{self, LastMessage, Progress, Schedule},
};
use afdg_types::{
    AgentRef, MessageId, RowsError, RowsMut,
    planted::{Bug, planted},
};
use serde::{Deserialize, Serialize};

/// The leader computes the due times, because calendars and time zones are not part of the state. The
/// operation takes effect only if the schedule still has the generation and the due time that the leader has
/// seen. So a late operation of an earlier leader, or for a schedule that was replaced, does nothing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FireSchedule {
    pub agent: AgentRef,
    pub name: String,
    pub generation: u64,
    /// The schedule's due time that the leader has seen, milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// Due times for which a message is sent now, in order. Empty if all missed ones are skipped.
    pub firings: Vec<u64>,
    /// The schedule's next due time, or `None` if the schedule has ended.
    pub next_due_ms: Option<u64>,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// A message that a schedule has sent: in the inbox if it is for the schedule's own agent, otherwise in the
/// outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    pub number: u64,
    pub due_ms: u64,
}

impl FireSchedule {
    pub(crate) fn apply(
        &self,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let (agent, name) = (&self.agent, &*self.name);
        let stands = schedules::progress(rows, agent, name)?
            .filter(|progress| (progress.generation, progress.due_ms) == (self.generation, self.due_ms));
        let (Some(progress), Some(schedule)) = (stands, schedules::get(rows, agent, name)?) else {
            return Ok(OpOutcome::NotFired);
        };
        let mut placed = Vec::with_capacity(self.firings.len());
        let mut last = progress.last;
        let times = if planted(Bug::FiredAgain) { 2 } else { 1 };
        for (due_ms, time) in self.firings.iter().flat_map(|due_ms| (0..times).map(|time| (*due_ms, time))) {
            let mut send = schedule.firing(agent, name, due_ms, self.now_ms);
            if time > 0 {
                send.message_id = MessageId::of_firing(agent, name, !self.generation, due_ms);
            }
            let id = send.message_id;
            if inbox::place(rows, id)?.is_some() || replies::get(rows, id)?.is_some() {
                continue;
            }
            let number = numbers.assign(1, rows);
            if schedule.to == *agent {
                inbox::put(rows, &Place { agent: agent.clone(), number }, &send)?;
            } else {
                let outgoing = OutgoingSend {
                    to: schedule.to.clone(),
                    message_id: id,
                    method: send.method,
                    request: send.request,
                    sent_ms: self.now_ms,
                    due_ms: 0,
                };
                outbox::put(rows, agent, number, &outgoing, &send.origin)?;
            }
            placed.push(Placed { number, due_ms });
            last = Some(LastMessage { id, sent_ms: self.now_ms });
        }
        let fired = progress.fired.saturating_add(placed.len() as u64);
        match self.next_due_ms {
            Some(due_ms) => {
                if schedule.origin.trace().is_some() && !placed.is_empty() {
                    // Otherwise, one sampled request would cause traces for as long as the schedule exists.
                    let origin = schedule.origin.with_trace(None);
                    schedules::put(rows, agent, name, &Schedule { origin, ..schedule })?;
                }
                let generation = progress.generation;
                schedules::put_progress(rows, agent, name, Progress { generation, due_ms, fired, last })?;
            }
            None => schedules::delete(rows, agent, name),
        }
        Ok(OpOutcome::Fired { placed })
    }
}

//! The changes that a turn makes to its agent's schedules. They are a part of [`super::CommitTurn`].

use crate::table::{
    numbers::Numbers,
    schedules::{self, Progress, Schedule},
};
use afdg_types::{AgentRef, Missed, Origin, RowsError, RowsMut, When};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ScheduleChange {
    Set(NewSchedule),
    Cancel { name: String },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewSchedule {
    pub name: String,
    pub when: When,
    pub missed: Missed,
    pub to: AgentRef,
    pub method: String,
    pub request: Bytes,
    /// Its first due time, milliseconds since the Unix epoch.
    pub first_due_ms: u64,
    /// The turn's time, milliseconds since the Unix epoch.
    pub set_ms: u64,
}

impl ScheduleChange {
    pub(super) fn apply(
        &self,
        agent: &AgentRef,
        origin: &Origin,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<(), RowsError> {
        match self {
            Self::Set(new) => new.set(agent, origin, numbers, rows)?,
            Self::Cancel { name } => schedules::delete(rows, agent, name),
        }
        Ok(())
    }
}

impl NewSchedule {
    /// Sets the schedule, and replaces an earlier one of the same name. If both have the same `when`, the new
    /// schedule takes over the progress of the earlier one, so that a handler may set it again in every turn.
    /// An identical schedule is not changed at all.
    fn set(
        &self,
        agent: &AgentRef,
        origin: &Origin,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<(), RowsError> {
        let earlier = schedules::get(rows, agent, &self.name)?;
        let progress = schedules::progress(rows, agent, &self.name)?;
        let last = progress.and_then(|progress| progress.last);
        let (due_ms, fired) = match earlier.zip(progress).filter(|(earlier, _)| earlier.when == self.when) {
            Some((earlier, _)) if self.is_same_as(&earlier) => return Ok(()),
            Some((_, progress)) => (progress.due_ms, progress.fired),
            None => (self.first_due_ms, 0),
        };
        let generation = numbers.assign(1, rows);
        let schedule = Schedule {
            generation,
            when: self.when.clone(),
            missed: self.missed,
            to: self.to.clone(),
            method: self.method.clone(),
            request: self.request.clone(),
            set_ms: self.set_ms,
            origin: origin.for_later(),
        };
        schedules::put(rows, agent, &self.name, &schedule)?;
        schedules::put_progress(rows, agent, &self.name, Progress { generation, due_ms, fired, last })
    }

    /// Returns `true` if `earlier` differs at most in its generation, its origin and the time at which it was set.
    fn is_same_as(&self, earlier: &Schedule) -> bool {
        let Schedule { generation: _, when, missed, to, method, request, set_ms: _, origin: _ } = earlier;
        (&self.when, &self.missed, &self.to, &self.method, &self.request)
            == (when, missed, to, method, request)
    }
}

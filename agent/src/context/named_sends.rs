//! Delayed sends that a handler can cancel or replace. Each is a schedule that is due once.

use super::{Context, checked_delay_ms};
use crate::{
    call::{Call, Target},
    host::TurnSchedule,
    schedule::{Schedule, ScheduleError},
};
use prost::Message;
use std::time::Duration;

impl Context {
    /// [`Context::send_after`] with a name, by which a later turn can [cancel](Context::cancel_send) the send.
    ///
    /// Replaces an earlier send with this name, as if that were cancelled first.
    ///
    /// A named send is a [schedule](Context::schedule) that is due once. So it shares the names and limits of the agent's
    /// schedules, and [`Context::delete_self`] cancels it. It has no order with other sends.
    pub fn send_named<R: Message + Default>(
        &mut self,
        name: impl Into<String>,
        delay: Duration,
        call: Call<R>,
    ) -> Result<(), ScheduleError> {
        self.send_named_encoded(name.into(), delay, call.target()?)
    }

    /// Cancels a [named send](Context::send_named) when the turn is committed. Does nothing if there is none.
    ///
    /// A message to this agent is cancelled until its turn begins, even if it is due already. A message to another agent is
    /// cancelled only until it is due.
    pub fn cancel_send(&mut self, name: impl Into<String>) -> Result<(), ScheduleError> {
        self.cancel_schedule(name)
    }

    fn send_named_encoded(
        &mut self,
        name: String,
        delay: Duration,
        target: Target,
    ) -> Result<(), ScheduleError> {
        let due_ms = self.now_ms.saturating_add(checked_delay_ms(delay)?);
        // Checked first, so that an invalid send does not cancel the earlier one.
        let set = self.checked_schedule(name.clone(), Schedule::once(due_ms), target)?;
        // Replacing a schedule would not cancel a message that it has fired.
        self.change_schedules(TurnSchedule::Cancel { name })?;
        Ok(self.change_schedules(set)?)
    }
}

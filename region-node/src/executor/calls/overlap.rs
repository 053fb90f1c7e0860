//! A turn as a [`WorkflowView`]: its notes, and its waits that overlap with other operations.

use super::{
    Calls,
    steps::{RunningStep, storage},
    waits::{awaiting, name_of_waits},
};
use afdg_agent::host::{CheckedWait, FirstWait, OpenWaits, Reached, TurnFailure};
use afdg_region_machine::table::steps::{self, StepState};
use afdg_types::{
    MessageId, Rows,
    steps::{StepResult, action_step, note_step},
    timeline::{Event, EventEnd, EventKind},
    waits::{reset_note, wait_step},
};
use bytes::Bytes;

/// The implementations of [`afdg_agent::host::WorkflowView`]. `rows` are the region's committed rows.
impl Calls {
    pub fn overlaps(&self) -> bool {
        self.inner.overlaps
    }

    pub fn is_repeating(&self) -> bool {
        let runs = self.inner.runs();
        (self.inner.is_recorded || runs.known > 0) && !runs.has_caught_up
    }

    pub fn clock_ms(&self) -> u64 {
        self.inner.router.now_ms()
    }

    pub fn read_note(&self, rows: &dyn Rows, name: &str) -> Result<Option<Bytes>, TurnFailure> {
        Ok(self.stored_note(rows, name)?.and_then(Result::ok))
    }

    pub async fn record_note(
        &self,
        rows: &(dyn Rows + Sync),
        name: &str,
        value: Bytes,
    ) -> Result<Bytes, TurnFailure> {
        // Read-only and inner turns never run again, and those of transactions begin anew.
        let Some(turn) = self.turn_for_notes() else { return Ok(value) };
        let (step, _in_progress) =
            (RunningStep::new(self, turn, rows, note_step(name)), self.inner.start_waiting());
        self.inner.runs().may_lack_calls = true;
        let state = match step.enter().await? {
            Some(state) => state,
            None => step.record(StepState::Done(Ok(value))).await?,
        };
        let StepState::Done(Ok(stored)) = state else {
            return Err(TurnFailure::Step(format!("the note '{name}' is stored without its value")));
        };
        Ok(stored)
    }

    pub fn reach(&self, operation: Reached<'_>) {
        let (inner, runs) = (&self.inner, &mut *self.inner.runs());
        runs.may_lack_calls = true;
        let name = match operation {
            Reached::Action(name) => action_step(name),
            Reached::Wait(number) => wait_step(number),
            Reached::Call(ordinal) => {
                runs.last_ordinal = runs.last_ordinal.max(Some(ordinal));
                runs.repeated.insert(MessageId::derived(inner.parent, ordinal));
                return;
            }
        };
        runs.repeated.insert(MessageId::of_step(inner.message_id, &name));
        runs.steps.insert(name);
    }

    pub async fn check_wait(
        &self,
        rows: &(dyn Rows + Sync),
        wait: &FirstWait,
        clock_ms: u64,
    ) -> Result<CheckedWait, TurnFailure> {
        let (inner, step) =
            (&self.inner, RunningStep::new(self, self.turn_for_steps()?, rows, wait_step(wait.number)));
        let _in_progress = inner.start_waiting();
        let (state, until_ms, is_resumed) = step.check_once(wait, clock_ms).await?;
        let started_ms = until_ms.map_or(clock_ms, |until_ms| until_ms.saturating_sub(wait.timeout_ms));
        let event = Event { until_ms, ..Event::new(EventKind::Wait, name_of_waits(&[wait]), started_ms) };
        if let Some(end) = step.end_of_wait(wait, &state) {
            inner.note(|notes| match notes.wait_end {
                // The first one ends the event of the suspension.
                None if is_resumed && inner.suspensions > 0 => {
                    // That event is named after the promises of all open waits.
                    let text =
                        if wait.promises.is_empty() { "a timer came first".to_owned() } else { end.text };
                    notes.wait_end = Some(EventEnd { text, ..end });
                }
                _ => notes.events.push(Event { end: Some(end), ..event }),
            });
        }
        Ok(CheckedWait { state, until_ms: until_ms.unwrap_or(0) })
    }

    pub async fn await_waits(&self, open: &OpenWaits<'_>) {
        let (inner, _in_progress) = (&self.inner, self.inner.start_waiting());
        let event = Event {
            until_ms: Some(open.until_ms),
            ..inner.event(EventKind::Wait, name_of_waits(&open.waits))
        };
        let (name, _holding) = (wait_step(open.first), inner.show_holding(event));
        let id = MessageId::of_step(inner.message_id, &name);
        let _shown = inner
            .turn
            .as_ref()
            .map(|turn| turn.start_call(inner.step_ordinal(), id, turn.agent.clone(), &name));
        inner.await_completion(open.until_ms).await;
    }

    pub fn suspend_for(&self, open: &OpenWaits<'_>) {
        let until_ms = open.until_ms.max(self.clock_ms());
        self.inner.note(|notes| {
            notes.awaiting = Some(awaiting(open.first, &open.waits, until_ms));
            notes.wait_name = name_of_waits(&open.waits);
        });
    }

    pub fn report_reset(&self, name: &str, result: StepResult) {
        self.inner.note(|notes| {
            // A waiting handler gets the first result.
            if notes.resets.iter().all(|(other, _)| other != name) {
                notes.resets.push((name.to_owned(), result));
            }
        });
    }

    /// `is_speculative` says that the turn builds on uncommitted turns of its agent, one of which may be the reset.
    pub async fn result_before_reset(
        &self,
        rows: &(dyn Rows + Sync),
        name: &str,
        is_speculative: bool,
    ) -> Result<Option<StepResult>, TurnFailure> {
        if is_speculative && !self.is_in_transaction() {
            let _in_progress = self.inner.start_waiting();
            self.inner.record_turn().await;
        }
        self.stored_note(rows, &reset_note(self.inner.suspensions, name))
    }

    fn stored_note(&self, rows: &dyn Rows, name: &str) -> Result<Option<StepResult>, TurnFailure> {
        let Some(turn) = self.turn_for_notes() else { return Ok(None) };
        self.inner.runs().may_lack_calls = true;
        steps::note(rows, &turn.agent, self.inner.message_id, name).map_err(storage)
    }
}

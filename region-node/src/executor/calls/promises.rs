//! The promises of a turn: they are created, closed, or awaited alone until their own deadline.

use super::{
    Calls, Inner,
    steps::{RunningStep, missing_result, result_of},
};
use afdg_agent::host::{PromiseWait, TurnFailure};
use afdg_region_machine::table::steps::StepState;
use afdg_types::{
    AgentError, Rows,
    steps::{PromiseId, StepResult, promise_step, timed_out},
    timeline::{Event, EventEnd, EventKind},
};
use std::time::Duration;

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::create_promise`]. `rows` are the region's committed rows.
    pub async fn create_promise(
        &self,
        rows: &(dyn Rows + Sync),
        number: u16,
        label: &str,
    ) -> Result<Result<(), AgentError>, TurnFailure> {
        let step = RunningStep::new(self, self.turn_for_steps()?, rows, promise_step(number));
        step.create(label.to_owned(), StepState::Labelled { label: label.to_owned() }).await
    }

    /// Implements [`afdg_agent::host::TurnView::close_promise`].
    pub async fn close_promise(
        &self,
        rows: &(dyn Rows + Sync),
        number: u16,
    ) -> Result<StepResult, TurnFailure> {
        let step = RunningStep::new(self, self.turn_for_steps()?, rows, promise_step(number));
        // Closing can't be undone. So the turn is recorded, and no other turn changes the data on which it has decided.
        step.begin().await?;
        let mut state = step.state()?;
        if state.is_open() {
            state = step.record(StepState::Done(Err(timed_out()))).await?;
        }
        step.end(state).ok_or_else(|| missing_result(&step.key.name))
    }
}

impl RunningStep<'_> {
    /// Creates the promise in the state `open`, unless an earlier run has. `name` is that of its event. The inner error says
    /// that there is no room.
    pub(super) async fn create(
        &self,
        name: String,
        open: StepState,
    ) -> Result<Result<(), AgentError>, TurnFailure> {
        let inner = &self.calls.inner;
        let event = inner.event(EventKind::Promise, name);
        let (state, is_repeated) = match self.begin().await? {
            Some(state) => (state, true),
            None => (self.record(open).await?, false),
        };
        // The handler must not see whether the promise was completed before this run.
        let created = if let StepState::Failed(error) = &state { Err(error.clone()) } else { Ok(()) };
        self.end(state);
        let end = inner.event_end(created.as_ref().map(|_| None), is_repeated);
        inner.note(|notes| notes.events.push(Event { end: Some(end), ..event }));
        Ok(created)
    }

    /// Waits until the promise has its result, and holds the agent meanwhile.
    pub(super) async fn wait(&self, wait: PromiseWait) -> Result<StepResult, TurnFailure> {
        let (inner, agent) = (&self.calls.inner, &self.key.agent);
        let promise = PromiseId { agent: agent.clone(), message_id: inner.message_id, number: wait.promise };
        let _in_progress = inner.start_waiting();
        let _shown =
            self.turn.start_call(inner.step_ordinal(), self.id, agent.clone(), &promise_step(promise));
        let event = inner.event(EventKind::Wait, unlabelled(wait.promise));
        let until_ms = self.state()?.until_ms().unwrap_or(event.started_ms + wait.timeout_ms);
        let started_ms = until_ms.saturating_sub(wait.timeout_ms);
        inner.note(|notes| notes.events.push(Event { started_ms, until_ms: Some(until_ms), ..event }));
        loop {
            let state = self.check().await?;
            let deadline_ms = state.until_ms();
            if let Some(result) = result_of(state) {
                let end = inner.end_by_promise(unlabelled(wait.promise), &result);
                inner.end_event(|event| event.kind == EventKind::Wait, end);
                return Ok(result);
            }
            match deadline_ms {
                Some(deadline_ms) => inner.await_completion(deadline_ms).await,
                None => {
                    self.record(StepState::Open { until_ms: Some(until_ms) }).await?;
                }
            }
        }
    }

    /// Returns the result of the promise `number`, for which the message was suspended, or `None` if it is open.
    pub(super) async fn resume(&self, number: u16) -> Result<Option<StepResult>, TurnFailure> {
        let (inner, result) = (&self.calls.inner, result_of(self.check().await?));
        if let Some(result) = &result {
            let end = inner.end_by_promise(unlabelled(number), result);
            inner.note(|notes| notes.wait_end = Some(end));
        }
        Ok(result)
    }

    /// Returns the state of the promise. Records its timeout if the deadline has passed.
    async fn check(&self) -> Result<StepState, TurnFailure> {
        let state = self.state()?;
        match state.until_ms().is_some_and(|until_ms| until_ms <= self.calls.inner.router.now_ms()) {
            true => self.record(StepState::Done(Err(timed_out()))).await,
            false => Ok(state),
        }
    }
}

impl Inner {
    /// Returns once a promise of the turn may have been completed, or at `until_ms`.
    pub(super) async fn await_completion(&self, until_ms: u64) {
        let left = Duration::from_millis(until_ms.saturating_sub(self.router.now_ms()));
        let _ = tokio::time::timeout(left, self.completions.notified()).await;
    }

    /// Returns the end of a wait at which the promise `name` has this result, in JSON.
    pub(super) fn end_by_promise(&self, name: String, result: &StepResult) -> EventEnd {
        let end = self.event_end(result.as_ref().map(|value| Some(&value[..])), false);
        if result.is_ok() { EventEnd { text: name, ..end } } else { end }
    }
}

/// Returns the name under which operators see a promise without a label.
pub(super) fn unlabelled(number: u16) -> String {
    format!("promise {number}")
}

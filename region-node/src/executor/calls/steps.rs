//! What the actions, promises and waits of a turn have in common.
//!
//! Their results are rows of the region. A step is also listed among the turn's calls, so the turn is finished, retried
//! or stuck by the same rules as one that has called another agent.

use super::{Calls, Inner, promises::unlabelled};
use crate::executor::turn_handle::{TurnHandle, WantedStep};
use afdg_agent::host::{Step, TurnFailure};
use afdg_region_machine::{
    CallEnd, MadeCall,
    op::RecordStep,
    table::{
        replies::{self, TurnReply},
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    MessageId, RequestDigest, Rows, RowsError,
    steps::{StepResult, is_note, promise_step},
    transactions::NO_STEPS,
};
use bytes::Bytes;

/// One step of a running turn.
pub(super) struct RunningStep<'a> {
    pub calls: &'a Calls,
    pub turn: &'a TurnHandle,
    pub rows: &'a (dyn Rows + Sync),
    pub key: StepKey,
    pub id: MessageId,
}

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::step`]. `rows` are the region's committed rows.
    pub async fn step(
        &self,
        rows: &(dyn Rows + Sync),
        step: Step,
    ) -> Result<Option<StepResult>, TurnFailure> {
        let turn = self.turn_for_steps()?;
        let named = |name: String| RunningStep::new(self, turn, rows, name);
        match step {
            Step::Create(number) => {
                let open = StepState::Open { until_ms: None };
                Ok(named(promise_step(number)).create(unlabelled(number), open).await?.err().map(Err))
            }
            Step::Wait(wait) => named(promise_step(wait.promise)).wait(wait).await.map(Some),
            Step::Check(number) => named(promise_step(number)).resume(number).await,
        }
    }

    /// Returns the turn, if it may have steps.
    pub(super) fn turn_for_notes(&self) -> Option<&TurnHandle> {
        self.inner.turn.as_ref().filter(|_| !self.inner.is_inner && !self.is_in_transaction())
    }

    /// Like [`Calls::turn_for_notes`], for a step that the handler has asked for.
    pub(super) fn turn_for_steps(&self) -> Result<&TurnHandle, TurnFailure> {
        if self.is_in_transaction() {
            self.report_hopeless();
            return Err(TurnFailure::Step(NO_STEPS.to_owned()));
        }
        self.turn_for_notes().ok_or_else(|| {
            let text =
                "a message that has entered while a turn of its agent waits can't use actions or promises";
            TurnFailure::Step(text.to_owned())
        })
    }

    /// Wakes the turn if it waits for a promise.
    pub fn promise_completed(&self) {
        self.inner.completions.notify_one();
    }

    /// Fails if an earlier run of the turn has recorded a step that this run has not reached. If the action was renamed, it
    /// would take effect twice.
    pub fn check_steps(&self, rows: &dyn Rows) -> Result<(), TurnFailure> {
        let inner = &self.inner;
        let Some(turn) = inner.turn.as_ref().filter(|_| self.is_repeating()) else { return Ok(()) };
        let recorded = steps::of_message(rows, &turn.agent, inner.message_id).map_err(storage)?;
        let is_omitted = |(key, step): &&(StepKey, StoredStep)| {
            step.course == inner.course() && !is_note(&key.name) && !inner.runs().steps.contains(&key.name)
        };
        let Some((key, _)) = recorded.iter().find(is_omitted) else {
            // Reading all steps before each further one would cost time that grows with their square.
            inner.runs().has_caught_up = true;
            return Ok(());
        };
        Err(TurnFailure::Step(self.omission(&format!("reach '{}'", key.name)).message))
    }
}

impl Inner {
    /// Returns a new ordinal under which the leader shows a step in progress. They count down, so no call has one of them.
    pub(super) fn step_ordinal(&self) -> u32 {
        let mut runs = self.runs();
        runs.shown_steps += 1;
        u32::MAX - (runs.shown_steps - 1)
    }

    /// See [`StoredStep::course`]. A refusal changes the parent, and a suspension changes the seed.
    pub(super) fn course(&self) -> u64 {
        RequestDigest::of(self.parent.as_bytes()).0 ^ self.seed
    }
}

impl<'a> RunningStep<'a> {
    pub fn new(calls: &'a Calls, turn: &'a TurnHandle, rows: &'a (dyn Rows + Sync), name: String) -> Self {
        let message_id = calls.inner.message_id;
        let id = MessageId::of_step(message_id, &name);
        Self { calls, turn, rows, id, key: StepKey { agent: turn.agent.clone(), message_id, name } }
    }

    /// Records the turn, and lists the step among its calls. Returns the state that an earlier run has recorded.
    pub async fn begin(&self) -> Result<Option<StepState>, TurnFailure> {
        let _in_progress = self.calls.inner.start_waiting();
        let recorded = self.enter().await?;
        if recorded.is_none() {
            self.calls.check_steps(self.rows)?;
        }
        self.list();
        Ok(recorded)
    }

    /// Records the turn, and notes that this run has reached the step. Returns the state that an earlier run has recorded.
    pub async fn enter(&self) -> Result<Option<StepState>, TurnFailure> {
        let inner = &self.calls.inner;
        let stored = steps::get(self.rows, &self.key).map_err(storage)?;
        if stored.as_ref().is_some_and(|step| step.digest != inner.digest) {
            self.calls.report_hopeless();
            let text = "a dead letter with another request has the same idempotency key; use a new key";
            return Err(TurnFailure::Step(text.to_owned()));
        }
        inner.record_turn().await;
        inner.runs().steps.insert(self.key.name.clone());
        let stored = stored
            .filter(|step| step.course == inner.course() || !matches!(step.state, StepState::Failed(_)));
        Ok(stored.map(|step| step.state))
    }

    /// Lists the step among the turn's calls.
    pub fn list(&self) {
        let (StepKey { agent, name, .. }, mut runs) = (&self.key, self.calls.inner.runs());
        runs.repeated.insert(self.id);
        runs.made.add(MadeCall {
            id: self.id,
            callee: agent.clone(),
            method: name.clone(),
            digest: replies::digest(agent, name, &[]),
            end: CallEnd::Open,
            is_inherited: false,
        });
    }

    /// Lists the step as answered, and returns its result. Even a failed action may have had an effect.
    pub fn end(&self, state: StepState) -> Option<StepResult> {
        self.calls.inner.runs().made.end(self.id, TurnReply::Response(Bytes::new()));
        result_of(state)
    }

    /// Proposes a state, and returns the one that is committed.
    pub async fn record(&self, state: StepState) -> Result<StepState, TurnFailure> {
        self.propose(state, false).await
    }

    /// [`RunningStep::record`] with [`WantedStep::suspends`].
    pub async fn propose(&self, state: StepState, suspends: bool) -> Result<StepState, TurnFailure> {
        let _in_progress = self.calls.inner.start_waiting();
        let step = StoredStep { course: self.calls.inner.course(), digest: self.calls.inner.digest, state };
        let op = RecordStep { key: self.key.clone(), step };
        self.turn.record(Some(Box::new(WantedStep { op, suspends }))).await;
        self.state()
    }

    /// Reads the state of a recorded step. The row is gone if another leader has finished the message.
    pub fn state(&self) -> Result<StepState, TurnFailure> {
        let gone = || {
            TurnFailure::Step(format!(
                "'{}' is no longer stored, because its message has ended",
                self.key.name
            ))
        };
        Ok(steps::get(self.rows, &self.key).map_err(storage)?.ok_or_else(gone)?.state)
    }
}

pub(super) fn result_of(state: StepState) -> Option<StepResult> {
    match state {
        StepState::Open { .. } | StepState::Labelled { .. } => None,
        StepState::Done(result) => Some(result),
        StepState::Failed(error) => Some(Err(error)),
    }
}

/// Returns the failure for a step whose row is open although its result was recorded.
pub(super) fn missing_result(step: &str) -> TurnFailure {
    TurnFailure::Step(format!("'{step}' is stored without its result"))
}

pub(super) fn storage(error: RowsError) -> TurnFailure {
    TurnFailure::Storage(error.to_string())
}

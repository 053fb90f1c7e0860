//! The actions and promises of a turn.
//!
//! Their results are rows of the region. A step is also listed among the turn's calls, so the turn is finished, retried
//! or stuck by the same rules as one that has called another agent.

use super::{Calls, Inner};
use crate::{
    executor::turn_handle::TurnHandle,
    fail_points::{self, Moment},
};
use afdg_agent::host::{Step, TurnFailure};
use afdg_region_machine::{
    CallEnd, MadeCall,
    op::RecordStep,
    table::{
        replies::{self, TurnReply},
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_runtime::Hop;
use afdg_types::{
    CallError, MessageId, RequestDigest, Rows, RowsError,
    limits::STEPS_FORMAT_VERSION,
    planted::{Bug, planted},
    steps::{PromiseId, StepResult, action_step, promise_step, timed_out},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::Duration;

/// The ordinal under which the leader shows the step in progress. No call has it, and steps never overlap.
const STEP_ORDINAL: u32 = u32::MAX;
/// Time for the routes to catch up with a cluster that has just been created or upgraded.
const FORMAT_TIMEOUT: Duration = Duration::from_secs(5);

/// One step of a running turn.
struct RunningStep<'a> {
    calls: &'a Calls,
    turn: &'a TurnHandle,
    rows: &'a (dyn Rows + Sync),
    key: StepKey,
    id: MessageId,
}

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::step`]. `rows` are the region's committed rows.
    pub async fn step(
        &self,
        rows: &(dyn Rows + Sync),
        step: Step<'_>,
    ) -> Result<Option<StepResult>, TurnFailure> {
        let inner = &self.inner;
        let Some(turn) = inner.turn.as_ref().filter(|_| !inner.is_inner) else {
            let text =
                "a message that has entered while a turn of its agent waits can't use actions or promises";
            return Err(TurnFailure::Step(text.to_owned()));
        };
        inner.await_format().await?;
        let named = |name: String| RunningStep {
            calls: self,
            turn,
            rows,
            id: MessageId::of_step(inner.message_id, &name),
            key: StepKey { agent: turn.agent.clone(), message_id: inner.message_id, name },
        };
        match step {
            Step::Run(name, action) => named(action_step(name)).run(action).await,
            Step::Create(number) => named(promise_step(number)).create().await,
            Step::Wait(wait) => named(promise_step(wait.promise)).wait(wait.promise, wait.timeout_ms).await,
            Step::Check(number) => named(promise_step(number)).check().await.map(result_of),
        }
    }

    /// Wakes the turn if it waits for a promise.
    pub fn promise_completed(&self) {
        self.inner.completions.notify_one();
    }

    /// Fails if an earlier run of the turn has recorded a step that this run has not reached. If the action was renamed, it
    /// would take effect twice.
    pub fn check_steps(&self, rows: &dyn Rows) -> Result<(), TurnFailure> {
        let inner = &self.inner;
        let has_run_before = inner.is_recorded || inner.runs().known > 0;
        let Some(turn) = inner.turn.as_ref().filter(|_| has_run_before) else { return Ok(()) };
        let recorded = steps::of_message(rows, &turn.agent, inner.message_id).map_err(storage)?;
        let omitted = recorded
            .iter()
            .find(|(key, step)| step.course == inner.course() && !inner.runs().steps.contains(&key.name));
        let Some((key, _)) = omitted else { return Ok(()) };
        Err(TurnFailure::Step(self.omission(&format!("reach '{}'", key.name)).message))
    }
}

impl Inner {
    /// Fails unless all replicas can read steps.
    async fn await_format(&self) -> Result<(), TurnFailure> {
        let mut routes = self.router.watch_routes();
        let upgraded = routes.wait_for(|routes| routes.format_version >= STEPS_FORMAT_VERSION);
        let _in_progress = self.start_waiting();
        // A turn that runs again would get stuck, perhaps only because this node has old routes.
        let timeout = if self.is_recorded { Duration::MAX } else { FORMAT_TIMEOUT };
        if matches!(tokio::time::timeout(timeout, upgraded).await, Ok(Ok(_))) {
            return Ok(());
        }
        let text = "actions and promises need a newer format version; run 'afdg cluster upgrade'";
        Err(TurnFailure::Step(text.to_owned()))
    }

    /// See [`StoredStep::course`]. A refusal changes the parent, and a suspension changes the seed.
    fn course(&self) -> u64 {
        RequestDigest::of(self.parent.as_bytes()).0 ^ self.seed
    }
}

impl RunningStep<'_> {
    async fn run(
        &self,
        action: BoxFuture<'_, Result<StepResult, TurnFailure>>,
    ) -> Result<Option<StepResult>, TurnFailure> {
        let (inner, StepKey { agent, name, .. }) = (&self.calls.inner, &self.key);
        if let Some(state) = self.begin().await? {
            return Ok(self.end(state));
        }
        let _shown = self.turn.start_call(STEP_ORDINAL, self.id, agent.clone(), name);
        let span = inner.tracer.start(Hop::Call, &inner.origin, agent, name).with_message_id(self.id);
        inner.fail_points.reach(Moment::Before, fail_points::Step::Action, agent);
        let result = action.await?;
        inner.fail_points.reach(Moment::After, fail_points::Step::Action, agent);
        span.end(&result.clone().map_err(CallError::Agent));
        let state = result.map_or_else(StepState::Failed, |value| StepState::Done(Ok(value)));
        Ok(self.end(if planted(Bug::ActionNotRecorded) { state } else { self.record(state).await? }))
    }

    async fn create(&self) -> Result<Option<StepResult>, TurnFailure> {
        let state = match self.begin().await? {
            Some(state) => state,
            None => self.record(StepState::Open { until_ms: None }).await?,
        };
        // The handler must not see whether the promise was completed before this run.
        let has_failed = matches!(state, StepState::Failed(_));
        Ok(self.end(state).filter(|_| has_failed))
    }

    async fn wait(&self, number: u16, timeout_ms: u64) -> Result<Option<StepResult>, TurnFailure> {
        let (inner, agent) = (&self.calls.inner, &self.key.agent);
        let promise = PromiseId { agent: agent.clone(), message_id: inner.message_id, number };
        let _in_progress = inner.start_waiting();
        let _shown = self.turn.start_call(STEP_ORDINAL, self.id, agent.clone(), &promise_step(promise));
        loop {
            let now_ms = inner.router.now_ms();
            match self.check().await? {
                StepState::Open { until_ms: None } => {
                    self.record(StepState::Open { until_ms: Some(now_ms + timeout_ms) }).await?;
                }
                StepState::Open { until_ms: Some(until_ms) } => {
                    let left = Duration::from_millis(until_ms.saturating_sub(now_ms));
                    let _ = tokio::time::timeout(left, inner.completions.notified()).await;
                }
                state => return Ok(result_of(state)),
            }
        }
    }

    /// Returns the state of a promise. Records its timeout if the deadline has passed.
    async fn check(&self) -> Result<StepState, TurnFailure> {
        match self.state()? {
            StepState::Open { until_ms: Some(until_ms) } if until_ms <= self.calls.inner.router.now_ms() => {
                self.record(StepState::Done(Err(timed_out()))).await
            }
            state => Ok(state),
        }
    }

    /// Records the turn, and lists the step among its calls. Returns the state that an earlier run has recorded.
    async fn begin(&self) -> Result<Option<StepState>, TurnFailure> {
        let (inner, StepKey { agent, name, .. }) = (&self.calls.inner, &self.key);
        let _in_progress = inner.start_waiting();
        let stored = steps::get(self.rows, &self.key).map_err(storage)?;
        if stored.as_ref().is_some_and(|step| step.digest != inner.digest) {
            let text = "a dead letter with another request has the same idempotency key; use a new key";
            return Err(TurnFailure::Step(text.to_owned()));
        }
        inner.record_turn().await;
        let stored = stored
            .filter(|step| step.course == inner.course() || !matches!(step.state, StepState::Failed(_)));
        if stored.is_none() {
            self.calls.check_steps(self.rows)?;
        }
        let mut runs = inner.runs();
        runs.steps.insert(name.clone());
        runs.repeated.insert(self.id);
        runs.made.add(MadeCall {
            id: self.id,
            callee: agent.clone(),
            method: name.clone(),
            digest: replies::digest(agent, name, &[]),
            end: CallEnd::Open,
            is_inherited: false,
        });
        Ok(stored.map(|step| step.state))
    }

    /// Lists the step as answered, and returns its result. Even a failed action may have had an effect.
    fn end(&self, state: StepState) -> Option<StepResult> {
        self.calls.inner.runs().made.end(self.id, TurnReply::Response(Bytes::new()));
        result_of(state)
    }

    /// Proposes a state, and returns the one that is committed.
    async fn record(&self, state: StepState) -> Result<StepState, TurnFailure> {
        let _in_progress = self.calls.inner.start_waiting();
        let step = StoredStep { course: self.calls.inner.course(), digest: self.calls.inner.digest, state };
        self.turn.record(Some(RecordStep { key: self.key.clone(), step })).await;
        self.state()
    }

    /// Reads the state of a recorded step. The row is gone if another leader has finished the message.
    fn state(&self) -> Result<StepState, TurnFailure> {
        let gone = || {
            TurnFailure::Step(format!(
                "'{}' is no longer stored, because its message has ended",
                self.key.name
            ))
        };
        Ok(steps::get(self.rows, &self.key).map_err(storage)?.ok_or_else(gone)?.state)
    }
}

fn result_of(state: StepState) -> Option<StepResult> {
    match state {
        StepState::Open { .. } => None,
        StepState::Done(result) => Some(result),
        StepState::Failed(error) => Some(Err(error)),
    }
}

fn storage(error: RowsError) -> TurnFailure {
    TurnFailure::Storage(error.to_string())
}

//! The actions of a turn: one that counts towards the handler's time limit, or several in parallel that limit their own time.

use super::{
    Calls, InProgress, Inner,
    steps::{RunningStep, missing_result},
};
use crate::{
    executor::running_actions::{RunningAction, RunningActions},
    fail_points::{Moment, Step},
};
use afdg_agent::{
    host::{TimedAction, TurnFailure},
    output::AgentOutputs,
};
use afdg_region_machine::table::steps::{StepKey, StepState};
use afdg_runtime::Hop;
use afdg_types::{
    AgentError, CallError, RegionId, Rows,
    limits::{ACTION_MS_MAX, ACTIONS_PARALLEL_MAX},
    planted::{Bug, planted},
    steps::{StepResult, action_step},
    timeline::{Event, EventEnd, EventKind},
};
use futures::future::{BoxFuture, join_all};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};
use tokio::sync::Semaphore;
use tokio::time::Instant;

type Work<'a> = BoxFuture<'a, Result<StepResult, TurnFailure>>;

/// The actions in progress that limit their own time.
#[derive(Default)]
pub(super) struct TimedActions {
    count: u32,
    /// The time by which all of them should have ended.
    until: Option<Instant>,
    /// The longest time limit among them.
    time_max: Duration,
    /// Number of actions that wait for a permit, which has no time limit.
    queued: u32,
    /// All actions in progress, by name. One that pauses between its attempts does not count as running.
    running: BTreeMap<String, Option<RunningAction>>,
}

/// An action from its beginning until it is recorded, or is dropped.
struct Begun<'a>(&'a Inner, &'a str);

impl Drop for Begun<'_> {
    fn drop(&mut self) {
        self.0.runs().actions.running.remove(self.1);
    }
}

impl TimedActions {
    /// Returns the time from which the handler's time limit counts again, although the actions have not ended.
    pub fn until(&self) -> Option<Instant> {
        self.until.filter(|_| self.queued == 0)
    }
}

/// A timed action until it has its result, or is dropped. The wait for its record is not included.
struct Timing<'a>(&'a Inner);

impl<'a> Timing<'a> {
    fn start(inner: &'a Inner, time_max: Duration) -> Self {
        let (time_max, mut runs) = (time_max.min(Duration::from_millis(ACTION_MS_MAX)), inner.runs());
        runs.actions.count += 1;
        runs.actions.until = runs.actions.until.max(Some(Instant::now() + time_max));
        runs.actions.time_max = runs.actions.time_max.max(time_max);
        Self(inner)
    }
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        let mut runs = self.0.runs();
        runs.actions.count = runs.actions.count.saturating_sub(1);
        if runs.actions.count == 0 {
            (runs.actions.until, runs.actions.time_max) = (None, Duration::ZERO);
        }
    }
}

/// An action while it waits for a permit. It neither counts as running, nor towards any time limit.
pub(super) struct Queued<'a> {
    in_progress: InProgress<'a>,
    name: &'a str,
    is_recorded: bool,
}

impl Queued<'_> {
    pub fn is_recorded(&self) -> bool {
        self.is_recorded
    }

    /// Counts the action as running again. Returns `false` instead if the leadership is about to move.
    pub fn try_begin(&self) -> bool {
        let inner = self.in_progress.0;
        let Some((all, region)) = inner.running_actions().filter(|_| self.is_recorded) else { return true };
        let Some(running) = all.try_begin(region) else { return false };
        inner.runs().actions.running.insert(self.name.to_owned(), Some(running));
        true
    }

    /// Waits until the region's actions may begin again.
    pub async fn await_reopening(&self) {
        if let Some((all, region)) = self.in_progress.0.running_actions() {
            all.begin(region).await;
        }
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let actions = &mut self.in_progress.0.runs().actions;
        actions.queued = actions.queued.saturating_sub(1);
        actions.until = actions.until.map(|until| until.max(Instant::now() + actions.time_max));
    }
}

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::run_actions`]. `rows` are the region's committed rows.
    pub async fn run_actions(
        &self,
        rows: &(dyn Rows + Sync),
        actions: Vec<TimedAction<'_>>,
    ) -> Result<Vec<StepResult>, TurnFailure> {
        let (inner, turn) = (&*self.inner, self.turn_for_steps()?);
        let _in_progress = inner.start_waiting();
        let mut entered = Vec::with_capacity(actions.len());
        for action in actions {
            let step = RunningStep::new(self, turn, rows, action_step(action.name));
            let recorded = step.enter().await?;
            entered.push((step, recorded, action));
        }
        // An earlier run may have recorded any of the actions, so all of them are reached before the check.
        if entered.iter().any(|(_, recorded, _)| recorded.is_none()) {
            self.check_steps(rows)?;
        }
        let (mut running, slots) = (Vec::with_capacity(entered.len()), &Semaphore::new(ACTIONS_PARALLEL_MAX));
        for (step, recorded, action) in entered {
            step.list();
            running.push(async move {
                let _slot = slots.acquire().await;
                step.run_timed(recorded, action).await
            });
        }
        // If one action fails the turn, the others are still recorded, and need not run again.
        join_all(running).await.into_iter().collect()
    }

    /// Implements [`afdg_agent::host::TurnView::outputs`].
    pub fn outputs(&self) -> Option<AgentOutputs> {
        let ((services, region), agent) = self.inner.services.as_ref().zip(self.inner.chain.last())?;
        Some(services.outputs.of(*region, agent.clone()))
    }

    /// Implements [`afdg_agent::host::WorkflowView::report_retry`].
    pub fn report_retry(&self, action: &str, attempt: u32, error: &AgentError, pause: Duration) {
        let inner = &self.inner;
        let Some(_paused) = inner.runs().actions.running.get_mut(action).map(Option::take) else { return };
        let event = inner.event(EventKind::Retry, action);
        let (until_ms, end) =
            (event.started_ms + pause.as_millis() as u64, inner.event_end(Err(error), false));
        inner.note(|notes| {
            notes.events.push_retry(Event {
                attempts: attempt,
                until_ms: Some(until_ms),
                end: Some(end),
                ..event
            })
        });
    }

    /// Implements [`afdg_agent::host::WorkflowView::report_attempt`].
    pub fn report_attempt(&self, action: &str) {
        if let Some(running) = self.inner.runs().actions.running.get_mut(action) {
            *running = self.inner.running_actions().map(|(all, region)| all.resume(region));
        }
    }
}

impl Inner {
    /// Waits until an action may begin, which it may not while the leadership is about to move.
    async fn begin_action<'a>(&'a self, name: &'a str) -> Begun<'a> {
        if let Some((all, region)) = self.running_actions() {
            let _in_progress = self.start_waiting();
            let running = all.begin(region).await;
            self.runs().actions.running.insert(name.to_owned(), Some(running));
        }
        Begun(self, name)
    }

    pub(super) fn queue_action<'a>(&'a self, name: &'a str) -> Queued<'a> {
        let (in_progress, actions) = (self.start_waiting(), &mut self.runs().actions);
        actions.queued += 1;
        Queued { in_progress, name, is_recorded: actions.running.get_mut(name).map(Option::take).is_some() }
    }

    fn running_actions(&self) -> Option<(&RunningActions, RegionId)> {
        self.services.as_ref().map(|(services, region)| (&services.running, *region))
    }
}

impl RunningStep<'_> {
    async fn run_timed(
        self,
        recorded: Option<StepState>,
        action: TimedAction<'_>,
    ) -> Result<StepResult, TurnFailure> {
        let TimedAction { name, run, time_max, attempts } = action;
        if let Some(state) = recorded {
            return self.repeat(name, state);
        }
        let _begun = self.calls.inner.begin_action(name).await;
        let timing = Timing::start(&self.calls.inner, time_max);
        let work: Work<'_> = Box::pin(async move {
            let _timing = timing;
            run.await
        });
        self.perform(name, attempts, work).await
    }

    /// Runs the action and records its result. The leader shows it meanwhile.
    async fn perform(
        &self,
        name: &str,
        attempts: Arc<AtomicU32>,
        work: Work<'_>,
    ) -> Result<StepResult, TurnFailure> {
        let (inner, StepKey { agent, name: step, .. }) = (&self.calls.inner, &self.key);
        let _shown = self.turn.start_call(inner.step_ordinal(), self.id, agent.clone(), step);
        let span = inner.tracer.start(Hop::Call, &inner.origin, agent, step).with_message_id(self.id);
        inner.begin_action_event(name, attempts);
        inner.fail_points.reach(Moment::Before, Step::Action, agent);
        let result = work.await.inspect_err(|failure| {
            use TurnFailure::{ItemUnwritable, Panicked, TooLarge};
            // Another attempt would repeat the action, and fail in the same way.
            if matches!(failure, ItemUnwritable(_) | TooLarge(_) | Panicked(_)) {
                self.calls.report_hopeless();
            }
        })?;
        inner.fail_points.reach(Moment::After, Step::Action, agent);
        span.end(&result.clone().map_err(CallError::Agent));
        let state = result.map_or_else(StepState::Failed, |value| StepState::Done(Ok(value)));
        let state = if planted(Bug::ActionNotRecorded) { state } else { self.record(state).await? };
        let result = self.end(state).ok_or_else(|| missing_result(step))?;
        inner.end_action_event(name, self.end_of(&result, false));
        Ok(result)
    }

    /// Returns the result that an earlier run has recorded.
    fn repeat(&self, name: &str, state: StepState) -> Result<StepResult, TurnFailure> {
        let inner = &self.calls.inner;
        let result = self.end(state).ok_or_else(|| missing_result(&self.key.name))?;
        let event = Event { end: Some(self.end_of(&result, true)), ..inner.event(EventKind::Action, name) };
        inner.note(|notes| notes.events.push(event));
        Ok(result)
    }

    fn end_of(&self, result: &StepResult, is_repeated: bool) -> EventEnd {
        self.calls.inner.event_end(result.as_ref().map(|value| Some(&value[..])), is_repeated)
    }
}

//! Begins overlapping operations, and passes their results to the handler. `batches.rs` decides which ones come next.

use super::{Context, steps::dropped, waits::Waited};
use crate::{
    Attempt,
    action::{Action, EncodedAction},
    call::{Call, Target},
    encoded::Encoded,
    error::CallError,
    host::{FirstWait, Reached, TurnFailure, WaitState, workflows_of},
    overlap::{Job, Outcome, Overlap, Wait},
    promise::Source,
};
use afdg_types::{AgentError, limits::OPEN_WAITS_PROMISES_MAX, marks, steps::StepResult};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};

/// The result of an overlapping operation.
#[derive(Debug)]
pub enum Ended {
    /// The action's encoded value.
    Action(StepResult),
    /// The encoded response.
    Call(Result<Bytes, CallError>),
    /// As from [`Context::wait_encoded`].
    Wait(Result<Option<(usize, Bytes)>, AgentError>),
}

#[doc(hidden)] // For workers.
impl Context {
    /// Returns `false` if the handler has begun before operations could overlap, and so must get its results in rounds.
    pub fn overlaps(&self) -> bool {
        match self.steps.journal() {
            Some(journal) => journal.overlaps(),
            None => self.store.view().workflows().is_some_and(|workflows| workflows.overlaps()),
        }
    }

    /// Adds an action, and returns its handle. Like all operations, it starts once the handler awaits any result.
    pub fn begin_action(
        &mut self,
        action: Action<'static, Bytes>,
        is_recorded: bool,
    ) -> Result<u32, AgentError> {
        self.begin_encoded(action.into_encoded(), is_recorded)
    }

    /// Adds a call, and returns its handle. See [`Context::call_all_within`] for `timeout_ms`.
    pub fn begin_call(&mut self, call: &Call<Encoded>, timeout_ms: Option<u64>) -> Result<u32, AgentError> {
        self.begin_target(call.target(), timeout_ms)
    }

    /// Adds a wait, and returns its handle.
    pub fn begin_wait(&mut self, sources: Vec<Source>, timeout: Duration) -> Result<u32, AgentError> {
        self.check_writable()?;
        self.check_sources(&sources)?;
        let timeout_ms = self.check_timeout(timeout)?;
        self.add_wait(sources, timeout_ms, None)
    }

    /// Forgets an operation. An action that runs is cancelled. It may still take effect, and so may a call.
    pub fn abandon(&mut self, handle: u32) {
        self.overlap().abandon(handle);
    }

    /// Waits until operations have ended, and returns their handles and results. An error means that the turn has failed.
    pub async fn next_ended(&mut self) -> Result<Vec<(u32, Ended)>, AgentError> {
        let mut batch = vec![self.await_ended(|_| true).await?];
        while let Some(ended) = self.take_ended(|_| true).await? {
            batch.push(ended);
        }
        Ok(batch)
    }
}

impl Context {
    pub(crate) fn overlap(&mut self) -> &mut Overlap {
        let course = self.course();
        self.steps.overlap.get_or_insert_with(|| Box::new(Mutex::new(Overlap::new(course)))).get_mut()
    }

    /// Cancels the operations of dropped [`Tasks`](crate::Tasks), and returns how many operations are still open.
    pub(super) fn abandon_dropped_tasks(&mut self) -> usize {
        self.steps.overlap.as_mut().map(|overlap| overlap.get_mut()).map_or(0, |overlap| {
            overlap.abandon_dropped();
            overlap.open_count()
        })
    }

    pub(crate) fn begin_encoded(
        &mut self,
        action: EncodedAction<'static>,
        is_recorded: bool,
    ) -> Result<u32, AgentError> {
        let name = action.name().to_owned();
        if is_recorded {
            self.add_action(&name)?;
            self.check_step()?;
            self.reach(Reached::Action(&name))?;
        }
        let job = Job::Action { action, first: Attempt::first(self, &name), is_recorded };
        Ok(self.overlap().add_job(format!("action {is_recorded} {name}").as_bytes(), job))
    }

    pub(crate) fn begin_target(
        &mut self,
        target: Result<Target, CallError>,
        timeout_ms: Option<u64>,
    ) -> Result<u32, AgentError> {
        self.mark_personal();
        if self.read_only {
            self.check_reads(target.iter().cloned());
        }
        let Some(ordinal) = self.number_messages(1) else { return Err(self.failure_error().into()) };
        self.reach(Reached::Call(ordinal))?;
        let identity = target.as_ref().map_or(Vec::new(), |Target { agent, method, request }| {
            [format!("call {agent}\n{method}\n").as_bytes(), &marks::without(request)].concat()
        });
        let until_ms = timeout_ms.map(|timeout_ms| self.now_ms.saturating_add(timeout_ms));
        Ok(self.overlap().add_job(&identity, Job::Call { ordinal, target, until_ms }))
    }

    /// Waits for the result of an operation that `is_wanted` accepts. The results of others are kept.
    pub(crate) async fn await_ended(
        &mut self,
        is_wanted: impl Fn(u32) -> bool + Sync,
    ) -> Result<(u32, Ended), AgentError> {
        loop {
            if let Some(ended) = self.take_ended(&is_wanted).await? {
                return Ok(ended);
            }
            self.deliver_batch().await?;
        }
    }

    /// Awaits an effect outside of the agent that the handler awaits alone. Its overlapping operations go on meanwhile.
    /// `is_waiting` says that the effect may depend on other messages.
    pub(super) async fn outside<T>(
        &mut self,
        is_waiting: bool,
        effect: impl Future<Output = Result<T, TurnFailure>>,
    ) -> Result<T, TurnFailure> {
        if self.steps.overlap.is_none() {
            return effect.await;
        }
        // Boxed, so that other turns don't pay for the larger future.
        Box::pin(async {
            let (view, overlap) = (self.live_view(), self.overlap());
            overlap.abandon_dropped();
            overlap.record_order(&*view, workflows_of(&*view)?).await?;
            overlap.alongside(&*view, is_waiting, effect).await
        })
        .await
    }

    fn add_wait(
        &mut self,
        sources: Vec<Source>,
        timeout_ms: u64,
        again: Option<u32>,
    ) -> Result<u32, AgentError> {
        let number = self.steps.add_wait();
        self.check_step()?;
        self.reach(Reached::Wait(number))?;
        self.overlap().abandon_dropped();
        let awaited = |wait: &mut Wait| wait.sources.len();
        if !sources.is_empty()
            && sources.len() + self.overlap().waits().map(awaited).sum::<usize>() > OPEN_WAITS_PROMISES_MAX
        {
            let text =
                format!("its open waits have more than {OPEN_WAITS_PROMISES_MAX} promises and signals");
            return Err(self.exhaust(&text));
        }
        let identity: String = sources.iter().map(Source::identity).collect();
        let wait = Wait {
            first: FirstWait {
                number,
                promises: Vec::new(),
                timeout_ms,
                holds_agent: self.steps.journal().is_none(),
            },
            sources,
            handlers_until_ms: self.now_ms.saturating_add(timeout_ms),
            until_ms: None,
            is_resumed: false,
            resets: BTreeMap::new(),
        };
        Ok(self.overlap().add_wait(format!("wait {identity}").as_bytes(), wait, again))
    }

    /// Fails the turn if the cluster can't overlap operations.
    fn reach(&mut self, operation: Reached<'_>) -> Result<(), AgentError> {
        let view = self.live_view();
        let workflows = workflows_of(&*view).map_err(|failure| self.fail(failure))?;
        if !self.is_replaying() {
            workflows.reach(operation);
        }
        Ok(())
    }

    /// Returns the first delivered result that `is_wanted` accepts, if there is one.
    async fn take_ended(
        &mut self,
        is_wanted: impl Fn(u32) -> bool,
    ) -> Result<Option<(u32, Ended)>, AgentError> {
        self.overlap().abandon_dropped();
        while let Some((handle, outcome, wait)) = self.overlap().take(&is_wanted) {
            let ended = match (outcome, wait) {
                (Outcome::Action(result), _) => Ended::Action(self.count_result(result)),
                (Outcome::Computed(Some(result)), _) => Ended::Action(result),
                (Outcome::Call(Ok(response)), _) => {
                    Ended::Call(self.count_result(Ok(response)).map_err(CallError::Agent))
                }
                (Outcome::Call(Err(error)), _) => Ended::Call(Err(error.into())),
                (Outcome::Wait(state), Some(wait)) => match self.end_overlapping(handle, wait, state).await {
                    Some(result) => Ended::Wait(result),
                    None => continue,
                },
                (Outcome::Computed(None) | Outcome::Wait(_), _) => {
                    let text = "a recorded result does not fit its operation".to_owned();
                    return Err(self.fail(TurnFailure::Step(text)));
                }
            };
            return Ok(Some((handle, ended)));
        }
        Ok(None)
    }

    /// Returns the result of a wait that has ended. Returns `None` if it goes on under the same handle.
    async fn end_overlapping(
        &mut self,
        handle: u32,
        wait: Wait,
        state: WaitState,
    ) -> Option<Result<Option<(usize, Bytes)>, AgentError>> {
        match self.end_wait(&wait.sources, wait.first.number, state).await {
            Ok(Waited::Ended(first)) => Some(Ok(first)),
            Ok(Waited::SignalTaken) => {
                let left_ms = wait.handlers_until_ms.saturating_sub(self.now_ms);
                self.add_wait(wait.sources, left_ms, Some(handle)).err().map(Err)
            }
            Err(error) => Some(Err(error)),
        }
    }
}

pub(super) fn dropped_next() -> TurnFailure {
    dropped("its tasks", "add a timer with Tasks::sleep")
}

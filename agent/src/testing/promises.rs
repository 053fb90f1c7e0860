//! The promises of a [`TestGrid`], and the messages that wait for them.
//!
//! Only one message runs at a time. A message that has to wait is set aside, and continues once its condition holds.

use super::{State, TestGrid};
use crate::{
    call::{Call, Target},
    error::CallError,
    host::{PromiseWait, Step, TurnFailure},
};
use afdg_types::{
    AgentRef, GridError, MessageId, Origin, Reason,
    steps::{self, PromiseId, Resumed, StepResult},
    waits::WAIT_BIT,
};
use bytes::Bytes;
use futures::{channel::oneshot, future::BoxFuture};
use prost::Message;
use serde::{Serialize, de::IgnoredAny};
use std::{
    collections::BTreeMap,
    future::poll_fn,
    marker::PhantomData,
    sync::{Arc, OnceLock},
    task::Poll,
};

/// A call that may still wait for a promise. Returned by [`TestGrid::start`].
#[derive(Debug)]
pub struct Started<R> {
    result: Arc<OnceLock<Result<Bytes, CallError>>>,
    response: PhantomData<fn() -> R>,
}

impl<R: Message + Default> Started<R> {
    /// Returns `true` if the call has no result yet.
    pub fn is_waiting(&self) -> bool {
        self.result.get().is_none()
    }

    /// Returns the call's result. While the call waits, returns the error of a client whose deadline has passed.
    pub fn result(&self) -> Result<R, CallError> {
        let text =
            "the call waits for a promise, or for a busy agent; use TestGrid::start and TestGrid::complete";
        let waiting = || Err(CallError::grid(Reason::DeadlineOutcomeUnknown, text));
        Call::response(self.result.get().cloned().unwrap_or_else(waiting)?)
    }
}

#[derive(Default)]
pub(super) struct Promises {
    /// The promises of unfinished messages. The result is `None` while a promise is open.
    results: BTreeMap<PromiseId, Option<StepResult>>,
    labels: BTreeMap<PromiseId, String>,
    /// The waits of the running message, and of those that it has called.
    announced: Vec<Wait>,
    /// Number of its turns that are [busy](crate::host::WorkflowView::set_busy).
    pub(super) busy_turns: usize,
    /// The messages that are set aside until one of their waits is over.
    waiting: Vec<(Vec<Wait>, BoxFuture<'static, ()>)>,
    pub(super) notes: BTreeMap<MessageId, BTreeMap<String, Bytes>>,
}

impl Promises {
    pub(super) fn first_deadline_ms(&self) -> Option<u64> {
        self.waiting.iter().flat_map(|(waits, _)| waits).filter_map(|wait| wait.until_ms).min()
    }

    pub(super) fn create_labelled(&mut self, id: PromiseId, label: &str) {
        self.results.entry(id.clone()).or_default();
        self.labels.insert(id, label.to_owned());
    }

    pub(super) fn result(&self, id: &PromiseId) -> Option<StepResult> {
        self.results.get(id)?.clone()
    }

    /// Returns the result of a promise. An open one times out.
    pub(super) fn close(&mut self, id: PromiseId) -> StepResult {
        self.results.entry(id).or_default().get_or_insert_with(|| Err(steps::timed_out())).clone()
    }

    fn is_open(&self, id: &PromiseId) -> bool {
        matches!(self.results.get(id), Some(None))
    }

    /// Returns the open promises with this label.
    fn labelled(&self, label: &str) -> Vec<&PromiseId> {
        self.labels
            .iter()
            .filter(|(id, known)| *known == label && self.is_open(id))
            .map(|(id, _)| id)
            .collect()
    }

    /// Forgets the promises of a message that has ended.
    fn remove(&mut self, message_id: MessageId) {
        self.results.retain(|id, _| id.message_id != message_id);
        self.labels.retain(|id, _| id.message_id != message_id);
        self.notes.remove(&message_id);
    }

    /// Returns the waits of the running message if it can't continue before one of them is over.
    fn take_blocking(&mut self) -> Option<Vec<Wait>> {
        // A handler may have dropped a wait.
        self.announced.retain(|wait| !wait.waker.is_canceled());
        let is_blocked = self.busy_turns == 0 && self.announced.iter().any(|wait| !wait.is_beside_call);
        is_blocked.then(|| std::mem::take(&mut self.announced))
    }
}

type Condition = Arc<dyn Fn(&State) -> bool + Send + Sync>;

struct Wait {
    until_ms: Option<u64>,
    is_over: Condition,
    /// The handler also awaits a call, so this wait alone is no reason to set the message aside.
    is_beside_call: bool,
    /// Dropping it wakes the message.
    waker: oneshot::Sender<()>,
}

impl TestGrid {
    /// Like [`TestGrid::call`], but also returns when the handler waits for a promise.
    ///
    /// The handler continues when the test [completes](TestGrid::complete) the promise, or lets its timeout pass.
    pub async fn start<R: Message + Default>(&self, call: Call<R>) -> Started<R> {
        let _one_message = self.one_message.lock().await;
        let (message_id, origin) = {
            let mut state = self.state();
            state.messages += 1;
            (MessageId::from_router(state.now_ms, state.messages.into()), state.origin.clone())
        };
        let started = Started { result: Arc::default(), response: PhantomData };
        let (grid, target, cell) = (self.clone(), call.target(), Arc::clone(&started.result));
        let message = async move {
            let result = async { grid.run(message_id, target?, origin, Vec::new()).await }.await;
            cell.get_or_init(|| result);
        };
        self.drive(Box::pin(message)).await;
        self.deliver().await;
        started
    }

    /// Returns the ids of all promises that can be completed, ordered by agent.
    pub fn open_promises(&self) -> Vec<String> {
        let state = self.state();
        state
            .promises
            .results
            .iter()
            .filter(|(_, result)| result.is_none())
            .map(|(id, _)| id.to_string())
            .collect()
    }

    /// Returns the ids of the open promises with this [label](crate::Context::promise_of), ordered by agent.
    pub fn open_promises_labelled(&self, label: &str) -> Vec<String> {
        self.state().promises.labelled(label).into_iter().map(PromiseId::to_string).collect()
    }

    /// [`TestGrid::open_promises_labelled`] for one agent.
    pub fn open_promises_of(&self, agent: &AgentRef, label: &str) -> Vec<String> {
        let state = self.state();
        let of_agent = state.promises.labelled(label).into_iter().filter(|id| id.agent == *agent);
        of_agent.map(PromiseId::to_string).collect()
    }

    /// Completes a promise with `value` as JSON, and lets its handler continue.
    ///
    /// # Errors
    ///
    /// `NOT_FOUND` if the promise is not open. `REQUEST_MALFORMED` if the type of the promise's label can't decode the
    /// value. The promise then stays open.
    pub async fn complete(&self, promise: &str, value: &impl Serialize) -> Result<(), GridError> {
        let json = serde_json::to_vec(value).map_err(|error| GridError::malformed("value", error))?;
        self.complete_with(promise, json).await
    }

    /// [`TestGrid::complete`] with the text of a JSON value.
    #[doc(hidden)] // For afdg-worker.
    pub async fn complete_json(&self, promise: &str, json: &[u8]) -> Result<(), GridError> {
        serde_json::from_slice::<IgnoredAny>(json).map_err(|error| GridError::malformed("value", error))?;
        self.complete_with(promise, json.to_vec()).await
    }

    async fn complete_with(&self, promise: &str, json: Vec<u8>) -> Result<(), GridError> {
        let id: PromiseId = promise.parse()?;
        let label = {
            let state = self.state();
            state.promises.labels.get(&id).filter(|_| state.promises.is_open(&id)).cloned()
        };
        if let Some(label) = label {
            let checked = self.host.check_promise(id.agent.agent_type(), None, &label, &json).await;
            checked.map_err(|error| {
                GridError::malformed(
                    "value",
                    format!("the value does not fit the promise '{label}': {error}"),
                )
            })?;
        }
        self.settle(id, Ok(json.into())).await
    }

    /// Rejects a promise, and lets its handler continue. Fails if the promise is not open.
    pub async fn reject(&self, promise: &str, text: &str) -> Result<(), GridError> {
        self.settle(promise.parse()?, Err(steps::rejected(text))).await
    }

    async fn settle(&self, id: PromiseId, result: StepResult) -> Result<(), GridError> {
        match self.state().promises.results.get_mut(&id) {
            Some(open @ None) => *open = Some(result),
            _ => return Err(id.not_open()),
        }
        self.deliver_due().await;
        Ok(())
    }

    /// Runs all turns of a message.
    pub(super) async fn run(
        &self,
        message_id: MessageId,
        mut target: Target,
        origin: Origin,
        chain: Vec<AgentRef>,
    ) -> Result<Bytes, CallError> {
        let resumed = Resumed { method: &target.method, is_call: true }.to_string();
        let _unfinished = super::expiry::Unfinished::new(self, &target.agent);
        let mut resumptions = 0;
        let result = loop {
            let turn =
                self.run_turn(message_id, target.clone(), origin.clone(), chain.clone(), resumptions).await;
            let Ok((_, Some(suspension))) = turn else { break turn.map(|(response, _)| response) };
            let PromiseWait { promise: number, timeout_ms } = suspension.wait;
            if number & WAIT_BIT == 0 {
                let id = PromiseId { agent: target.agent.clone(), message_id, number };
                self.wait_for_promise(id, timeout_ms).await;
            } else {
                self.wait_until_woken(message_id).await;
            }
            (target.method, target.request) = (resumed.clone(), suspension.journal);
            resumptions += 1;
        };
        self.state().promises.remove(message_id);
        self.state().waits.remove(message_id);
        result
    }

    pub(super) async fn step(
        &self,
        agent: &AgentRef,
        message_id: MessageId,
        step: Step,
    ) -> Result<Option<StepResult>, TurnFailure> {
        let id = |number| PromiseId { agent: agent.clone(), message_id, number };
        let number = match step {
            Step::Create(number) | Step::Check(number) => number,
            Step::Wait(wait) => {
                self.wait_for_promise(id(wait.promise), wait.timeout_ms).await;
                wait.promise
            }
        };
        Ok(self.state().promises.results.entry(id(number)).or_default().clone())
    }

    async fn wait_for_promise(&self, id: PromiseId, timeout_ms: u64) {
        let (until_ms, awaited) = (self.state().now_ms.saturating_add(timeout_ms), id.clone());
        self.wait_until(Some(until_ms), move |state| {
            state.now_ms >= until_ms || state.promises.results[&awaited].is_some()
        })
        .await;
        self.state().promises.results.entry(id).or_default().get_or_insert(Err(steps::timed_out()));
    }

    /// Waits until no other turn holds the agent.
    pub(super) async fn wait_until_free(&self, agent: &AgentRef) {
        let agent = agent.clone();
        self.wait_until(None, move |state| !state.seen.contains_key(&agent)).await;
    }

    pub(super) async fn wait_until(
        &self,
        until_ms: Option<u64>,
        is_over: impl Fn(&State) -> bool + Send + Sync + 'static,
    ) {
        self.announce(until_ms, Arc::new(is_over), false).await;
    }

    /// [`TestGrid::wait_until`] for a handler that also awaits a call.
    pub(super) async fn wait_beside_call(
        &self,
        until_ms: Option<u64>,
        is_over: impl Fn(&State) -> bool + Send + Sync + 'static,
    ) {
        self.announce(until_ms, Arc::new(is_over), true).await;
    }

    async fn announce(&self, until_ms: Option<u64>, is_over: Condition, is_beside_call: bool) {
        // Another wait of the message may be the one that is over.
        while !is_over(&self.state()) {
            let ((waker, woken), is_over) = (oneshot::channel(), Arc::clone(&is_over));
            self.state().promises.announced.push(Wait { until_ms, is_over, is_beside_call, waker });
            let _ = woken.await;
        }
    }

    /// Runs a message until it ends or has to wait.
    pub(super) async fn drive(&self, mut message: BoxFuture<'static, ()>) {
        let blocked = poll_fn(|_| self.state().promises.take_blocking().map_or(Poll::Pending, Poll::Ready));
        tokio::select! {
            biased;
            () = &mut message => {}
            waits = blocked => self.state().promises.waiting.push((waits, message)),
        }
    }

    /// Continues the messages whose waits are over, oldest first.
    pub(super) async fn resume_waiting(&self) {
        let next = || {
            let mut state = self.state();
            let is_over = |waits: &[Wait]| waits.iter().any(|wait| (wait.is_over)(&state));
            let index = state.promises.waiting.iter().position(|(waits, _)| is_over(waits))?;
            Some(state.promises.waiting.remove(index).1)
        };
        while let Some(message) = next() {
            self.drive(message).await;
        }
    }
}

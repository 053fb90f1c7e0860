//! Plain promises: a value of any shape, and one wait that ends the promise.
//!
//! They write their own kind of journal, so the code of waiting workflows needs them.

use super::{Context, steps::dropped};
use crate::{
    host::{PromiseWait, Step, TurnFailure},
    journal::Journal,
    promise::{Branch, Source},
};
use afdg_types::{
    AgentError, MessageId,
    steps::{PromiseId, action_step, timed_out},
};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A result that a system outside of the grid provides later. Created by [`Context::promise`].
#[derive(Debug)]
#[must_use = "a promise ends with its message unless the handler passes it to Context::wait"]
pub struct Promise {
    id: String,
    number: u16,
}

impl Promise {
    /// Returns the id for `afdg.v1.Grid/Complete` and `afdg complete`.
    ///
    /// The id is safe to use in URLs. It contains the agent's key, and it is not a secret.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns a branch for [`Context::wait_for_first`], which decodes the promise's value as `T`.
    pub fn map<'a, T: DeserializeOwned + 'a, O: 'a>(
        &self,
        outcome: impl FnOnce(T) -> O + Send + 'a,
    ) -> Branch<'a, O> {
        Branch::new(self.source(), outcome)
    }

    pub(crate) fn number(&self) -> u16 {
        self.number
    }

    fn source(&self) -> Source {
        Source::Own { number: self.number, label: None }
    }
}

impl Context {
    /// Returns an idempotency key for the action with this name, in the form of a UUID.
    ///
    /// The key depends only on `name` and [`Context::message_id`]. So it is the same on every node and in every attempt.
    pub fn idempotency_key(&self, name: &str) -> String {
        MessageId::of_step(self.message_id, &action_step(name)).to_string()
    }

    /// Creates a promise, which can be completed from now on until the handler has ended.
    ///
    /// New code should use [`Context::promise_of`], which checks the value.
    ///
    /// # Errors
    ///
    /// `TOO_MANY_WAITING` if the region has no room for more suspended messages. The turn fails if the method
    /// is read-only. Each promise counts towards [`MESSAGE_STEPS_MAX`](afdg_types::limits::MESSAGE_STEPS_MAX).
    pub async fn promise(&mut self) -> Result<Promise, AgentError> {
        let number = self.steps.add_promise();
        self.step(Step::Create(number)).await?;
        Ok(self.promise_with(number))
    }

    /// Waits until the promise is completed, and decodes its value from JSON.
    ///
    /// By default, the wait holds the agent: other messages wait, and so do this turn's changes and sends. `timeout` may be
    /// up to an hour.
    ///
    /// With `option (afdg.agent) = { release_while_waiting: true }`, the wait ends the turn and commits its changes and
    /// sends. Other messages run meanwhile, so read the agent's data again afterwards. The handler continues in a new turn
    /// with a new [`Context::now`]. `timeout` may be up to 366 days.
    ///
    /// # Errors
    ///
    /// `PROMISE_TIMED_OUT`, `PROMISE_REJECTED`, or `PROMISE_UNREADABLE` if the value is not a `T`. The turn fails if
    /// `timeout` is too long, or if the wait would release the agent after the handler has dropped an unfinished call.
    pub async fn wait<T: DeserializeOwned>(
        &mut self,
        promise: Promise,
        timeout: Duration,
    ) -> Result<T, AgentError> {
        let value = self.wait_json(promise.number, timeout).await?;
        promise.source().decode(&value)
    }

    /// [`Context::wait`] for the promise with this number, without decoding.
    #[doc(hidden)] // For workers.
    pub async fn wait_json(&mut self, promise: u16, timeout: Duration) -> Result<Bytes, AgentError> {
        if self.abandon_dropped_tasks() > 0 {
            return self
                .wait_and_close(promise, &Source::Own { number: promise, label: None }, timeout)
                .await;
        }
        let wait = PromiseWait { promise, timeout_ms: self.check_timeout(timeout)? };
        match self.steps.journal() {
            None => Ok(self.step(Step::Wait(wait)).await?.unwrap_or_default()),
            Some(journal) => self.wait_releasing(&journal, wait).await,
        }
    }

    /// [`Context::wait_json`] by means of a wait that leaves the promise open.
    #[doc(hidden)] // For workers.
    pub async fn wait_and_close(
        &mut self,
        number: u16,
        source: &Source,
        timeout: Duration,
    ) -> Result<Bytes, AgentError> {
        match self.wait_encoded(std::slice::from_ref(source), timeout).await? {
            Some((_, value)) => Ok(value),
            None => self.close_encoded(number, source).await?.ok_or_else(timed_out),
        }
    }

    /// Returns the handle of this message's promise with this number.
    pub(super) fn promise_with(&self, number: u16) -> Promise {
        let id = PromiseId { agent: self.agent.clone(), message_id: self.message_id, number };
        Promise { id: id.to_string(), number }
    }

    /// Ends the turn, and returns the promise's value in a later one.
    async fn wait_releasing(&mut self, journal: &Journal, wait: PromiseWait) -> Result<Bytes, AgentError> {
        // The order of results so far need not be recorded, because the journal has it.
        let mut was_suspended = self.end_turn(journal, wait.promise)?;
        loop {
            if was_suspended && let Some(value) = self.step(Step::Check(wait.promise)).await? {
                return Ok(value);
            }
            self.release(journal, wait, dropped_step(&Step::Wait(wait))).await?;
            was_suspended = true;
        }
    }

    async fn step(&mut self, step: Step) -> Result<Option<Bytes>, AgentError> {
        let view = self.begin_step(dropped_step(&step))?;
        let is_waiting = matches!(step, Step::Wait(_));
        let result = self.outside(is_waiting, view.step(step)).await;
        self.end_step(result)?.map(|result| self.count_result(result)).transpose()
    }
}

fn dropped_step(step: &Step) -> TurnFailure {
    match step {
        Step::Create(_) => dropped("Context::promise", "await it to its end"),
        Step::Wait(_) | Step::Check(_) => dropped("a promise", "pass the timeout to Context::wait"),
    }
}

//! Typed promises, and the waits that leave their promises open.

use super::{Context, Ended, named_promises::read_named, signals::first_value, steps::dropped};
use crate::{
    host::{AwaitedPromise, FirstWait, PromiseWait, TurnFailure, TurnView, WaitState},
    promise::{Awaitable, Branch, Source, TypedPromise},
};
use afdg_types::{
    AgentError,
    limits::WAIT_PROMISES_MAX,
    steps::{StepResult, timed_out},
    waits::{WAIT_BIT, WaitEnd},
};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::{collections::BTreeMap, time::Duration};

/// The result of a wait whose end is recorded, or the reason why it has to begin again.
pub(super) enum Waited {
    /// The index and the value of the first source with a result, or `None` at the timeout.
    Ended(Option<(usize, Bytes)>),
    /// Another wait has received the signal's value meanwhile, so this one has to go on.
    SignalTaken,
}

impl Context {
    /// Creates a promise whose completions must have a value of the label's type.
    ///
    /// The agent type declares the label with [`AgentType::with_promise`](crate::AgentType::with_promise). The grid refuses
    /// a value of another shape, and the promise stays open. Operators see the label.
    ///
    /// ```text
    /// let paid: TypedPromise<Payment> = ctx.promise_of("payment").await?;
    /// ctx.run_action(Action::new("ask", |_| self.provider.ask(paid.id()))).await?;
    /// let payment = ctx.wait_for(&paid, HOUR).await?;
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`Context::promise`]. The turn also fails if the label is not declared.
    pub async fn promise_of<T: DeserializeOwned>(
        &mut self,
        label: &str,
    ) -> Result<TypedPromise<T>, AgentError> {
        let number = self.create_labelled(label).await?;
        Ok(TypedPromise::new(self.promise_with(number), label))
    }

    /// Waits for a [`TypedPromise`], a [`NamedPromise`](crate::NamedPromise) or a [`Signal`](crate::Signal), and returns
    /// its value.
    ///
    /// Returns `None` at the timeout. The promise then stays open, so the handler can wait again or
    /// [close](Context::close) it.
    ///
    /// The wait holds or releases the agent as [`Context::wait`] does, with the same limits of `timeout`. A releasing wait
    /// always ends the turn, even if the promise has its result. Each wait counts towards
    /// [`MESSAGE_STEPS_MAX`](afdg_types::limits::MESSAGE_STEPS_MAX).
    ///
    /// # Errors
    ///
    /// `PROMISE_REJECTED`, or `PROMISE_UNREADABLE` if the value has another type. The detail `promise` has the promise's
    /// name or label. `TOO_MANY_WAITING` if the region has no room for more suspended messages.
    ///
    /// The turn fails if the method is read-only, if `timeout` is too long, or if the wait would hold the agent for a named
    /// promise, which no other handler could then complete.
    pub async fn wait_for<P: Awaitable>(
        &mut self,
        promise: &P,
        timeout: Duration,
    ) -> Result<Option<P::Value>, AgentError> {
        let sources = [promise.source()];
        let first = self.wait_encoded(&sources, timeout).await?;
        first.map(|(index, value)| sources[index].decode(&value)).transpose()
    }

    /// [`Context::wait_for`] with up to [`WAIT_PROMISES_MAX`] promises. Returns the outcome of the first one that has a
    /// result, and leaves the others open.
    ///
    /// ```text
    /// let branches = [paid.map(Outcome::Paid), CANCELLED.map(Outcome::Cancelled)];
    /// match ctx.wait_for_first(branches, HOUR).await? {
    ///     Some(Outcome::Paid(payment)) => ..,
    ///     Some(Outcome::Cancelled(reason)) => ..,
    ///     None => ..,
    /// }
    /// ```
    ///
    /// If several promises have a result when the handler continues, the earliest one in `branches` counts.
    pub async fn wait_for_first<'a, O: 'a>(
        &mut self,
        branches: impl IntoIterator<Item = Branch<'a, O>>,
        timeout: Duration,
    ) -> Result<Option<O>, AgentError> {
        let mut branches: Vec<Branch<'a, O>> = branches.into_iter().collect();
        let sources: Vec<Source> = branches.iter().map(Branch::source).collect();
        let first = self.wait_encoded(&sources, timeout).await?;
        first.map(|(index, value)| branches.swap_remove(index).into_outcome(&value)).transpose()
    }

    /// Closes a promise, and returns its value if it was completed before. A later completion gets `NOT_FOUND`.
    ///
    /// A completion can arrive just after a wait has ended for another reason, and its sender is then told that it has
    /// succeeded. So close a promise before acting on its absence.
    ///
    /// # Errors
    ///
    /// `PROMISE_REJECTED`, or `PROMISE_UNREADABLE` if the value is not a `T`.
    pub async fn close<T: DeserializeOwned>(
        &mut self,
        promise: TypedPromise<T>,
    ) -> Result<Option<T>, AgentError> {
        let source = promise.source();
        let value = self.close_encoded(promise.number(), &source).await?;
        value.map(|value| source.decode(&value)).transpose()
    }

    /// Waits for `time`. The deadline survives failures. The rules of [`Context::wait_for`] apply.
    pub async fn sleep(&mut self, time: Duration) -> Result<(), AgentError> {
        self.wait_encoded(&[], time).await.map(drop)
    }

    /// Creates a promise with a label, and returns its number.
    pub(super) async fn create_labelled(&mut self, label: &str) -> Result<u16, AgentError> {
        self.check_promise_name(label)?;
        if !self.labels.contains(label) {
            let text = format!(
                "the agent type declares no promise '{label}'; add .with_promise::<TYPE>(\"{label}\") to its AgentType"
            );
            return Err(self.fail_hopeless(TurnFailure::Step(text)));
        }
        let number = self.steps.add_promise();
        let view = self.begin_step(dropped("Context::promise_of", "await it to its end"))?;
        let created = self.outside(false, view.create_promise(number, label)).await;
        self.end_step(created)?.map(|()| number)
    }

    /// [`Context::close`] without decoding.
    #[doc(hidden)] // For workers.
    pub async fn close_encoded(&mut self, number: u16, source: &Source) -> Result<Option<Bytes>, AgentError> {
        let view = self.begin_step(dropped("Context::close", "await it to its end"))?;
        let result = self.outside(false, view.close_promise(number)).await;
        match self.end_step(result)? {
            Err(error) if error.reason == timed_out().reason => Ok(None),
            result => self.count_result(result.map_err(|error| source.name_in(error))).map(Some),
        }
    }

    /// Waits, and returns the index in `sources` and the value of the first promise with a result.
    #[doc(hidden)] // For workers.
    pub async fn wait_encoded(
        &mut self,
        sources: &[Source],
        timeout: Duration,
    ) -> Result<Option<(usize, Bytes)>, AgentError> {
        if self.abandon_dropped_tasks() > 0 {
            let handle = self.begin_wait(sources.to_vec(), timeout)?;
            return match Box::pin(self.await_ended(|other| other == handle)).await? {
                (_, Ended::Wait(result)) => result,
                _ => {
                    Err(self
                        .fail(TurnFailure::Step("a wait has got the result of another operation".to_owned())))
                }
            };
        }
        self.check_writable()?;
        self.check_sources(sources)?;
        let until_ms = self.check_timeout(timeout)?.saturating_add(self.now_ms);
        loop {
            let number = self.steps.add_wait();
            let state = self.wait_alone(sources, number, until_ms.saturating_sub(self.now_ms)).await?;
            if let Waited::Ended(first) = self.end_wait(sources, number, state).await? {
                return Ok(first);
            }
        }
    }

    /// Waits while no other operation is open, and returns the wait's last state.
    async fn wait_alone(
        &mut self,
        sources: &[Source],
        number: u16,
        timeout_ms: u64,
    ) -> Result<WaitState, AgentError> {
        let journal = self.steps.journal();
        let mut wait = FirstWait { number, promises: Vec::new(), timeout_ms, holds_agent: journal.is_none() };
        let state = self.ask_view(&mut wait, sources, false).await?;
        // The wait ends the turn even if it is over, so that the handler's commits don't depend on timing.
        let Some(journal) = journal.filter(|_| !matches!(state, WaitState::Refused(_))) else {
            return Ok(state);
        };
        let suspension = PromiseWait { promise: WAIT_BIT | number, timeout_ms };
        let mut was_suspended = self.end_turn(&journal, suspension.promise)?;
        loop {
            if was_suspended {
                let state = self.ask_view(&mut wait, sources, true).await?;
                if state != WaitState::Open {
                    return Ok(state);
                }
            }
            self.release(&journal, suspension, dropped_wait()).await?;
            was_suspended = true;
        }
    }

    /// Takes the value with which a wait has ended.
    pub(super) async fn end_wait(
        &mut self,
        sources: &[Source],
        number: u16,
        state: WaitState,
    ) -> Result<Waited, AgentError> {
        match state {
            WaitState::Refused(error) => Err(error),
            WaitState::Ended(WaitEnd::TimedOut) => Ok(Waited::Ended(None)),
            WaitState::Ended(WaitEnd::First { index, result }) if usize::from(index) < sources.len() => {
                let index = usize::from(index);
                // The end is recorded before the turn's commit, so only the queue can tell whose value it is.
                if let Source::Signal(name) = &sources[index] {
                    let value = self.receive(name).await?;
                    return Ok(value.map_or(Waited::SignalTaken, |value| Waited::Ended(Some((index, value)))));
                }
                let value = self.count_result(result.map_err(|error| sources[index].name_in(error)))?;
                Ok(Waited::Ended(Some((index, value))))
            }
            WaitState::Ended(WaitEnd::First { .. }) | WaitState::Open => {
                let text = format!(
                    "the recorded end of wait {number} does not fit its promises; if the handler's code has changed, \
                     deploy the version that has begun it"
                );
                Err(self.fail(TurnFailure::Step(text)))
            }
        }
    }

    pub(super) fn check_sources(&mut self, sources: &[Source]) -> Result<(), AgentError> {
        if sources.len() > WAIT_PROMISES_MAX {
            let text = format!("a wait has at most {WAIT_PROMISES_MAX} promises; got {}", sources.len());
            return Err(self.fail_hopeless(TurnFailure::TooLarge(text)));
        }
        sources.iter().try_for_each(|source| match source {
            Source::Named(name) => self.check_promise_name(name),
            Source::Signal(name) => self.check_promise_name(name),
            Source::Own { .. } => Ok(()),
        })
    }

    /// Reads the named promises into `wait`, and lets the view begin or continue it.
    async fn ask_view(
        &mut self,
        wait: &mut FirstWait,
        sources: &[Source],
        is_resumed: bool,
    ) -> Result<WaitState, AgentError> {
        self.begin_step(dropped_wait())?;
        let promises = self.read_promises(sources, is_resumed, &BTreeMap::new()).await;
        wait.promises = self.end_step(promises)?;
        if let Some(name) = blocked_name(wait) {
            let failure = blocked_failure(name, &**self.store.view());
            return Err(self.fail_hopeless(failure));
        }
        let view = self.begin_step(dropped_wait())?;
        let state = self.outside(true, view.wait_for_first(wait)).await;
        self.end_step(state)
    }

    /// Returns the sources of a wait with the results that they have now, or have had before a reset. `resets` are those of
    /// the handler itself.
    pub(super) async fn read_promises(
        &self,
        sources: &[Source],
        is_resumed: bool,
        resets: &BTreeMap<String, StepResult>,
    ) -> Result<Vec<AwaitedPromise>, TurnFailure> {
        let view = self.live_view();
        let resumed = view.workflows().filter(|_| is_resumed && !self.is_replaying());
        let mut promises = Vec::with_capacity(sources.len());
        for source in sources {
            promises.push(match source.clone() {
                Source::Own { number, label } => AwaitedPromise::Own { number, label },
                Source::Named(name) => {
                    let current = read_named(&self.store, &name).await?;
                    let earlier = match resumed {
                        Some(workflows) => workflows.result_before_reset(&name).await?,
                        None => None,
                    };
                    let result = earlier.or_else(|| resets.get(&name).cloned()).or(current);
                    AwaitedPromise::Named { name, result }
                }
                Source::Signal(name) => {
                    let result = first_value(&self.store, &name).await?.map(Ok);
                    AwaitedPromise::Named { name, result }
                }
            });
        }
        Ok(promises)
    }
}

/// Returns a named promise that can't be completed during the wait, unless the wait ends at once.
pub(super) fn blocked_name(wait: &FirstWait) -> Option<&str> {
    let has_result =
        |promise: &AwaitedPromise| matches!(promise, AwaitedPromise::Named { result: Some(_), .. });
    if !wait.holds_agent || wait.timeout_ms == 0 || wait.promises.iter().any(has_result) {
        return None;
    }
    wait.promises.iter().find_map(|promise| match promise {
        AwaitedPromise::Named { name, .. } => Some(name.as_str()),
        AwaitedPromise::Own { .. } => None,
    })
}

pub(super) fn blocked_failure(name: &str, view: &dyn TurnView) -> TurnFailure {
    if view.is_in_transaction() {
        return TurnFailure::Step(afdg_types::transactions::NO_STEPS.to_owned());
    }
    TurnFailure::Step(format!(
        "the handler waits for the named promise '{name}' while it holds its agent, so no other handler can complete it; \
         give the type the option release_while_waiting"
    ))
}

fn dropped_wait() -> TurnFailure {
    dropped("a wait", "pass the timeout and all promises to Context::wait_for_first, or use Tasks")
}

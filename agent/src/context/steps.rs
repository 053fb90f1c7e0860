//! The rules that all actions, promises and waits share, and the turns of a handler that releases its agent.

use super::Context;
use crate::{
    host::{PromiseWait, Suspension, Turn, TurnFailure, TurnOutput, TurnView},
    journal::{Journal, Start},
    store::Store,
};
use afdg_types::{
    AgentError,
    limits::{ACTION_NAME_BYTES_MAX, HOLDING_WAIT_MS_MAX, MESSAGE_STEPS_MAX, SEND_DELAY_MS_MAX},
    steps::StepResult,
};
use bytes::Bytes;
use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

/// The steps of the handler so far.
#[derive(Default)]
pub(super) struct Steps {
    actions: BTreeSet<String>,
    promises: u16,
    waits: u16,
    /// Present if waits release the agent.
    journal: Option<Arc<Journal>>,
}

impl Steps {
    /// Counts a new promise, and returns its number.
    pub(super) fn add_promise(&mut self) -> u16 {
        let number = self.promises;
        self.promises = number.saturating_add(1);
        number
    }

    /// Counts a new wait, and returns its number.
    pub(super) fn add_wait(&mut self) -> u16 {
        let number = self.waits;
        self.waits = number.saturating_add(1);
        number
    }

    /// Returns the journal if waits release the agent.
    pub(super) fn journal(&self) -> Option<Arc<Journal>> {
        self.journal.clone()
    }

    fn count(&self) -> usize {
        self.actions.len() + usize::from(self.promises) + usize::from(self.waits)
    }
}

impl Context {
    /// Counts a new action. Fails the turn if its name is invalid or in use.
    pub(super) fn add_action(&mut self, name: &str) -> Result<(), AgentError> {
        self.check_name("the name of an action", name, ACTION_NAME_BYTES_MAX)?;
        if self.steps.actions.insert(name.to_owned()) {
            return Ok(());
        }
        let text = format!(
            "the handler has run '{name}' before; give each action its own name, or let one action make several attempts"
        );
        Err(self.fail_hopeless(TurnFailure::Step(text)))
    }

    /// Fails the turn if a name or a label is invalid. `what` is the subject of the error's text.
    pub(super) fn check_name(&mut self, what: &str, name: &str, bytes_max: usize) -> Result<(), AgentError> {
        if (1..=bytes_max).contains(&name.len()) && !name.chars().any(char::is_control) {
            return Ok(());
        }
        let text = format!("{what} needs 1 to {bytes_max} bytes without control characters");
        Err(self.fail_hopeless(TurnFailure::Step(text)))
    }

    /// Returns the timeout of a wait in milliseconds. Fails the turn if it is too long.
    pub(super) fn check_timeout(&mut self, timeout: Duration) -> Result<u64, AgentError> {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let max_ms = if self.steps.journal.is_some() { SEND_DELAY_MS_MAX } else { HOLDING_WAIT_MS_MAX };
        if timeout_ms <= max_ms {
            return Ok(timeout_ms);
        }
        let text = format!(
            "a timeout of {timeout_ms} ms is too long: a handler may wait for an hour, or for 366 days if its type has \
             the option (afdg.agent) = {{ release_while_waiting: true }}"
        );
        Err(self.fail_hopeless(TurnFailure::Step(text)))
    }

    /// Returns the view that carries out a step. The turn fails with `if_dropped` unless [`Context::end_step`] follows.
    pub(super) fn begin_step(&mut self, if_dropped: TurnFailure) -> Result<Arc<dyn TurnView>, AgentError> {
        self.check_step()?;
        self.failure = Some(if_dropped);
        Ok(Arc::clone(self.store.view()))
    }

    pub(super) fn end_step<T>(&mut self, result: Result<T, TurnFailure>) -> Result<T, AgentError> {
        self.failure = None;
        result.map_err(|failure| match failure {
            // The size of a step's result is not a setting.
            TurnFailure::TooLarge(_) => self.fail_hopeless(failure),
            _ => self.fail(failure),
        })
    }

    /// Counts a value that the handler gets towards the turn's memory limit.
    pub(super) fn count_result(&mut self, result: StepResult) -> Result<Bytes, AgentError> {
        let value = result?;
        self.store.count_given(value.len()).map_err(|failure| self.fail(failure))?;
        Ok(value)
    }

    fn check_step(&mut self) -> Result<(), AgentError> {
        self.check_writable()?;
        if self.steps.count() > MESSAGE_STEPS_MAX {
            let text = format!("a handler can have at most {MESSAGE_STEPS_MAX} actions, promises and waits");
            self.fail_hopeless(TurnFailure::TooLarge(text));
        }
        // A failed turn can't commit, so it must have no further effects.
        if self.failure.is_some() { Err(self.failure_error().into()) } else { Ok(()) }
    }

    /// Ends a turn at a releasing wait. Returns `true` if the message was suspended there before, so that the next turn
    /// has begun.
    pub(super) fn end_turn(&mut self, journal: &Journal, wait: PromiseWait) -> Result<bool, AgentError> {
        self.check_step()?;
        let next = journal.end_turn(wait.promise, self.messages).map_err(|failure| self.fail(failure))?;
        let Some(start) = next else { return Ok(false) };
        // The effects so far were committed when the message was suspended.
        self.begin(start);
        Ok(true)
    }

    /// Asks the host to suspend the message. The turn fails with `if_dropped` if the handler drops this future.
    pub(super) async fn release(
        &mut self,
        journal: &Journal,
        wait: PromiseWait,
        if_dropped: TurnFailure,
    ) -> Infallible {
        self.failure = Some(if_dropped);
        journal.suspend(wait).await
    }

    /// Creates the context of a handler whose waits release the agent.
    pub(crate) fn with_journal(turn: &Turn, journal: Arc<Journal>) -> Self {
        let mut context = Self::new(turn, journal.clone());
        context.begin(journal.start());
        context.steps.journal = Some(journal);
        context
    }

    /// Begins one of the handler's turns, without any effects.
    fn begin(&mut self, Start { parent, now_ms, seed, messages }: Start) {
        (self.parent, self.now_ms, self.random, self.messages) = (parent, now_ms, seed, messages);
        (self.sends, self.schedules, self.send_bytes) = (Vec::new(), Vec::new(), 0);
        self.records.clear();
        self.store = Store::new(Arc::clone(self.store.view()), self.store.bounds());
    }

    /// Ends the turn of a handler that waits.
    pub(crate) fn suspend(mut self, suspension: Suspension) -> Result<TurnOutput, TurnFailure> {
        self.failure = None;
        Ok(TurnOutput { suspension: Some(Box::new(suspension)), ..self.finish(Ok(Bytes::new()))? })
    }
}

/// Returns the failure of a handler that drops an unfinished step. Another run of the turn might have finished the step.
pub(super) fn dropped(what: &str, instead: &str) -> TurnFailure {
    TurnFailure::Step(format!(
        "the handler has stopped awaiting {what}, for example with tokio::time::timeout or select!; {instead}"
    ))
}

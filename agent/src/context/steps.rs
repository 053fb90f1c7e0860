//! The rules that all actions, promises and waits share, and the turns of a handler that releases its agent.

use super::Context;
use crate::{
    host::{PromiseWait, Turn, TurnFailure, TurnOutput, TurnView},
    journal::{Journal, Start, Unstored},
    overlap::Overlap,
    random::Random,
    store::Store,
};
use afdg_types::{
    AgentError, RequestDigest,
    limits::{ACTION_NAME_BYTES_MAX, HOLDING_WAIT_MS_MAX, MESSAGE_STEPS_MAX, SEND_DELAY_MS_MAX},
    steps::StepResult,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// The steps of the handler so far.
#[derive(Default)]
pub(super) struct Steps {
    actions: BTreeSet<String>,
    promises: u16,
    waits: u16,
    /// Present if waits release the agent.
    journal: Option<Arc<Journal>>,
    /// Present once the handler has begun an overlapping operation. Never locked: the mutex only makes the context `Sync`.
    pub overlap: Option<Box<Mutex<Overlap>>>,
    /// The answers of [`Context::patched`].
    pub patches: BTreeMap<String, bool>,
    /// See [`Context::exhaustion`].
    exhaustion: Option<Box<AgentError>>,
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
        self.actions.len() + usize::from(self.promises) + usize::from(self.waits) + self.patches.len()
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

    pub(super) fn check_step(&mut self) -> Result<(), AgentError> {
        self.check_writable()?;
        if self.steps.count() > MESSAGE_STEPS_MAX {
            self.exhaust(&format!("it has more than {MESSAGE_STEPS_MAX} actions, promises and waits"));
        }
        self.check_failure()
    }

    /// A failed turn can't commit, so it must have no further effects.
    pub(super) fn check_failure(&self) -> Result<(), AgentError> {
        if self.failure.is_some() { Err(self.failure_error().into()) } else { Ok(()) }
    }

    /// Ends a handler that has outgrown a limit, and returns the error with which its message ends.
    pub(super) fn exhaust(&mut self, why: &str) -> AgentError {
        if self.failure.is_none() {
            let text = format!(
                "the workflow is too long: {why}. Its actions and calls so far have taken effect. To go on, let the handler \
                 store its progress before that limit, send a message to its own agent, and return"
            );
            self.fail_hopeless(TurnFailure::TooLarge(text.clone()));
            self.steps.exhaustion = Some(Box::new(AgentError::refused("WORKFLOW_TOO_LONG", text)));
        }
        self.failure_error().into()
    }

    /// Returns the error with which the message ends, whatever the handler returns, if that has outgrown a limit.
    #[doc(hidden)] // For workers.
    pub fn exhaustion(&self) -> Option<AgentError> {
        self.steps.exhaustion.as_deref().cloned()
    }

    /// Returns the view of the current turn, which neither replays nor records a journal.
    #[doc(hidden)] // For workers.
    pub fn live_view(&self) -> Arc<dyn TurnView> {
        self.steps.journal.as_ref().map_or_else(|| Arc::clone(self.store.view()), |journal| journal.live())
    }

    pub(super) fn is_replaying(&self) -> bool {
        self.steps.journal.as_ref().is_some_and(|journal| journal.is_replaying())
    }

    /// Identifies the runs of a turn that have to take the same course. A refusal changes the parent, and a suspension
    /// changes the seed.
    pub(super) fn course(&self) -> u64 {
        RequestDigest::of(self.parent.as_bytes()).0 ^ self.random.seed().number()
    }

    /// Ends a turn at the releasing wait for `promise`. Returns `true` if the message was suspended there before, so that
    /// the next turn has begun.
    pub(super) fn end_turn(&mut self, journal: &Journal, promise: u16) -> Result<bool, AgentError> {
        self.check_step()?;
        let next = journal.end_turn(promise, self.messages).map_err(|failure| self.fail(failure))?;
        let Some(start) = next else { return Ok(false) };
        // The effects so far were committed when the message was suspended.
        self.begin(start);
        Ok(true)
    }

    /// Asks the host to suspend the message. Returns in the next turn if the host keeps the handler in memory, and never
    /// otherwise. The turn fails with `if_dropped` if the handler drops this future.
    pub(super) async fn release(
        &mut self,
        journal: &Journal,
        wait: PromiseWait,
        if_dropped: TurnFailure,
    ) -> Result<(), AgentError> {
        if let Some(overlap) = &mut self.steps.overlap {
            overlap.get_mut().abandon_dropped();
            overlap.get_mut().jobs().drop_removed();
        }
        self.failure = Some(if_dropped);
        let suspension = match journal.store(wait).await {
            Ok(suspension) => suspension,
            Err(Unstored::Failed(failure)) => return self.end_step(Err(failure)),
            Err(Unstored::TooLarge { bytes, max }) => {
                self.failure = None;
                let why = format!(
                    "it has read {bytes} bytes of requests, entities and results, and at most {max} fit"
                );
                return Err(self.exhaust(&why));
            }
        };
        let empty = Store::new(Arc::clone(self.store.view()), self.store.bounds());
        let output = TurnOutput {
            reply: Ok(Bytes::new()),
            writes: std::mem::replace(&mut self.store, empty).into_writes(),
            sends: std::mem::take(&mut self.sends),
            schedules: std::mem::take(&mut self.schedules),
            records: std::mem::take(&mut self.records),
            suspension: Some(Box::new(suspension)),
        };
        let next = journal.suspend(output).await;
        self.store = Store::new(Arc::clone(self.store.view()), next.bounds);
        (self.failure, self.origin) = (None, next.origin);
        self.begin(journal.start());
        Ok(())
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
        (self.parent, self.now_ms, self.messages) = (parent, now_ms, messages);
        self.random = Random::new(seed);
        (self.sends, self.schedules, self.send_bytes) = (Vec::new(), Vec::new(), 0);
        self.records.clear();
        self.store = Store::new(Arc::clone(self.store.view()), self.store.bounds()).for_turn(seed, now_ms);
        let course = self.course();
        self.steps.overlap.iter_mut().for_each(|overlap| overlap.get_mut().begin_turn(course));
    }
}

/// Returns the failure of a handler that drops an unfinished step. Another run of the turn might have finished the step.
pub(super) fn dropped(what: &str, instead: &str) -> TurnFailure {
    TurnFailure::Step(format!(
        "the handler has stopped awaiting {what}, for example with tokio::time::timeout or select!; {instead}"
    ))
}

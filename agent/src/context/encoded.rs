//! The methods of [`Context`] for handlers in other processes. They follow the rules of their typed forms.

use super::Context;
use crate::{
    Attempt,
    action::Action,
    call::Call,
    encoded::{Encoded, EventLayout, Source},
    error::CallError,
    events::{EVENTS_ENTITY, STATE_ENTITY, VERSION_ENTITY},
    host::TurnFailure,
    list,
    row::EntityKey,
};
use afdg_types::{AgentError, Origin, Seed, limits::TURN_CALLS_PARALLEL_MAX, steps::StepResult};
use bytes::Bytes;
use futures::future::BoxFuture;

#[doc(hidden)] // For workers.
impl Context {
    /// Returns the seed of [`Context::random_u64`] in this turn.
    pub fn seed(&self) -> Seed {
        self.random.seed()
    }

    /// Returns the client's identity and metadata. Unlike [`Context::caller`], this does not count as reading them.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Returns the error that the handler may handle. If it returns that error instead, the turn fails with `failure`.
    pub fn recoverable_error(&mut self, failure: TurnFailure) -> AgentError {
        self.fail_unless_handled(failure)
    }

    /// Reads a single value that the handler may not need. So it does not count towards the memory limit.
    pub async fn prefetch(&self, key: &str) -> Result<Option<Bytes>, TurnFailure> {
        let entity = EntityKey::new(key).map_err(|error| TurnFailure::ItemUnwritable(error.to_string()))?;
        list::get(&self.store, entity, 0).await
    }

    /// [`Context::call_all`] in which each call has its own optional timeout, in milliseconds.
    pub async fn call_each(
        &mut self,
        calls: Vec<Call<Encoded>>,
        timeouts_ms: &[Option<u64>],
    ) -> Vec<Result<Encoded, CallError>> {
        let now_ms = self.now_ms;
        let until_ms = |index: usize| Some(now_ms.saturating_add((*timeouts_ms.get(index)?)?));
        self.call_parallel(TURN_CALLS_PARALLEL_MAX, &until_ms, calls).await
    }

    /// [`Context::run_all`] without decoding.
    pub async fn run_all_encoded(&mut self, actions: Vec<Action<'_, Bytes>>) -> Vec<StepResult> {
        let actions: Vec<_> = actions.into_iter().map(Action::into_encoded).collect();
        let names: Vec<String> = actions.iter().map(|action| action.name().to_owned()).collect();
        match self.run_encoded(&names, actions).await {
            Ok(results) => results.into_iter().map(|result| self.count_result(result)).collect(),
            Err(error) => vec![Err(error); names.len()],
        }
    }

    /// Runs an action with its retries and its time limit, but records nothing. So each run of the turn repeats it.
    pub fn run_unrecorded(
        &self,
        action: Action<'static, Bytes>,
    ) -> BoxFuture<'static, Result<StepResult, TurnFailure>> {
        let (mut action, view) = (action.into_encoded(), self.live_view());
        let (name, first) = (action.name().to_owned(), Attempt::first(self, action.name()));
        Box::pin(async move { action.timed(&name, first, &*view).run.await })
    }

    /// Creates a promise, and returns it with its id.
    pub async fn promise_encoded(&mut self, label: Option<&str>) -> Result<(Source, String), AgentError> {
        let promise = match label {
            Some(label) => self.create_labelled(label).await.map(|number| self.promise_with(number))?,
            None => self.promise().await?,
        };
        let source = Source::Own { number: promise.number(), label: label.map(str::to_owned) };
        Ok((source, promise.id().to_owned()))
    }

    /// [`Context::complete`] with the whole item, `{"value": ...}`.
    pub async fn complete_encoded(&mut self, name: &str, item: Vec<u8>) -> Result<bool, AgentError> {
        self.settle(name, Ok(item)).await
    }

    /// Publishes a record. `key` defaults to the agent's, `message` may be empty, and no value makes a tombstone.
    pub fn publish_encoded(
        &mut self,
        topic: &str,
        key: Option<&[u8]>,
        message: String,
        value: Option<Bytes>,
    ) -> Result<(), AgentError> {
        match (key, value) {
            (None, Some(value)) => self.add_record(topic, message, value),
            (Some(key), value) => self.add_keyed_record(topic, key, message, value),
            (None, None) => {
                let agent = self.agent.clone();
                self.publish_tombstone(topic, agent.key())
            }
        }
    }

    /// Returns the state if this version has stored it, and the number of events.
    pub async fn state_encoded(&mut self, version: u32) -> Result<(Option<Bytes>, u64), AgentError> {
        let state = match self.entity(VERSION_ENTITY).value::<u32>().await? == Some(version) {
            true => self.entity(STATE_ENTITY).get_encoded(0).await?,
            false => None,
        };
        let count = self.event_count().await?;
        if state.is_none() && count == 0 {
            self.check_no_plain_state().await?;
        }
        Ok((state, count))
    }

    /// Stores a state with its version. Does nothing in a read-only turn.
    pub async fn store_state_encoded(&mut self, version: u32, state: Bytes) -> Result<(), AgentError> {
        if self.read_only {
            return Ok(());
        }
        self.entity(STATE_ENTITY).set_value_encoded(state).await?;
        // A version that can't be read is replaced too.
        let stored = self.entity(VERSION_ENTITY).value::<u32>().await;
        if stored != Ok(Some(version)) {
            self.entity(VERSION_ENTITY).set_value(&version).await?;
        }
        Ok(())
    }

    /// [`Context::emit`] or [`Context::restart`] with the state after the event. Without it, the next reader folds.
    pub async fn emit_encoded(
        &mut self,
        layout: &EventLayout<'_>,
        event: Bytes,
        state: Option<Bytes>,
        is_restart: bool,
    ) -> Result<(), AgentError> {
        self.check_emit(layout.topic)?;
        match state {
            Some(state) => self.store_state_encoded(layout.version, state).await?,
            None => self.entity(VERSION_ENTITY).clear().await?,
        }
        if is_restart {
            self.entity(EVENTS_ENTITY).clear().await?;
        }
        self.append_encoded(layout.message.to_owned(), event, layout.topic).await
    }
}

//! Tests of event-sourced agents in the form given, when, then.

use super::{TestGrid, apply, view_of};
use crate::{
    call::Call,
    context::Context,
    encoded::EventLayout,
    error::CallError,
    events::{EventSourced, PastEvent},
    host::{Turn, TurnBounds},
};
use afdg_types::{AgentError, AgentRef, MessageId, Origin};
use bytes::Bytes;
use prost::Message;
use std::{fmt::Debug, sync::Arc};

/// The history of an agent before a call. Returned by [`TestGrid::given`].
#[must_use = "the events are stored when Given::when is awaited"]
pub struct Given<S: EventSourced> {
    grid: TestGrid,
    events: Vec<S::Event>,
}

/// The result and the effects of a call to an event-sourced agent. Returned by [`Given::when`].
#[must_use = "check the outcome with Outcome::then or Outcome::then_refused"]
#[non_exhaustive]
pub struct Outcome<S: EventSourced, R> {
    /// The call's result.
    pub result: Result<R, CallError>,
    /// The agent's new events, including those of sends that the call has caused. After a
    /// [restart](Context::restart), these are all of its events.
    pub events: Vec<S::Event>,
    /// The agent's state afterwards.
    pub state: S,
}

impl TestGrid {
    /// Begins a test of an [`EventSourced`] agent with its past events.
    ///
    /// ```text
    /// let outcome = grid.given::<Wallet>([deposited(5)]).when(withdraw("ann", 3)).await;
    /// outcome.then([withdrawn(3)]);
    /// assert_eq!(outcome.state.cents, 2);
    ///
    /// grid.given::<Wallet>([]).when(withdraw("bob", 3)).await.then_refused("BALANCE_SHORT");
    /// ```
    pub fn given<S: EventSourced>(&self, events: impl IntoIterator<Item = S::Event>) -> Given<S> {
        Given { grid: self.clone(), events: events.into_iter().collect() }
    }

    /// Returns the state of an [`EventSourced`] agent, as [`Context::state`] would.
    pub async fn folded<S: EventSourced>(&self, agent: &AgentRef) -> Result<S, AgentError> {
        self.context(agent, true).state::<S>().await
    }

    /// Returns all events of an [`EventSourced`] agent.
    pub async fn events<S: EventSourced>(
        &self,
        agent: &AgentRef,
    ) -> Result<Vec<PastEvent<S::Event>>, AgentError> {
        self.context(agent, true).events::<S>(0..u64::MAX).await
    }

    /// Stores an event as a handler would, but does not publish it.
    async fn store_event<S: EventSourced>(&self, agent: &AgentRef, event: S::Event) -> Result<(), CallError> {
        let mut context = self.context(agent, false);
        context.emit::<S>(event).await.map_err(CallError::Agent)?;
        self.store_writes(agent, context)
    }

    /// Appends encoded events, and does not publish them. The next reader of the state folds them.
    #[doc(hidden)] // For afdg-worker.
    pub async fn store_encoded_events(
        &self,
        agent: &AgentRef,
        layout: &EventLayout<'_>,
        events: Vec<Bytes>,
    ) -> Result<(), CallError> {
        for event in events {
            let mut context = self.context(agent, false);
            context.emit_encoded(layout, event, None, false).await.map_err(CallError::Agent)?;
            self.store_writes(agent, context)?;
        }
        Ok(())
    }

    /// Commits the context's changes of entities, and discards its other effects.
    fn store_writes(&self, agent: &AgentRef, context: Context) -> Result<(), CallError> {
        let output =
            context.finish(Ok(Bytes::new())).map_err(|failure| CallError::Grid((&failure).into()))?;
        let mut state = self.state();
        apply(Arc::make_mut(state.agents.entry(agent.clone()).or_default()), output.writes);
        Ok(())
    }

    /// Returns a context for the agent's committed rows, outside of any message.
    fn context(&self, agent: &AgentRef, read_only: bool) -> Context {
        let state = self.state();
        let message_id = MessageId::from_router(state.now_ms, 0);
        let turn = Turn {
            agent: agent.clone(),
            method: String::new(),
            message_id,
            parent: message_id,
            request: Bytes::new(),
            now_ms: state.now_ms,
            seed: state.seed.into(),
            read_only,
            bounds: TurnBounds::default(),
            origin: Origin::EMPTY,
            version: None,
        };
        Context::new(&turn, view_of(state.agents.get(agent).cloned().unwrap_or_default()))
    }
}

impl<S: EventSourced> Given<S>
where
    S::Event: PartialEq,
{
    /// Appends the given events to the history of the call's agent, without publishing them, and makes the call.
    ///
    /// # Panics
    ///
    /// Panics if the call names no valid agent, or if the agent's events can't be stored or read.
    pub async fn when<R: Message + Default>(self, call: Call<R>) -> Outcome<S, R> {
        self.run(call)
            .await
            .unwrap_or_else(|error| panic!("the test of an event-sourced agent can't run: {error}"))
    }

    async fn run<R: Message + Default>(self, call: Call<R>) -> Result<Outcome<S, R>, CallError> {
        let (grid, agent) = (self.grid, call.target()?.agent);
        for event in self.events {
            grid.store_event::<S>(&agent, event).await?;
        }
        let before = grid.events::<S>(&agent).await.map_err(CallError::Agent)?;
        let result = grid.call(call).await;
        let after = grid.events::<S>(&agent).await.map_err(CallError::Agent)?;
        let kept = if after.starts_with(&before) { before.len() } else { 0 };
        let events = after.into_iter().skip(kept).map(|past| past.event).collect();
        Ok(Outcome { result, events, state: grid.folded::<S>(&agent).await.map_err(CallError::Agent)? })
    }
}

impl<S: EventSourced, R> Outcome<S, R>
where
    S::Event: PartialEq + Debug,
{
    /// Asserts that the call has succeeded and has emitted exactly these events. Returns the response.
    #[track_caller]
    pub fn then(&self, events: impl IntoIterator<Item = S::Event>) -> &R {
        let response = match &self.result {
            Ok(response) => response,
            Err(error) => panic!("the call has failed: {error}"),
        };
        assert_eq!(self.events, events.into_iter().collect::<Vec<_>>(), "the call has emitted other events");
        response
    }

    /// Asserts that the call has failed with this reason, such as `BALANCE_SHORT`.
    #[track_caller]
    pub fn then_refused(&self, reason: &str) {
        match &self.result {
            Ok(_) => panic!(
                "the call has succeeded instead of failing with {reason}, with the events {:?}",
                self.events
            ),
            Err(error) => {
                assert_eq!(error.reason(), reason, "the call has failed for another reason: {error}")
            }
        }
    }
}

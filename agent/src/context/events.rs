//! The methods of [`Context`] for event sourcing.

use super::Context;
use crate::{
    error::refusal_of,
    events::{EVENTS_ENTITY, EventSourced, PastEvent, STATE_ENTITY, StoredEvent, VERSION_ENTITY},
    host::TurnFailure,
};
use afdg_types::{AgentError, Reason, topics::check_topic_name};
use bytes::Bytes;
use prost::{Message, Name};
use std::ops::Range;

/// Number of events that a fold holds in memory.
const FOLD_PAGE_EVENTS: u64 = 256;

impl Context {
    /// Returns the state after all of the agent's events. See [`EventSourced`] for an example.
    ///
    /// Usually, this reads the stored state. If another [`EventSourced::VERSION`] has stored it, older or newer, or if `S`
    /// can't decode it, the events are folded again. A writing turn stores the result. A read-only turn can't, so it
    /// folds in every call until a writing turn has read the state.
    ///
    /// A fold must fit into the turn's limits of memory and time. Before a [wait](Context::wait) that releases the agent, it
    /// can read at most 4 MiB. Use [`Context::restart`] to shorten a history.
    ///
    /// # Errors
    ///
    /// `ITEM_UNREADABLE` if an event can't be decoded, or if the agent has an entity `state` but was not event-sourced.
    pub async fn state<S: EventSourced>(&mut self) -> Result<S, AgentError> {
        if let Some(state) = self.current_state::<S>().await? {
            return Ok(state);
        }
        let Some(state) = self.fold::<S>().await? else { return Ok(S::default()) };
        if !self.read_only {
            self.store_state(&state, true).await?;
        }
        Ok(state)
    }

    /// Appends an event, applies it, and returns the new state.
    ///
    /// The event, the state and the record for [`EventSourced::TOPIC`] are committed with the turn, or not at all.
    ///
    /// # Errors
    ///
    /// Those of [`Context::state`], [`Entity::push`](crate::Entity::push) and [`Context::publish`].
    pub async fn emit<S: EventSourced>(&mut self, event: S::Event) -> Result<S, AgentError> {
        self.check_emit(S::TOPIC)?;
        let current = self.current_state::<S>().await?;
        let is_folded_anew = current.is_none();
        let mut state = match current {
            Some(state) => state,
            None => self.fold::<S>().await?.unwrap_or_default(),
        };
        state.apply(&event);
        self.store_state(&state, is_folded_anew).await?;
        self.append_event::<S>(&event).await?;
        Ok(state)
    }

    /// Replaces all events with one opening event, and returns the state that follows from this event alone.
    ///
    /// The event must carry everything that the state still needs, like a balance that is brought forward. It is
    /// published like any other event. An agent that was not event-sourced can begin its history in this way.
    pub async fn restart<S: EventSourced>(&mut self, opening: S::Event) -> Result<S, AgentError> {
        self.check_emit(S::TOPIC)?;
        let mut state = S::default();
        state.apply(&opening);
        self.store_state(&state, true).await?;
        self.entity(EVENTS_ENTITY).clear().await?;
        self.append_event::<S>(&opening).await?;
        Ok(state)
    }

    /// Returns the number of the agent's events since its last [restart](Context::restart).
    pub async fn event_count(&mut self) -> Result<u64, AgentError> {
        self.entity(EVENTS_ENTITY).len().await
    }

    /// Returns the events in `range`, counted from 0. Indexes past the end are ignored. All returned events are held in
    /// memory, so read a long history in parts.
    pub async fn events<S: EventSourced>(
        &mut self,
        range: Range<u64>,
    ) -> Result<Vec<PastEvent<S::Event>>, AgentError> {
        let first = range.start;
        let stored = self.entity(EVENTS_ENTITY).range::<StoredEvent>(range).await?;
        let mut events = Vec::with_capacity(stored.len());
        for (stored, index) in stored.into_iter().zip(first..=u64::MAX) {
            let event = stored.decode::<S>().map_err(|error| {
                let text = format!("item {index} of entity '{EVENTS_ENTITY}' can't be decoded: {error}");
                self.fail_unless_handled(TurnFailure::ItemUnreadable(text))
            })?;
            events.push(PastEvent { time_ms: stored.time_ms, event });
        }
        Ok(events)
    }

    /// Returns the stored state if this version has stored it and can decode it.
    async fn current_state<S: EventSourced>(&mut self) -> Result<Option<S>, AgentError> {
        if self.entity(VERSION_ENTITY).value::<u32>().await? != Some(S::VERSION) {
            return Ok(None);
        }
        match self.entity(STATE_ENTITY).value::<S>().await {
            Err(error) if error.reason == Reason::ItemUnreadable.as_str() => Ok(None),
            result => result,
        }
    }

    /// Applies all events to the default state. Returns `None` if there are none.
    async fn fold<S: EventSourced>(&mut self) -> Result<Option<S>, AgentError> {
        let count = self.event_count().await?;
        if count == 0 {
            return self.check_no_plain_state().await.map(|()| None);
        }
        let mut state = S::default();
        for first in (0..count).step_by(FOLD_PAGE_EVENTS as usize) {
            for past in self.events::<S>(first..first + FOLD_PAGE_EVENTS).await? {
                state.apply(&past.event);
            }
        }
        Ok(Some(state))
    }

    /// Fails if a handler has written the entity `state` itself. The first event would overwrite that data.
    pub(super) async fn check_no_plain_state(&mut self) -> Result<(), AgentError> {
        if self.entity(STATE_ENTITY).is_empty().await? {
            return Ok(());
        }
        let text = format!(
            "the agent has an entity '{STATE_ENTITY}' but no events; read that entity, and pass an opening event to \
             Context::restart"
        );
        Err(self.fail_unless_handled(TurnFailure::ItemUnreadable(text)))
    }

    pub(super) fn check_emit(&mut self, topic: Option<&str>) -> Result<(), AgentError> {
        self.check_writable()?;
        topic.map_or(Ok(()), check_topic_name).map_err(refusal_of)
    }

    /// Must be the caller's first change: a handler may ignore the error that the state can't be encoded.
    /// All later errors fail the turn.
    async fn store_state<S: EventSourced>(
        &mut self,
        state: &S,
        with_version: bool,
    ) -> Result<(), AgentError> {
        self.entity(STATE_ENTITY).set_value(state).await?;
        if with_version {
            self.entity(VERSION_ENTITY).set_value(&S::VERSION).await?;
        }
        Ok(())
    }

    async fn append_event<S: EventSourced>(&mut self, event: &S::Event) -> Result<(), AgentError> {
        let value = Message::encode_to_vec(event).into();
        self.append_encoded(<S::Event as Name>::full_name(), value, S::TOPIC).await
    }

    pub(super) async fn append_encoded(
        &mut self,
        message: String,
        value: Bytes,
        topic: Option<&str>,
    ) -> Result<(), AgentError> {
        let stored = StoredEvent { time_ms: self.now_ms, message, value };
        self.entity(EVENTS_ENTITY).push(&stored).await?;
        topic.map_or(Ok(()), |topic| self.add_record(topic, stored.message, stored.value))
    }
}

//! The queues of [`Signal`]s, which are entities of the agent.
//!
//! A list can't drop its first items. So a queue has two: handlers receive from one, and send to the other. Once the first is
//! used up, it is cleared, and the two change places. An empty queue has no entities.

use super::{Context, named_promises::check_size};
use crate::{
    host::TurnFailure,
    item, list,
    promise::{Settled, Signal},
    row::EntityKey,
    store::Store,
};
use afdg_types::{
    AgentError, Code,
    limits::SIGNAL_VALUES_MAX,
    waits::{SIGNAL_ENTITY_PREFIX, signal_list_entity},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The only item of the entity `afdg.signal/NAME`. It is stored, so the names must not change.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Position {
    /// The list from which handlers receive, 0 or 1.
    list: u8,
    /// The index of the next value in that list.
    next: u64,
    /// Number of values that nobody has received.
    waiting: u64,
}

impl Context {
    /// Adds a value to a signal's queue when this turn is committed. Each value ends one wait, in the order of sending.
    ///
    /// # Errors
    ///
    /// `SIGNAL_FULL` if [`SIGNAL_VALUES_MAX`] values wait already. Otherwise as for [`Context::complete`].
    pub async fn signal<T: Serialize + DeserializeOwned>(
        &mut self,
        signal: &Signal<T>,
        value: &T,
    ) -> Result<(), AgentError> {
        let encoded = item::encode(&Settled::Value(value)).map_err(|error| error.to_string());
        let encoded = encoded.and_then(|bytes| item::decode::<Settled<T>>(&bytes).map(|_| bytes));
        let item = encoded.map_err(|error| {
            let text = format!("the value of the signal '{}' can't be stored: {error}", signal.name());
            self.fail_unless_handled(TurnFailure::ItemUnwritable(text))
        })?;
        self.signal_encoded(signal.name(), item).await
    }

    /// [`Context::signal`] with the whole item, `{"value": ...}`.
    #[doc(hidden)] // For workers.
    pub async fn signal_encoded(&mut self, name: &str, item: Vec<u8>) -> Result<(), AgentError> {
        self.check_writable()?;
        self.check_promise_name(name)?;
        check_size(name, &item).map_err(|failure| self.fail_hopeless(failure))?;
        let stored = position_of(&self.store, name).await.map_err(|failure| self.fail(failure))?;
        let position = stored.unwrap_or_default();
        if position.waiting >= SIGNAL_VALUES_MAX {
            let text = format!(
                "{SIGNAL_VALUES_MAX} values of the signal '{name}' wait for a handler to receive them"
            );
            return Err(AgentError::new(Code::ResourceExhausted, "SIGNAL_FULL", text));
        }
        let list = if stored.is_some() { position.list ^ 1 } else { position.list };
        self.entity(&signal_list_entity(list, name)).push_encoded(item.into()).await?;
        self.entity(&position_key(name))
            .set_value(&Position { waiting: position.waiting + 1, ..position })
            .await
    }

    /// Removes the first value from a signal's queue, and returns its item.
    pub(super) async fn receive(&mut self, name: &str) -> Result<Option<Bytes>, AgentError> {
        let position = position_of(&self.store, name).await.map_err(|failure| self.fail(failure))?;
        let Some(Position { list, next, waiting }) = position else { return Ok(None) };
        let (key, own) = (signal_list_entity(list, name), position_key(name));
        let item = self.entity(&key).get_encoded(next).await?;
        let mut position = Position { list, next: next + 1, waiting: waiting.saturating_sub(1) };
        if position.next >= self.entity(&key).len().await? {
            self.entity(&key).clear().await?;
            (position.list, position.next) = (list ^ 1, 0);
        }
        match position.waiting {
            0 => self.entity(&own).clear().await?,
            _ => self.entity(&own).set_value(&position).await?,
        }
        Ok(item)
    }
}

/// Returns the item of the first value in a signal's queue.
pub(super) async fn first_value(store: &Store, name: &str) -> Result<Option<Bytes>, TurnFailure> {
    let Some(Position { list, next, .. }) = position_of(store, name).await? else { return Ok(None) };
    let item = list::get(store, entity_key(&signal_list_entity(list, name))?, next).await?;
    // An import or a handler may have written the entities.
    let item = item.ok_or_else(|| damaged(name, "it lacks its first value"))?;
    check_size(name, &item).map(|()| Some(item))
}

/// Returns the number of values in a signal's queue.
pub(super) async fn values_waiting(store: &Store, name: &str) -> Result<u64, TurnFailure> {
    Ok(position_of(store, name).await?.map_or(0, |position| position.waiting))
}

/// Checks the item of the entity `afdg.signal/NAME`.
pub fn check_signal_position(item: &[u8]) -> Result<(), String> {
    item::decode::<Position>(item).map(drop)
}

async fn position_of(store: &Store, name: &str) -> Result<Option<Position>, TurnFailure> {
    let item = list::get(store, entity_key(&position_key(name))?, 0).await?;
    item.map(|item| item::decode(&item).map_err(|error| damaged(name, &error))).transpose()
}

fn position_key(name: &str) -> String {
    format!("{SIGNAL_ENTITY_PREFIX}{name}")
}

fn entity_key(key: &str) -> Result<EntityKey<'_>, TurnFailure> {
    EntityKey::new(key).map_err(|error| TurnFailure::Step(error.to_string()))
}

fn damaged(name: &str, why: &str) -> TurnFailure {
    TurnFailure::ItemUnreadable(format!("the queue of the signal '{name}' is damaged: {why}"))
}

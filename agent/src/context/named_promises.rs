//! Completes and reads [`NamedPromise`]s, which are entities of the agent.

use super::Context;
use crate::{
    error::{shorten, truncated},
    host::TurnFailure,
    item, list,
    promise::{Awaitable, NamedPromise, Settled, Source, result_of_item},
    row::EntityKey,
    store::Store,
};
use afdg_types::{
    AgentError,
    limits::{PROMISE_NAME_BYTES_MAX, REJECTION_BYTES_MAX, STEP_RESULT_BYTES_MAX},
    steps::StepResult,
    waits::promise_entity,
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

impl Context {
    /// Completes a named promise when this turn is committed, which wakes the handlers that wait for it.
    ///
    /// Returns `false` and changes nothing if the promise has a result already.
    ///
    /// # Errors
    ///
    /// `ITEM_UNWRITABLE` if `T` can't encode the value or read it back. The turn fails if the method is read-only, or if the
    /// value exceeds [`STEP_RESULT_BYTES_MAX`].
    pub async fn complete<T: Serialize + DeserializeOwned>(
        &mut self,
        promise: &NamedPromise<T>,
        value: &T,
    ) -> Result<bool, AgentError> {
        let encoded = item::encode(&Settled::Value(value)).map_err(|error| error.to_string());
        // A value that no handler can read must not use up the promise.
        let encoded = encoded.and_then(|bytes| item::decode::<Settled<T>>(&bytes).map(|_| bytes));
        self.settle(promise.name(), encoded).await
    }

    /// Like [`Context::complete`], but the waiting handlers get the error `PROMISE_REJECTED` with this text.
    ///
    /// The text is truncated to [`REJECTION_BYTES_MAX`] bytes.
    pub async fn reject<T>(&mut self, promise: &NamedPromise<T>, text: &str) -> Result<bool, AgentError> {
        let mut text = text.to_owned();
        shorten(&mut text, REJECTION_BYTES_MAX);
        let encoded = item::encode(&Settled::<()>::Rejection(text)).map_err(|error| error.to_string());
        self.settle(promise.name(), encoded).await
    }

    /// Returns the value of a named promise without waiting, or `None` if it has no result. Read-only methods may use it.
    ///
    /// # Errors
    ///
    /// `PROMISE_REJECTED`, or `PROMISE_UNREADABLE` if the stored value is not a `T`.
    pub async fn peek<T: DeserializeOwned>(
        &mut self,
        promise: &NamedPromise<T>,
    ) -> Result<Option<T>, AgentError> {
        let item = self.peek_encoded(promise.name()).await?;
        item.map(|item| promise.source().decode(&item)).transpose()
    }

    /// [`Context::peek`] without decoding. Returns the whole item, `{"value": ...}`.
    #[doc(hidden)] // For workers.
    pub async fn peek_encoded(&mut self, name: &str) -> Result<Option<Bytes>, AgentError> {
        self.check_promise_name(name)?;
        let result = read_named(&self.store, name).await;
        let Some(result) = result.map_err(|failure| self.fail(failure))? else { return Ok(None) };
        self.count_result(result.map_err(|error| Source::Named(name.to_owned()).name_in(error))).map(Some)
    }

    /// Deletes the result of a named promise, so that it can be completed again.
    ///
    /// The handlers that have been waiting for the result still get it. One that begins to wait later does not.
    pub async fn reset<T>(&mut self, promise: &NamedPromise<T>) -> Result<(), AgentError> {
        let name = promise.name();
        self.check_promise_name(name)?;
        // Clearing reads the same row, so a replay finds this read in older journals too. A result that can't be read must
        // not prevent its reset.
        let head = self.head_result(name).await;
        if let Some(result) = head.map_err(|failure| self.fail(failure))? {
            if self.steps.overlap.is_some() {
                for wait in self.overlap().waits().filter(|wait| wait.awaits(name)) {
                    wait.resets.entry(name.to_owned()).or_insert_with(|| result.clone());
                }
            }
            if !self.is_replaying() {
                self.live_view().workflows().inspect(|workflows| workflows.report_reset(name, result));
            }
        }
        self.entity(&promise_entity(name)).clear().await
    }

    /// Returns the result of a named promise if it is in the entity's head, as all are that handlers have written.
    async fn head_result(&self, name: &str) -> Result<Option<StepResult>, TurnFailure> {
        let key = promise_entity(name);
        let entity = EntityKey::new(&key).map_err(|error| TurnFailure::Step(error.to_string()))?;
        let head = self.store.head(entity).await?;
        let item = head.tail.first().filter(|item| head.tail_first == 0 && check_size(name, item).is_ok());
        Ok(item.map(|item| result_of_item(item.clone()).map_err(truncated)))
    }

    pub(super) fn check_promise_name(&mut self, name: &str) -> Result<(), AgentError> {
        self.check_name("the name or label of a promise", name, PROMISE_NAME_BYTES_MAX)
    }

    /// Stores a promise's item, unless it has one. `encoded` is the item, or the reason why there is none.
    pub(super) async fn settle(
        &mut self,
        name: &str,
        encoded: Result<Vec<u8>, String>,
    ) -> Result<bool, AgentError> {
        self.check_writable()?;
        self.check_promise_name(name)?;
        let item = encoded.map_err(|error| {
            let text = format!("the value of the promise '{name}' can't be stored: {error}");
            self.fail_unless_handled(TurnFailure::ItemUnwritable(text))
        })?;
        check_size(name, &item).map_err(|failure| self.fail_hopeless(failure))?;
        let key = promise_entity(name);
        let mut entity = self.entity(&key);
        let is_open = entity.is_empty().await?;
        if is_open {
            entity.push_encoded(item.into()).await?;
        }
        Ok(is_open)
    }
}

/// Returns the result of a named promise. A value is the whole item.
pub(super) async fn read_named(store: &Store, name: &str) -> Result<Option<StepResult>, TurnFailure> {
    let key = promise_entity(name);
    let entity = EntityKey::new(&key).map_err(|error| TurnFailure::Step(error.to_string()))?;
    let Some(item) = list::get(store, entity, 0).await? else { return Ok(None) };
    // An import may have written the entity.
    check_size(name, &item)?;
    Ok(Some(result_of_item(item).map_err(truncated)))
}

/// Fails if the item is too large to be recorded as the end of a wait.
pub(super) fn check_size(name: &str, item: &[u8]) -> Result<(), TurnFailure> {
    if item.len() <= STEP_RESULT_BYTES_MAX {
        return Ok(());
    }
    Err(TurnFailure::TooLarge(format!(
        "the value of the promise '{name}' has {} bytes; at most {STEP_RESULT_BYTES_MAX}",
        item.len()
    )))
}

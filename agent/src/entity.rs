//! Entities: the agent's own data, stored as lists of typed items.

use crate::{
    context::Context,
    host::TurnFailure,
    list,
    row::{EntityKey, Head},
};
use afdg_types::{AgentError, Code, limits::ITEM_BYTES_MAX};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::ops::Range;

/// A list of items, stored under one key of the agent. A single value is a list of one item.
///
/// Items are encoded as MessagePack with field names, at most [`ITEM_BYTES_MAX`] bytes each. Appending or
/// reading an item costs the same for a list of ten items as for one of a million.
///
/// ```
/// # use afdg_agent::{AgentError, Context};
/// # async fn handler(ctx: &mut Context) -> Result<(), AgentError> {
/// let visits: u64 = ctx.entity("visits").value().await?.unwrap_or(0);
/// ctx.entity("visits").set_value(&(visits + 1)).await?;
///
/// let mut notes = ctx.entity("notes");
/// notes.push("called back").await?;
/// let length = notes.len().await?;
/// let last_ten: Vec<String> = notes.range(length.saturating_sub(10)..length).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Methods return [`AgentError`], so that a handler can use `?`. Failures of the grid (storage, a limit, a
/// write in a read-only method, an invalid key) fail the whole turn, even if the handler ignores the error.
///
/// Two errors can be handled, for example by reading the item as an older type. A handler that returns one of
/// them fails its turn:
///
/// - `ITEM_UNREADABLE` (DATA_LOSS): the stored item can't be decoded as the requested type.
/// - `ITEM_UNWRITABLE` (INTERNAL): the new item can't be encoded.
pub struct Entity<'a> {
    context: &'a mut Context,
    key: &'a str,
}

impl<'a> Entity<'a> {
    pub(crate) fn new(context: &'a mut Context, key: &'a str) -> Self {
        Self { context, key }
    }

    /// Returns the number of items.
    pub async fn len(&mut self) -> Result<u64, AgentError> {
        Ok(self.head().await?.length)
    }

    pub(crate) async fn head(&mut self) -> Result<Head, AgentError> {
        let entity = self.key()?;
        let head = self.context.store.head(entity).await;
        self.checked(head)
    }

    /// Returns `true` if the entity has no items.
    pub async fn is_empty(&mut self) -> Result<bool, AgentError> {
        Ok(self.len().await? == 0)
    }

    /// Returns the item at `index`, counted from 0, or `None` past the end.
    pub async fn get<T: DeserializeOwned>(&mut self, index: u64) -> Result<Option<T>, AgentError> {
        let item = self.get_encoded(index).await?;
        item.map(|item| self.decode(index, &item)).transpose()
    }

    /// [`Entity::get`] without decoding.
    #[doc(hidden)] // For workers.
    pub async fn get_encoded(&mut self, index: u64) -> Result<Option<Bytes>, AgentError> {
        let entity = self.key()?;
        let item = list::get(&self.context.store, entity, index).await;
        self.checked(item)?.map(|item| self.given(item)).transpose()
    }

    /// Returns the items in `range`. Indexes past the end are ignored. All returned items are held in memory,
    /// so read a long list in parts.
    pub async fn range<T: DeserializeOwned>(&mut self, range: Range<u64>) -> Result<Vec<T>, AgentError> {
        self.range_with(range, |entity, index, item| entity.decode(index, &item)).await
    }

    /// [`Entity::range`] without decoding.
    #[doc(hidden)] // For workers.
    pub async fn range_encoded(&mut self, range: Range<u64>) -> Result<Vec<Bytes>, AgentError> {
        self.range_with(range, |_, _, item| Ok(item)).await
    }

    async fn range_with<T>(
        &mut self,
        range: Range<u64>,
        convert: fn(&mut Self, u64, Bytes) -> Result<T, AgentError>,
    ) -> Result<Vec<T>, AgentError> {
        let entity = self.key()?;
        let head = self.context.store.head(entity).await;
        let head = self.checked(head)?;
        let (mut index, end) = (range.start, range.end.min(head.length));
        let mut items = Vec::new();
        while index < end {
            let run = list::run_at(&self.context.store, entity, &head, index).await;
            for item in self.checked(run)?.unwrap_or_default() {
                if index == end {
                    break;
                }
                let item = self.given(item)?;
                items.push(convert(self, index, item)?);
                index += 1;
            }
        }
        Ok(items)
    }

    /// Appends an item.
    pub async fn push<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), AgentError> {
        let (entity, item) = self.writing(item)?;
        let done = list::push(&mut self.context.store, entity, item).await;
        self.checked(done)
    }

    /// Appends an item that is encoded already.
    #[doc(hidden)] // For workers.
    pub async fn push_encoded(&mut self, item: Bytes) -> Result<(), AgentError> {
        let entity = self.writing_encoded(&item)?;
        let done = list::push(&mut self.context.store, entity, item).await;
        self.checked(done)
    }

    /// Replaces the item at `index`. Fails with `INDEX_OUT_OF_RANGE` (OUT_OF_RANGE) if there is none.
    pub async fn set<T: Serialize + ?Sized>(&mut self, index: u64, item: &T) -> Result<(), AgentError> {
        let (_, item) = self.writing(item)?;
        self.set_encoded(index, item).await
    }

    /// [`Entity::set`] for an item that is encoded already.
    #[doc(hidden)] // For workers.
    pub async fn set_encoded(&mut self, index: u64, item: Bytes) -> Result<(), AgentError> {
        let entity = self.writing_encoded(&item)?;
        let done = list::set(&mut self.context.store, entity, index, item).await;
        match self.checked(done)? {
            true => Ok(()),
            false => Err(AgentError::new(
                Code::OutOfRange,
                "INDEX_OUT_OF_RANGE",
                format!("entity '{}' has no item {index}", self.key),
            )),
        }
    }

    /// Keeps the first `length` items and removes the rest. Does nothing if the list is not longer.
    ///
    /// Each removed page of up to 16 items adds about 30 bytes to the turn's effects, whose total
    /// size is limited.
    pub async fn truncate(&mut self, length: u64) -> Result<(), AgentError> {
        self.context.check_writable()?;
        let entity = self.key()?;
        let done = list::truncate(&mut self.context.store, entity, length).await;
        self.checked(done)
    }

    /// Removes all items. The cost does not depend on their number.
    pub async fn clear(&mut self) -> Result<(), AgentError> {
        self.context.check_writable()?;
        let entity = self.key()?;
        let done = list::clear(&mut self.context.store, entity).await;
        self.checked(done)
    }

    /// Returns the single value: the first item, if any.
    pub async fn value<T: DeserializeOwned>(&mut self) -> Result<Option<T>, AgentError> {
        self.get(0).await
    }

    /// Replaces all items with this single value.
    pub async fn set_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), AgentError> {
        let (entity, item) = self.writing(value)?;
        let done = list::replace(&mut self.context.store, entity, item).await;
        self.checked(done)
    }

    /// [`Entity::set_value`] for an item that is encoded already.
    #[doc(hidden)] // For workers.
    pub async fn set_value_encoded(&mut self, item: Bytes) -> Result<(), AgentError> {
        let entity = self.writing_encoded(&item)?;
        let done = list::replace(&mut self.context.store, entity, item).await;
        self.checked(done)
    }

    fn key(&mut self) -> Result<EntityKey<'a>, AgentError> {
        let key = EntityKey::new(self.key);
        key.map_err(|error| self.context.fail(TurnFailure::ItemUnwritable(error.to_string())))
    }

    fn checked<T>(&mut self, result: Result<T, TurnFailure>) -> Result<T, AgentError> {
        result.map_err(|failure| self.context.fail(failure))
    }

    fn writing<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(EntityKey<'a>, Bytes), AgentError> {
        self.context.check_writable()?;
        let entity = self.key()?;
        let bytes = crate::item::encode_for(item, |bytes| self.context.declared.error(self.key, bytes));
        let bytes = bytes.map_err(|error| {
            let message = format!("an item of entity '{entity}' can't be stored: {error}");
            self.context.fail_unless_handled(TurnFailure::ItemUnwritable(message))
        })?;
        self.check_size(&bytes)?;
        Ok((entity, bytes.into()))
    }

    fn writing_encoded(&mut self, item: &[u8]) -> Result<EntityKey<'a>, AgentError> {
        self.context.check_writable()?;
        let entity = self.key()?;
        self.check_size(item).map(|()| entity)
    }

    /// Counts an item that the handler gets towards the turn's memory limit.
    fn given(&mut self, item: Bytes) -> Result<Bytes, AgentError> {
        let counted = self.context.store.count_given(item.len());
        self.checked(counted).map(|()| item)
    }

    fn check_size(&mut self, bytes: &[u8]) -> Result<(), AgentError> {
        if bytes.len() > ITEM_BYTES_MAX {
            let entity = self.key;
            return Err(self.context.fail(TurnFailure::TooLarge(format!(
                "an item of entity '{entity}' has {} bytes; at most {ITEM_BYTES_MAX}",
                bytes.len()
            ))));
        }
        Ok(())
    }

    fn decode<T: DeserializeOwned>(&mut self, index: u64, item: &[u8]) -> Result<T, AgentError> {
        crate::item::decode(item).map_err(|error| {
            let message = format!(
                "item {index} of entity '{}' can't be decoded as {}: {error}",
                self.key,
                std::any::type_name::<T>()
            );
            self.context.fail_unless_handled(TurnFailure::ItemUnreadable(message))
        })
    }
}

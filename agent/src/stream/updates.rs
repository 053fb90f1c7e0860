//! The result of one run of a streaming method's handler.

use super::Cursor;
use crate::{
    context::Context,
    host::TurnFailure,
    output::{Chunk, Output},
};
use afdg_types::{AgentError, Code, RequestDigest, streams::StreamMessage};
use bytes::Bytes;
use prost::Message;
use serde::de::DeserializeOwned;
use std::{fmt, marker::PhantomData, ops::Range};

/// Maximum number of items that one run of [`Updates::follow`] returns.
const PAGE_ITEMS_MAX: usize = 256;
/// [`Updates::follow`] stops once its items or its messages have this many bytes.
const PAGE_BYTES_TARGET: usize = 256 * 1024;

/// The messages that a streaming method has for a client after the client's [`Cursor`].
///
/// The handler of `rpc Watch(WatchRequest) returns (stream Change)` is read-only, and returns without waiting. If it
/// returns messages, it runs again at once with the cursor of the last one. Otherwise it runs again when the agent's
/// entities change, or one of its actions emits a chunk. Neither time nor a change of another agent causes a run. An error ends the stream.
///
/// ```text
/// async fn watch(&self, ctx: &mut Context, _: WatchRequest, cursor: Option<Cursor>) -> Result<Updates<Change>, AgentError> {
///     Updates::follow(ctx, "changes", cursor, |text: String| Change { text, ..Change::default() }).await
/// }
/// ```
///
/// Clients with the same request and cursor share a run, unless the handler uses [`Context::caller`] or
/// [`Context::metadata`]. The messages of one run may have at most
/// [`MESSAGE_BYTES_MAX`](afdg_types::limits::MESSAGE_BYTES_MAX) bytes together.
#[must_use = "updates reach the client only if the handler returns them"]
pub struct Updates<M> {
    pub(super) messages: Vec<StreamMessage>,
    is_end: bool,
    /// [`Updates::follow`] has left items for the next run.
    has_more: bool,
    message: PhantomData<fn() -> M>,
}

impl<M> Updates<M> {
    /// Returns updates without messages: the client is up to date.
    pub fn new() -> Self {
        Self { messages: Vec::new(), is_end: false, has_more: false, message: PhantomData }
    }

    /// Ends the stream after these messages. After [`Updates::follow`], the stream ends once it has sent the whole list.
    pub fn end(self) -> Self {
        Self { is_end: true, ..self }
    }

    pub(super) fn is_end(&self) -> bool {
        self.is_end && !self.has_more
    }
}

impl<M: Message> Updates<M> {
    /// Appends a message. A run that gets `cursor` must return only the messages after this one.
    ///
    /// The stream fails with `CURSOR_INVALID` if the cursor's text is not [allowed](Cursor), and with `CURSOR_REPEATED` if
    /// a run ends at the cursor that it began with.
    pub fn push(&mut self, cursor: impl Into<Cursor>, message: &M) {
        let Cursor(cursor) = cursor.into();
        self.messages.push(StreamMessage { cursor, response: message.encode_to_vec().into() });
    }

    /// Returns the message unless the client has it already. For streams of current data, which may skip states in between.
    ///
    /// The cursor is a digest of the message. So the message must not depend on the time or on random numbers: the handler
    /// would run without a pause.
    pub fn latest(cursor: Option<Cursor>, message: &M) -> Self {
        let mut updates = Self::new();
        updates.push_latest(cursor.as_ref(), message);
        updates
    }

    /// Appends the message of [`Updates::latest`], if there is one.
    #[doc(hidden)] // For workers.
    pub fn push_latest(&mut self, cursor: Option<&Cursor>, message: &M) {
        let response = message.encode_to_vec();
        let digest = format!("{:016x}", RequestDigest::of(&response).0);
        if cursor.is_none_or(|cursor| cursor.as_str() != digest) {
            self.messages.push(StreamMessage { cursor: digest, response: response.into() });
        }
    }

    /// Returns a message for each item of an entity after `cursor`, or from the first item on. The cursor of a message has
    /// the index of its item and the generation of the list. An index alone is accepted too. One run returns at most 256
    /// messages of about 256 KiB together, and the next run continues.
    ///
    /// A client gets each item once, provided that handlers only [append](crate::Entity::push) to the entity. It does not
    /// get an item again that was [replaced](crate::Entity::set). If the list is [truncated](crate::Entity::truncate)
    /// and then grows past the cursor before the next run, the client misses the new items up to its cursor.
    ///
    /// # Errors
    ///
    /// - `CURSOR_OUT_OF_RANGE` (OUT_OF_RANGE): the list no longer has the cursor's item, or the list or its agent was
    ///   deleted and created again. The client should discard its data and start again without a cursor.
    /// - Those of [`Cursor::to_u64`] and of [`Entity`](crate::Entity).
    pub async fn follow<T: DeserializeOwned>(
        ctx: &mut Context,
        entity: &str,
        cursor: Option<Cursor>,
        mut message_of: impl FnMut(T) -> M,
    ) -> Result<Self, AgentError> {
        let (Range { start: mut index, end: length }, suffix) = ctx.rest_of(entity, cursor.as_ref()).await?;
        let (mut updates, mut message_bytes) = (Self::new(), 0_usize);
        let given_before = ctx.store.given_bytes();
        while updates.messages.len() < PAGE_ITEMS_MAX
            && message_bytes.max(ctx.store.given_bytes() - given_before) < PAGE_BYTES_TARGET
        {
            let Some(item) = ctx.entity(entity).get::<T>(index).await? else { break };
            updates.push(format!("{index}{suffix}"), &message_of(item));
            message_bytes += updates.messages.last().map_or(0, |message| message.response.len());
            index += 1;
        }
        updates.has_more = index < length;
        Ok(updates)
    }

    /// Returns a message for each chunk that the agent's actions have emitted after `cursor`. Without a cursor, begins with
    /// the oldest chunk that is [kept](Output). After a failover, continues with the attempts of the new leader.
    ///
    /// # Errors
    ///
    /// - `CURSOR_OUT_OF_RANGE` (OUT_OF_RANGE): chunks after the cursor were dropped for lack of room. The client should
    ///   discard its data and start again without a cursor.
    /// - `CURSOR_MALFORMED` (INVALID_ARGUMENT) for the cursor of another kind of stream.
    pub async fn follow_output<T: DeserializeOwned>(
        ctx: &mut Context,
        output: &Output<T>,
        cursor: Option<Cursor>,
        mut message_of: impl FnMut(Chunk<T>) -> M,
    ) -> Result<Self, AgentError> {
        let (chunks, has_more) = ctx.chunks_encoded(output.name(), cursor.as_ref())?;
        let mut updates = Self { has_more, ..Self::new() };
        for (cursor, Chunk { value, action, is_first }) in chunks {
            let value = crate::item::decode(&value).map_err(|error| {
                let text = format!("a chunk of the output '{}' can't be decoded: {error}", output.name());
                ctx.fail_unless_handled(TurnFailure::ItemUnreadable(text))
            })?;
            updates.push(cursor, &message_of(Chunk { value, action, is_first }));
        }
        Ok(updates)
    }
}

impl Context {
    /// Returns the items of one run of [`Updates::follow`] with the index of the first one, whether more follow, and the text
    /// that follows the index in their cursors.
    #[doc(hidden)] // For workers.
    pub async fn follow_encoded(
        &mut self,
        entity: &str,
        cursor: Option<&Cursor>,
    ) -> Result<(u64, Vec<Bytes>, bool, String), AgentError> {
        let (Range { start: first, end: length }, suffix) = self.rest_of(entity, cursor).await?;
        let (mut index, mut items, mut bytes) = (first, Vec::new(), 0);
        while items.len() < PAGE_ITEMS_MAX && bytes < PAGE_BYTES_TARGET {
            let Some(item) = self.entity(entity).get_encoded(index).await? else { break };
            (index, bytes) = (index + 1, bytes + item.len());
            items.push(item);
        }
        Ok((first, items, index < length, suffix))
    }

    /// Returns the indexes of a list's items after `cursor`, and the suffix of their cursors.
    async fn rest_of(
        &mut self,
        entity: &str,
        cursor: Option<&Cursor>,
    ) -> Result<(Range<u64>, String), AgentError> {
        let head = self.entity(entity).head().await?;
        let first = first_index(cursor, head.length)?;
        if cursor.and_then(Cursor::of_list).is_some_and(|(_, generation)| generation != head.generation) {
            let text = "the cursor belongs to a list that was cleared or deleted since; start again without a cursor";
            return Err(AgentError::new(Code::OutOfRange, "CURSOR_OUT_OF_RANGE", text));
        }
        Ok((first..head.length, Cursor::suffix_of(head.generation)))
    }
}

impl<M> Default for Updates<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M> fmt::Debug for Updates<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cursors: Vec<_> = self.messages.iter().map(|message| &message.cursor).collect();
        f.debug_struct("Updates").field("cursors", &cursors).field("is_end", &self.is_end()).finish()
    }
}

/// Returns the index of the first item after `cursor` in a list of `length` items.
fn first_index(cursor: Option<&Cursor>, length: u64) -> Result<u64, AgentError> {
    match cursor.map(Cursor::to_u64).transpose()? {
        None => Ok(0),
        Some(last) if last < length => Ok(last + 1),
        Some(last) => {
            let text = format!(
                "the cursor {last} is past the end of the stream's list, which has {length} items and may have been \
                 cleared; start again without a cursor"
            );
            Err(AgentError::new(Code::OutOfRange, "CURSOR_OUT_OF_RANGE", text))
        }
    }
}

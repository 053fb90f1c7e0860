//! The limits on the messages that wait for the transport to one node, and the clients' shares of them.

use afdg_types::{
    GridError, Reason,
    shares::{Holder, beyond_share, is_within_share, open_part},
};
use std::collections::{BTreeMap, btree_map::Entry};

/// Maximum number of messages that wait for the transport to one node.
pub(crate) const QUEUED_MESSAGES_MAX: usize = 16_384;
/// A watch is refused if this many messages wait for the transport, so that watches leave room for other messages.
const QUEUED_BEFORE_WATCH_MAX: usize = QUEUED_MESSAGES_MAX / 2;
/// Maximum size of the messages that wait for the transport to one node.
pub(crate) const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Suggested backoff for a sender if the queue is full.
const FULL_RETRY_AFTER_MS: u64 = 50;

/// Counts the queued messages whose senders still wait.
#[derive(Default)]
pub(crate) struct Room {
    all: Queued,
    /// A client's entry is removed with its last message.
    by_holder: BTreeMap<Holder, Queued>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Queued {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

/// The place of one message. It has to be returned with [`Room::release`].
pub(crate) struct Place {
    holder: Option<Holder>,
    pub(crate) bytes: usize,
}

impl Room {
    pub(crate) fn take(
        &mut self,
        holder: Option<&Holder>,
        bytes: usize,
        is_watch: bool,
    ) -> Result<Place, GridError> {
        let used = self.all.with(bytes);
        let messages_max = if is_watch { QUEUED_BEFORE_WATCH_MAX } else { QUEUED_MESSAGES_MAX };
        if used.messages > messages_max || used.bytes > QUEUED_BYTES_MAX {
            return Err(self.full());
        }
        if let Some(holder) = holder {
            let held = self.by_holder.get(holder).copied().unwrap_or_default();
            // One client alone must not stop the watches of the others.
            let is_within = held.messages < open_part(QUEUED_BEFORE_WATCH_MAX)
                && is_within_share(held.messages, used.messages, QUEUED_MESSAGES_MAX)
                && is_within_share(held.bytes, used.bytes, QUEUED_BYTES_MAX);
            if !is_within {
                return Err(beyond_share(holder, "this extension's queue for a node"));
            }
            self.by_holder.insert(holder.clone(), held.with(bytes));
        }
        self.all = used;
        Ok(Place { holder: holder.cloned(), bytes })
    }

    pub(crate) fn release(&mut self, Place { holder, bytes }: Place) {
        self.all = self.all.without(bytes);
        if let Some(Entry::Occupied(mut held)) = holder.map(|holder| self.by_holder.entry(holder)) {
            *held.get_mut() = held.get().without(bytes);
            if held.get().messages == 0 {
                held.remove();
            }
        }
    }

    pub(crate) fn full(&self) -> GridError {
        let Queued { messages, bytes } = self.all;
        let text =
            format!("{messages} messages with {bytes} bytes wait for the node's connection; try again later");
        GridError::new(Reason::Overloaded, text).retry_after_ms(FULL_RETRY_AFTER_MS)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.all == Queued::default() && self.by_holder.is_empty()
    }
}

impl Queued {
    pub(crate) fn with(self, bytes: usize) -> Self {
        Self { messages: self.messages + 1, bytes: self.bytes + bytes }
    }

    pub(crate) fn without(self, bytes: usize) -> Self {
        Self { messages: self.messages - 1, bytes: self.bytes - bytes }
    }
}

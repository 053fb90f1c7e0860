//! The limits on the messages that wait for the transport to one node, and the clients' shares of them.

use afdg_types::{
    GridError, Reason,
    shares::{Amount, Holder, Taken, Usage, beyond_share, open_part},
};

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
pub(crate) struct Room(Usage);

impl Room {
    pub(crate) fn take(
        &mut self,
        holder: Option<&Holder>,
        bytes: usize,
        is_watch: bool,
    ) -> Result<Taken, GridError> {
        let used = self.0.total().plus(Amount::new(1, bytes));
        let messages_max = if is_watch { QUEUED_BEFORE_WATCH_MAX } else { QUEUED_MESSAGES_MAX };
        if !used.is_within(Amount::new(messages_max, QUEUED_BYTES_MAX)) {
            return Err(self.full());
        }
        if let Some(holder) = holder {
            let held = self.0.of(holder);
            // One client alone must not stop the watches of the others.
            let is_within = held.messages() < open_part(QUEUED_BEFORE_WATCH_MAX)
                && held.is_within_share(used, Amount::new(QUEUED_MESSAGES_MAX, QUEUED_BYTES_MAX));
            if !is_within {
                return Err(beyond_share(holder, "this extension's queue for a node"));
            }
        }
        Ok(self.0.take(holder.map(|holder| &**holder), bytes))
    }

    pub(crate) fn full(&self) -> GridError {
        let messages = self.0.total().messages();
        let bytes = self.0.total().bytes();
        let text =
            format!("{messages} messages with {bytes} bytes wait for the node's connection; try again later");
        GridError::new(Reason::Overloaded, text).retry_after_ms(FULL_RETRY_AFTER_MS)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.total() == Amount::default()
    }
}

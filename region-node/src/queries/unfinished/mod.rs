//! Lists, describes and retries messages for operators.
//!
//! | source | messages |
//! | --- | --- |
//! | the leader's memory | queued calls, running turns, stuck turns |
//! | the inbox | sends and suspended messages without a turn |
//! | schedules that fire once | named sends that are not due yet |
//! | dead letters, the outbox, finished workflows, the history, replies | described, but not listed |
//!
//! The leader's memory is read before the rows, so a message that moves from there into a row is not missed.

mod describe;
mod events;
mod listing;
mod message;
mod position;
#[cfg(test)]
mod tests;

pub use describe::Search;
pub use listing::Listing;
pub use message::state_of;

use crate::{region::RegionHandle, store::owned::Owned};
use afdg_proto::pb::internal::RetryMessageRequest;
use afdg_region_leader::OperatorCommand;
use afdg_types::{AgentRef, GridError, MessageId, Reason};

/// Maximum number of pages and descriptions that a node reads at the same time.
pub const READS_AT_ONCE: usize = 4;
/// One request reads at most this many rows while it looks for messages.
const ROWS_READ_MAX: usize = 10_000;
/// The same for the size of those rows. The last row may exceed it.
const BYTES_READ_TARGET: usize = 32 * 1024 * 1024;

/// What one request has read so far.
#[derive(Default)]
struct Budget {
    rows: usize,
    bytes: usize,
}

impl Budget {
    fn spend(&mut self, bytes: usize) {
        self.rows += 1;
        self.bytes += bytes;
    }

    fn is_spent(&self) -> bool {
        self.rows >= ROWS_READ_MAX || self.bytes >= BYTES_READ_TARGET
    }
}

/// Ends the backoff of a failed send. Fails with [`Reason::NotFound`] if the message is not in backoff.
pub async fn retry(
    handle: &RegionHandle,
    owned: &Owned,
    request: &RetryMessageRequest,
) -> Result<(), GridError> {
    let (agent, message_id) = (parse_agent(&request.agent)?, parse_id(&request.message_id)?);
    match handle.command(OperatorCommand::RetryNow { agent, message_id }).await {
        Some(true) => Ok(()),
        Some(false) => {
            owned.confirm()?;
            let text =
                format!("the message {message_id} to {} does not wait for another attempt", request.agent);
            Err(GridError::new(Reason::NotFound, text))
        }
        None => {
            let text = "this node lost the region's lead before the message was retried";
            Err(GridError::new(Reason::OutcomeUnknown, text))
        }
    }
}

fn parse_agent(text: &str) -> Result<AgentRef, GridError> {
    text.parse().map_err(|error| GridError::malformed("agent", error))
}

/// Returns `None` for an empty text.
fn optional_agent(text: &str) -> Result<Option<AgentRef>, GridError> {
    (!text.is_empty()).then(|| parse_agent(text)).transpose()
}

fn parse_id(bytes: &[u8]) -> Result<MessageId, GridError> {
    MessageId::from_bytes(bytes).map_err(|error| GridError::malformed("message_id", error))
}

//! One message in a history.

use afdg_region_machine::table::replies::TurnReply;
use afdg_types::{AgentRef, GridError, MessageId, timeline::Timeline};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};

/// Longer reasons are cut.
const REASON_BYTES_MAX: usize = 64;
/// Longer error texts are cut.
const TEXT_BYTES_MAX: usize = 400;
/// Estimated memory of an allocation in addition to its content: reference counts and rounding.
const ALLOCATION_BYTES: usize = 32;

/// A message and its outcome. A success needs no allocation of its own.
#[derive(Clone, Debug)]
pub struct Handled {
    pub id: MessageId,
    pub method: Arc<str>,
    /// The agent that has sent or called, or `None` for a client.
    pub sender: Option<AgentRef>,
    pub is_send: bool,
    /// Time of the outcome, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Time from the start of the turn to its end. 0 without a turn.
    pub duration_us: u64,
    pub failure: Option<Arc<Failure>>,
    pub details: Option<Arc<Details>>,
    /// The reply table got a response that is small enough to be shown.
    pub has_small_response: bool,
    /// Orders the outcomes of a leadership, also within a millisecond.
    pub(super) number: u64,
}

/// A refusal by the handler, or an error of the grid.
#[derive(Debug)]
pub struct Failure {
    /// Never empty.
    pub reason: String,
    pub text: String,
}

/// What a handler has done. Exists only for turns with events of their own, such as calls, actions and waits.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// The events of all turns of the message so far.
    pub timeline: Timeline,
    /// A copy of the original request, unless it has more than [`Details::REQUEST_BYTES_MAX`] bytes.
    pub request: Option<Bytes>,
    /// The identity of the client that has caused the message.
    pub caller: Option<String>,
    /// The turn has ended with a wait, so the message has no outcome yet.
    pub is_suspension: bool,
}

impl Details {
    /// Larger requests are not kept.
    pub const REQUEST_BYTES_MAX: usize = 1024;

    fn bytes(&self) -> usize {
        // An event has a name, and often a result.
        let allocations = 4 + 2 * self.timeline.events().len();
        let texts = self.request.as_ref().map_or(0, Bytes::len) + self.caller.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.timeline.bytes() + texts + allocations * ALLOCATION_BYTES
    }
}

impl Handled {
    /// Returns the reason of the failure, or an empty text for a success.
    pub fn reason(&self) -> &str {
        self.failure.as_ref().map_or("", |failure| &failure.reason)
    }

    /// Returns `true` if the turn has ended with a wait, and not with the message's outcome.
    pub fn is_suspension(&self) -> bool {
        self.failure.is_none() && self.details.as_ref().is_some_and(|details| details.is_suspension)
    }

    /// Returns a success without a turn.
    pub fn new(id: MessageId, method: Arc<str>, sender: Option<AgentRef>, is_send: bool) -> Self {
        Self {
            id,
            method,
            sender,
            is_send,
            at_ms: Default::default(),
            duration_us: Default::default(),
            failure: Default::default(),
            details: None,
            has_small_response: Default::default(),
            number: Default::default(),
        }
    }

    pub(crate) fn took(self, duration: Duration) -> Self {
        Self { duration_us: u64::try_from(duration.as_micros()).unwrap_or(u64::MAX), ..self }
    }

    pub fn with_details(self, details: Details) -> Self {
        Self { details: Some(Arc::new(details)), ..self }
    }

    pub fn failed(self, error: &GridError) -> Self {
        Self { failure: Some(Failure::new(error.reason.as_str(), &error.message)), ..self }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let failure = self.failure.as_ref().map_or(0, |failure| {
            size_of::<Failure>() + failure.reason.len() + failure.text.len() + 3 * ALLOCATION_BYTES
        });
        let details = self.details.as_deref().map_or(0, Details::bytes);
        failure + details + self.sender.as_ref().map_or(0, agent_bytes)
    }
}

impl Failure {
    pub(crate) fn of(reply: &TurnReply) -> Option<Arc<Self>> {
        match reply {
            TurnReply::Response(_) => None,
            TurnReply::Refused(error) => Some(Self::new(&error.reason, &error.message)),
            TurnReply::Failed { reason, message, .. } => Some(Self::new(reason.as_str(), message)),
        }
    }

    fn new(reason: &str, text: &str) -> Arc<Self> {
        // A handler may give no reason, and an empty one means success.
        let reason = if reason.is_empty() { "REFUSED" } else { reason };
        Arc::new(Self { reason: shorten(reason, REASON_BYTES_MAX), text: shorten(text, TEXT_BYTES_MAX) })
    }
}

/// Returns the memory that a reference to the agent keeps allocated.
pub(super) fn agent_bytes(agent: &AgentRef) -> usize {
    agent.as_str().len() + ALLOCATION_BYTES
}

/// Returns a copy of `text`, with an ellipsis in place of everything after `bytes_max`.
pub(super) fn shorten(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let start = (0..=bytes_max).rev().find_map(|end| text.get(..end));
    [start.unwrap_or_default(), "…"].concat()
}

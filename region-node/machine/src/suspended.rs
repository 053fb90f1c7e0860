//! The request of a suspended message: everything that its next turn needs from the earlier ones.

use crate::CallsMade;
use afdg_types::{
    AgentRef, MessageId,
    encoding::{self, EncodeError},
    steps::Resumed,
    timeline::Timeline,
    waits::Awaiting,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// Version 1, followed by the wait and the timeline. Used only if there is one of them.
const VERSION_WITH_WAIT: u8 = 2;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suspended {
    /// Number of suspensions so far.
    pub count: u32,
    /// The version of the agent type that should continue the handler.
    pub version: Option<u32>,
    /// See [`RecordedTurn::chain`](crate::table::recorded_turns::RecordedTurn::chain).
    pub chain: Vec<AgentRef>,
    pub reentries: Vec<MessageId>,
    /// The ordinal of the handler's next call or send.
    pub next_ordinal: u32,
    /// Calls of refused attempts that the handler has not repeated yet, with the time of their turn in milliseconds since
    /// the Unix epoch.
    pub inherited: Option<(CallsMade, u64)>,
    /// The request for the agent's host.
    pub journal: Bytes,
    /// `None` if the handler waits for a single promise, whose row has the deadline. Encoded separately.
    #[serde(skip)]
    pub awaiting: Option<Awaiting>,
    /// The message's turns so far, ending with the wait in progress. Encoded separately.
    #[serde(skip)]
    pub timeline: Timeline,
}

impl Suspended {
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        if self.awaiting.is_none() && self.timeline.events().is_empty() {
            return encoding::encode(VERSION, self);
        }
        encoding::encode(VERSION_WITH_WAIT, &(self, &self.awaiting, &self.timeline))
    }

    /// Decodes the request of a message. Returns `None` if the message was never suspended, or if the request is damaged.
    pub fn of(method: &str, request: &[u8]) -> Option<Box<Self>> {
        let what = "a suspended message";
        if !Self::is_of_workflow(method, request) {
            return Resumed::parse(method).and_then(|_| encoding::decode(VERSION, what, request).ok());
        }
        let (first, awaiting, timeline): (Self, Option<Awaiting>, Timeline) =
            encoding::decode(VERSION_WITH_WAIT, what, request).ok()?;
        Some(Box::new(Self { awaiting, timeline, ..first }))
    }

    /// Returns [`Suspended::awaiting`] of a message's request.
    pub(crate) fn awaiting(method: &str, request: &[u8]) -> Option<Awaiting> {
        if Self::is_of_workflow(method, request) { Self::of(method, request)?.awaiting } else { None }
    }

    /// Returns `true` for the request of a suspended message with a wait or a timeline.
    fn is_of_workflow(method: &str, request: &[u8]) -> bool {
        request.first() == Some(&VERSION_WITH_WAIT) && Resumed::parse(method).is_some()
    }
}

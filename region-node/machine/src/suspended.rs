//! The request of a suspended message: everything that its next turn needs from the earlier ones.

use crate::CallsMade;
use afdg_types::{
    AgentRef, MessageId,
    encoding::{self, EncodeError},
    steps::Resumed,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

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
}

impl Suspended {
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(VERSION, self)
    }

    /// Decodes the request of a message. Returns `None` if the message was never suspended, or if the request is damaged.
    pub fn of(method: &str, request: &[u8]) -> Option<Box<Self>> {
        Resumed::parse(method).and_then(|_| encoding::decode(VERSION, "a suspended message", request).ok())
    }
}

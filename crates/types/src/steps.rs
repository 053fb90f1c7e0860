//! Steps: a handler's contacts with the world outside of the grid.
//!
//! A step is an *action* that the handler runs, or a *promise* that somebody else completes. Its result is stored under
//! the step's name until the handler's message has ended.

use crate::{
    AgentError, AgentRef, Code, GridError, MessageId, Reason,
    encoding::{self, DecodeError, EncodeError},
    waits::WAIT_PREFIX,
};
use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// Name of the method that every agent has for a [`Completion`]. No `.proto` can declare it.
pub const COMPLETE_METHOD: &str = "$complete";

const ACTION_PREFIX: &str = "$run ";
const NOTE_PREFIX: &str = "$note ";
const PROMISE_PREFIX: &str = "$promise ";
const PROMISE_ID_PREFIX: &str = "p1_";
const RESUMED_CALL_PREFIX: &str = "$resume-call ";
const RESUMED_SEND_PREFIX: &str = "$resume-send ";
const COMPLETION_VERSION: u8 = 1;

/// The result of a step: MessagePack for an action, JSON for a promise.
pub type StepResult = Result<Bytes, AgentError>;

/// Returns the name of an action's step.
pub fn action_step(name: &str) -> String {
    format!("{ACTION_PREFIX}{name}")
}

/// Returns the name of a promise's step. Rows contain the promise's number, and operators see its id.
pub fn promise_step(promise: impl fmt::Display) -> String {
    format!("{PROMISE_PREFIX}{promise}")
}

/// Returns the name of a note's row. A *note* is a value that is stored like a step, but that no handler has asked for.
pub fn note_step(name: &str) -> String {
    format!("{NOTE_PREFIX}{name}")
}

/// Returns `true` for the name of a note's row.
pub fn is_note(step: &str) -> bool {
    step.starts_with(NOTE_PREFIX)
}

/// Returns `true` for the name of a promise's step.
pub fn is_promise(step: &str) -> bool {
    step.starts_with(PROMISE_PREFIX)
}

/// Returns the number of a promise from the name of its step.
pub fn promise_number(step: &str) -> Option<u16> {
    step.strip_prefix(PROMISE_PREFIX)?.parse().ok()
}

/// Returns `true` for the name of a step, which lists of calls contain in place of a method.
pub fn is_step(method: &str) -> bool {
    [ACTION_PREFIX, PROMISE_PREFIX, WAIT_PREFIX].iter().any(|prefix| method.starts_with(prefix))
}

/// Returns the result of a promise that nobody has completed in time.
pub fn timed_out() -> AgentError {
    AgentError::new(Code::Aborted, "PROMISE_TIMED_OUT", "the promise was not completed in time")
}

/// Returns the result of a promise that was rejected with this text.
pub fn rejected(text: &str) -> AgentError {
    AgentError::refused("PROMISE_REJECTED", text)
}

/// Identifies a promise. Its text consists of letters, digits, `-` and `_`, so that it fits into URLs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PromiseId {
    /// The agent whose handler has created the promise.
    pub agent: AgentRef,
    /// The handler's message.
    pub message_id: MessageId,
    /// Position among the promises of that message, from 0.
    pub number: u16,
}

impl PromiseId {
    /// Returns the id of the message that completes the promise.
    pub fn completion_id(&self) -> MessageId {
        MessageId::of_step(self.message_id, &format!("{COMPLETE_METHOD} {}", self.number))
    }

    /// Returns the error for a completion that finds no open promise.
    pub fn not_open(&self) -> GridError {
        let text = format!(
            "{} has no open promise with this id: it has timed out, its message has ended, or the id is wrong",
            self.agent
        );
        GridError::new(Reason::NotFound, text).with("resource_type", "promise").with("resource_name", self)
    }

    fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(text.strip_prefix(PROMISE_ID_PREFIX)?.as_bytes()).ok()?;
        let (message_id, rest) = bytes.split_at_checked(MessageId::BYTES)?;
        let (number, agent) = rest.split_first_chunk()?;
        Some(Self {
            agent: std::str::from_utf8(agent).ok()?.parse().ok()?,
            message_id: MessageId::from_bytes(message_id).ok()?,
            number: u16::from_be_bytes(*number),
        })
    }
}

impl fmt::Display for PromiseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts =
            [&self.message_id.as_bytes()[..], &self.number.to_be_bytes(), self.agent.as_str().as_bytes()];
        write!(f, "{PROMISE_ID_PREFIX}{}", BASE64URL_NOPAD.encode(&parts.concat()))
    }
}

impl FromStr for PromiseId {
    type Err = GridError;

    fn from_str(text: &str) -> Result<Self, GridError> {
        Self::parse(text).ok_or_else(|| {
            let text = format!(
                "this is not the id of a promise; copy the whole id, which starts with '{PROMISE_ID_PREFIX}'"
            );
            GridError::malformed("promise", text)
        })
    }
}

/// The request of [`COMPLETE_METHOD`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Completion {
    /// See [`PromiseId::message_id`].
    pub message_id: MessageId,
    /// See [`PromiseId::number`].
    pub number: u16,
    /// The value, or the rejection.
    pub result: StepResult,
}

impl Completion {
    /// Returns the bytes of the request.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(COMPLETION_VERSION, self)
    }

    /// Decodes a request.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(COMPLETION_VERSION, "a completion", bytes)
    }
}

/// The method of a suspended message, which waits in the inbox for a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resumed<'a> {
    /// The method of the original message.
    pub method: &'a str,
    /// The original message was a call, so a refusal is final.
    pub is_call: bool,
}

impl<'a> Resumed<'a> {
    /// Returns `None` for the method of a message that was never suspended.
    pub fn parse(method: &'a str) -> Option<Self> {
        let parse = |prefix, is_call| Some(Self { method: method.strip_prefix(prefix)?, is_call });
        parse(RESUMED_CALL_PREFIX, true).or_else(|| parse(RESUMED_SEND_PREFIX, false))
    }

    /// Returns the method as the agent type declares it, whether or not the message was suspended.
    pub fn original(method: &'a str) -> &'a str {
        Self::parse(method).map_or(method, |resumed| resumed.method)
    }
}

impl fmt::Display for Resumed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.is_call { RESUMED_CALL_PREFIX } else { RESUMED_SEND_PREFIX };
        write!(f, "{prefix}{}", self.method)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_id_fits_into_a_url_and_no_part_of_it_names_the_same_promise() {
        let agent = AgentRef::new("a.B", "注文/1?x=%").unwrap();
        let id = PromiseId { agent, message_id: MessageId::from_router(1, 2), number: 3 };
        let text = id.to_string();
        assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)), "{text}");
        assert_eq!(text.parse(), Ok(id.clone()));
        assert!((0..text.len()).all(|end| text[..end].parse() != Ok(id.clone())));
    }
}

//! Waits that end at the first of several promises or at a timeout, and leave the promises open.
//!
//! A wait is a [step](crate::steps). Its row has the deadline, and later the [`WaitEnd`]. A *named* promise is no step: its
//! result is an entity of the agent, which a handler writes in its own commit.

use crate::{
    encoding::{self, DecodeError, EncodeError},
    steps::StepResult,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The entity with the result of a named promise has this key, followed by the name.
pub const PROMISE_ENTITY_PREFIX: &str = "afdg.promise/";
/// The entity with the position of a signal's queue has this key, followed by the name.
pub const SIGNAL_ENTITY_PREFIX: &str = "afdg.signal/";
/// Set in the promise's number of a suspension that is for a wait. The other bits are the wait's number.
pub const WAIT_BIT: u16 = 1 << 15;

pub(crate) const WAIT_PREFIX: &str = "$wait ";
const SIGNAL_LIST_PREFIX: &str = "afdg.signal.";
const END_VERSION: u8 = 1;
const END_VERSION_WITH_DEADLINE: u8 = 2;

/// Returns the name of a wait's step. Waits are numbered from 0 for each message.
pub fn wait_step(number: u16) -> String {
    format!("{WAIT_PREFIX}{number}")
}

/// Returns `true` for the name of a wait's step.
pub fn is_wait(step: &str) -> bool {
    step.starts_with(WAIT_PREFIX)
}

/// Returns the name of the [note](crate::steps::note_step) with the result that a named promise had before its reset.
/// `suspensions` counts those of the waiting message.
pub fn reset_note(suspensions: u32, name: &str) -> String {
    format!("reset {suspensions} {name}")
}

/// Returns the key of one of the two lists with a signal's values.
pub fn signal_list_entity(list: u8, name: &str) -> String {
    format!("{SIGNAL_LIST_PREFIX}{list}/{name}")
}

/// Returns `true` for an entity whose items are results of a named promise or values of a signal.
pub fn has_promised_items(entity: &str) -> bool {
    entity.starts_with(PROMISE_ENTITY_PREFIX) || entity.starts_with(SIGNAL_LIST_PREFIX)
}

/// Returns the key of the entity with a named promise's result.
pub fn promise_entity(name: &str) -> String {
    format!("{PROMISE_ENTITY_PREFIX}{name}")
}

/// How a wait has ended. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WaitEnd {
    /// The promise at this position in the wait's list has a result, and no earlier one has.
    First {
        index: u16,
        result: StepResult,
    },
    TimedOut,
}

impl WaitEnd {
    /// Returns the result of the wait's step.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(END_VERSION, self)
    }

    /// Decodes the result of a wait's step.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(END_VERSION, "the end of a wait", bytes)
    }
}

/// The stored form of [`WaitEnd::TimedOut`] with its deadline.
///
/// A later run of the handler may find several timeouts at once, and needs their deadlines to order them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassedDeadline {
    /// Milliseconds since the Unix epoch.
    pub until_ms: u64,
}

impl PassedDeadline {
    /// Returns `true` if the result of a wait's step has this form.
    pub fn is_in(bytes: &[u8]) -> bool {
        bytes.first() == Some(&END_VERSION_WITH_DEADLINE)
    }

    /// Returns the result of the wait's step.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(END_VERSION_WITH_DEADLINE, self)
    }

    /// Decodes the result of a wait's step.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(END_VERSION_WITH_DEADLINE, "the deadline of a wait", bytes)
    }
}

/// What a suspended message waits for. Stored with the message, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaiting {
    /// The wait's number. Among several waits, that of the first one to end.
    pub number: u16,
    /// Numbers of the message's own promises.
    pub promises: Vec<u16>,
    /// Names of the agent's named promises and signals.
    pub names: Vec<String>,
    /// Deadline in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

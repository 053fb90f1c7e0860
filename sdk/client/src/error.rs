//! The error of a request, and what it says about the request's effect.

use crate::internal::{Failure, is_transient};
use afdg_types::{CHANGED_OTHERS, CallError, Code, GridError, Reason};
use std::{collections::BTreeMap, fmt, time::Duration};

/// The known effect of a failed request, over all of its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The agent's handler has returned an error. This is the message's result: repeating the message with the same
    /// idempotency key returns it again. The turn has not changed the agent's data. If it may have changed other
    /// agents, the error has the metadata `changed_others`.
    Refused,
    /// No attempt has taken effect. This says nothing about other requests with the same idempotency key.
    NoEffect,
    /// An attempt may have taken effect, or may still do so, whatever the reason is.
    ///
    /// Repeat a message with [`Error::idempotency_key`], or [attach](crate::Client::attach) to it. Repeat records with
    /// [`Producer::repeat`](crate::Producer::repeat).
    Unknown,
}

/// The error of a request. Code, reason and message are those of the last attempt, unless the time is over and an
/// earlier attempt tells more about the cause.
#[derive(Clone, Debug)]
pub struct Error {
    cause: Box<CallError>,
    outcome: Outcome,
    idempotency_key: Option<String>,
}

impl Error {
    /// Returns what is known about the request's effect.
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns the idempotency key of a call, send or attach, also if the client has generated it.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.idempotency_key.as_deref()
    }

    /// Returns `true` if the request has run out of time, and a repeat may succeed.
    pub fn is_transient(&self) -> bool {
        is_transient(&self.cause)
    }

    /// Returns the delay before a repeat that the grid has asked for.
    pub fn retry_after(&self) -> Option<Duration> {
        match &*self.cause {
            CallError::Agent(_) => None,
            CallError::Grid(error) => error.retry_after_ms.map(Duration::from_millis),
        }
    }

    /// Returns the gRPC status code.
    pub fn code(&self) -> Code {
        match &*self.cause {
            CallError::Agent(error) => error.code,
            CallError::Grid(error) => error.reason.code(),
        }
    }

    /// Returns the machine-readable reason, such as `BALANCE_SHORT` of an agent or `OVERLOADED` of the grid.
    pub fn reason(&self) -> &str {
        self.cause.reason()
    }

    /// Returns the human-readable description.
    pub fn message(&self) -> &str {
        match &*self.cause {
            CallError::Agent(error) => &error.message,
            CallError::Grid(error) => &error.message,
        }
    }

    /// Returns the machine-readable details.
    pub fn metadata(&self) -> &BTreeMap<String, String> {
        match &*self.cause {
            CallError::Agent(error) => &error.metadata,
            CallError::Grid(error) => &error.metadata,
        }
    }

    /// Converts the failure of a request that can have an effect.
    pub(crate) fn of_change(failure: Failure, idempotency_key: Option<&str>) -> Self {
        let outcome = match &failure.error {
            // The grid records a refusal under the key, so the refusal settles earlier attempts too.
            CallError::Agent(_) if idempotency_key.is_some() => Outcome::Refused,
            CallError::Grid(error) if may_follow_an_effect(error) => Outcome::Unknown,
            _ if failure.is_unknown => Outcome::Unknown,
            _ => Outcome::NoEffect,
        };
        Self { cause: Box::new(failure.error), outcome, idempotency_key: idempotency_key.map(str::to_owned) }
    }

    /// Converts the failure of a request that only reads.
    pub(crate) fn of_read(failure: Failure) -> Self {
        Self { cause: Box::new(failure.error), outcome: Outcome::NoEffect, idempotency_key: None }
    }
}

/// Returns `true` for the final errors that don't prove that a message has changed nothing.
fn may_follow_an_effect(error: &GridError) -> bool {
    matches!(error.reason, Reason::IdExpired | Reason::Internal | Reason::ReplyErased | Reason::TurnAbandoned)
        || error.metadata.contains_key(CHANGED_OTHERS)
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason(), self.message())?;
        match (self.outcome, &self.idempotency_key) {
            (Outcome::Unknown, Some(key)) => {
                write!(f, "; the message may have taken effect, and has the idempotency key {key:?}")
            }
            (Outcome::Unknown, None) => f.write_str("; the request may have taken effect"),
            (Outcome::Refused | Outcome::NoEffect, _) => Ok(()),
        }
    }
}

impl std::error::Error for Error {}

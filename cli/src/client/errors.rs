//! Errors of requests to the grid, as text and as JSON.

use afdg_client::internal::{Failure, error_with_causes};
use afdg_types::{CallError, Reason, Retry};
use prost::Message;
use serde_json::{Value, json};
use std::{collections::BTreeMap, error::Error, fmt};
use tonic::Status;

/// An error of a request, from the agent, the grid or the connection.
#[derive(Clone, Debug)]
pub struct CallFailure {
    pub code: String,
    pub reason: String,
    pub message: String,
    pub metadata: BTreeMap<String, String>,
    /// The agent has refused the request. If `false`, the error comes from the grid.
    pub by_agent: bool,
    pub retry: Retry,
    pub retry_after_ms: Option<u64>,
    pub purpose: Purpose,
    /// The option with which the command can be repeated safely, if there is one.
    pub repeat_with: Option<String>,
    /// The result of the search for the message's dead letter, if there was one.
    pub letter: Option<LetterKnown>,
}

/// What a request does, which decides whether it can be repeated after an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Calls or messages an agent. An idempotency key makes a repeat safe.
    Message,
    /// Reads only. A repeat is always safe.
    Read,
    /// Changes the grid. The request has no idempotency key.
    Change,
}

/// The result of the search for the dead letter of a failed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LetterKnown {
    /// The message is the dead letter with this name.
    Is(String),
    /// There is no dead letter: the message was a call, or its dead letter was dropped.
    IsNot,
    /// Unknown, because not all regions responded in time.
    NotAsked,
}

impl LetterKnown {
    fn name(&self) -> Option<&str> {
        match self {
            Self::Is(name) => Some(name),
            Self::IsNot | Self::NotAsked => None,
        }
    }
}

impl fmt::Display for LetterKnown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Is(name) => write!(f, "yes; see 'afdg dead-letter show {name}'"),
            Self::IsNot => write!(
                f,
                "no; the message was a call, or its dead letter was dropped (see 'afdg audit list')"
            ),
            Self::NotAsked => write!(f, "unknown; not all regions responded in time"),
        }
    }
}

impl CallFailure {
    pub fn of_status(status: &Status) -> Self {
        Self::of_call_error(error_with_causes(status))
    }

    /// Converts the failure of a request that may have had several attempts.
    pub fn of_attempts(Failure { error, is_unknown }: Failure, purpose: Purpose) -> Self {
        let last = Self::of_call_error(error);
        let retry = match (purpose, last.retry) {
            (Purpose::Read, Retry::Unknown) => Retry::Same,
            (Purpose::Message | Purpose::Change, _) if is_unknown => Retry::Unknown,
            (_, retry) => retry,
        };
        Self { purpose, retry, ..last }
    }

    /// Converts the status of a read, which can be repeated even if its outcome is unknown.
    pub fn of_read(status: &Status) -> Self {
        Self::of_attempts(error_with_causes(status).into(), Purpose::Read)
    }

    /// Converts the status of an administrator's change.
    pub fn of_change(status: &Status) -> Self {
        Self { purpose: Purpose::Change, ..Self::of_status(status) }
    }

    pub fn of_call_error(error: CallError) -> Self {
        match error {
            CallError::Agent(error) => Self {
                code: error.code.to_string(),
                reason: error.reason,
                message: error.message,
                metadata: error.metadata,
                by_agent: true,
                retry: Retry::Never,
                retry_after_ms: None,
                purpose: Purpose::Message,
                repeat_with: None,
                letter: None,
            },
            CallError::Grid(error) => Self {
                code: error.reason.code().to_string(),
                reason: error.reason.as_str().to_owned(),
                retry: error.retry(),
                message: error.message,
                metadata: error.metadata,
                by_agent: false,
                retry_after_ms: error.retry_after_ms,
                purpose: Purpose::Message,
                repeat_with: None,
                letter: None,
            },
        }
    }

    /// Returns `true` if the grid has rejected the request as invalid and done nothing.
    pub fn is_malformed(&self) -> bool {
        let malformed = [
            Reason::RequestMalformed,
            Reason::InvalidRequest,
            Reason::KeyMalformed,
            Reason::KeyMissing,
            Reason::UnknownTopic,
        ];
        let is_unknown_name =
            self.metadata.get("resource_type").is_some_and(|kind| kind == "group" || kind == "index");
        !self.by_agent && (is_unknown_name || malformed.iter().any(|reason| reason.as_str() == self.reason))
    }

    fn letter_name(&self) -> Option<&str> {
        self.letter.as_ref().and_then(LetterKnown::name)
    }

    /// Returns whether the request can be repeated, and how.
    pub fn advice(&self) -> String {
        if let Some(name) = self.letter_name() {
            return format!("fix the cause, then run 'afdg dead-letter retry {name} --reason TEXT'");
        }
        let after = self.retry_after_ms.map_or(String::new(), |ms| format!(" after {ms} ms"));
        match (self.retry, &self.repeat_with) {
            (Retry::Same | Retry::Elsewhere | Retry::Unknown, _) if self.purpose == Purpose::Read => {
                format!("yes{after}: the request only reads")
            }
            (Retry::Never, _) if self.by_agent => "no: the agent refused the request".to_owned(),
            (Retry::Never, _) => "no: the same request would fail again".to_owned(),
            (Retry::Same | Retry::Elsewhere, _) => {
                format!("yes{after}: this attempt had no effect, and a later one may succeed")
            }
            (Retry::Unknown, Some(with)) => {
                format!(
                    "yes{after}, with {with}: the request may have taken effect, and the key prevents a second effect"
                )
            }
            (Retry::Unknown, None) if self.purpose == Purpose::Change => {
                "unknown: the change may have been made; check before you repeat the command".to_owned()
            }
            (Retry::Unknown, None) => {
                format!(
                    "unknown: the request may have taken effect; check first, or retry{after} with the same idempotency key"
                )
            }
        }
    }

    pub fn to_json(&self) -> Value {
        let retry = match self.retry {
            Retry::Never => "never",
            Retry::Same => "same",
            Retry::Elsewhere => "elsewhere",
            Retry::Unknown => "unknown",
        };
        json!({
            "code": self.code,
            "reason": self.reason,
            "by": if self.by_agent { "agent" } else { "grid" },
            "message": self.message,
            "metadata": self.metadata,
            "dead_letter": self.letter_name(),
            "retry": retry,
            "retry_after_ms": self.retry_after_ms,
            "advice": self.advice(),
        })
    }
}

impl fmt::Display for CallFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = crate::output::Table::fields();
        fields.field("  code", &self.code);
        fields.field("  reason", &self.reason);
        fields.error_field("  message", &self.reason, &self.message);
        for (key, value) in &self.metadata {
            fields.field("  metadata", format!("{key} = {value}"));
        }
        if let Some(letter) = &self.letter {
            fields.field("  dead letter", letter);
        }
        fields.field("  retry", self.advice());
        let by = match self.by_agent {
            _ if self.letter_name().is_some() => "the message is a dead letter",
            true => "the agent refused the call",
            false => "the grid returned an error",
        };
        write!(f, "{by}\n{}", fields.to_string().trim_end())
    }
}

impl Error for CallFailure {}

/// Converts the error in a result of `CallMany`, `Scatter` or `Pipe` to the status of a single call.
pub fn status_of(error: &tonic_types::pb::Status) -> Status {
    let details = error.encode_to_vec().into();
    Status::with_details(tonic::Code::from_i32(error.code), error.message.clone(), details)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::status::of_grid_error;
    use afdg_types::{AgentError, GridError, Reason};

    #[test]
    fn a_status_in_a_result_says_as_much_as_one_by_itself() {
        let error = GridError::new(Reason::Overloaded, "queue full").with("limit", 8).retry_after_ms(50);
        let status = of_grid_error(&error);
        let inside = tonic_types::pb::Status::decode(status.details()).unwrap();
        let failure = CallFailure::of_status(&status_of(&inside));
        assert_eq!(failure.reason, "OVERLOADED");
        assert_eq!(failure.metadata["limit"], "8");
        assert_eq!(failure.retry_after_ms, Some(50));
        assert_eq!(failure.retry, Retry::Same);
    }

    #[test]
    fn an_unknown_outcome_names_the_key_that_makes_a_repeat_safe() {
        let error = GridError::new(Reason::OutcomeUnknown, "leader lost");
        let mut failure = CallFailure::of_call_error(error.into());
        failure.repeat_with = Some("--idempotency-key k1".to_owned());
        assert!(failure.to_string().contains("with --idempotency-key k1"), "{failure}");
    }

    #[test]
    fn only_a_read_is_repeated_after_an_unknown_outcome() {
        let status = of_grid_error(&GridError::new(Reason::OutcomeUnknown, "leader lost"));
        assert!(CallFailure::of_read(&status).advice().starts_with("yes"));
        assert!(CallFailure::of_change(&status).advice().contains("check before"));
    }

    #[test]
    fn a_change_that_is_refused_after_an_unknown_outcome_may_have_been_made() {
        let failure = Failure { error: GridError::new(Reason::AccessDenied, "no").into(), is_unknown: true };
        assert_eq!(CallFailure::of_attempts(failure.clone(), Purpose::Change).retry, Retry::Unknown);
        assert_eq!(CallFailure::of_attempts(failure, Purpose::Read).retry, Retry::Never);
    }

    #[test]
    fn a_dead_letter_is_told_with_what_can_be_done_about_it() {
        let mut failure = CallFailure::of_call_error(AgentError::refused("SHORT", "too little").into());
        assert!(failure.advice().starts_with("no: "));
        assert_eq!(failure.to_json()["dead_letter"], Value::Null);
        failure.letter = Some(LetterKnown::IsNot);
        let told = failure.to_string();
        assert!(
            told.starts_with("the agent refused the call\n") && told.contains("dead letter was dropped"),
            "{told}"
        );
        failure.letter = Some(LetterKnown::Is("17@a.B/c".to_owned()));
        let told = failure.to_string();
        for part in ["is a dead letter", "afdg dead-letter show 17@a.B/c", "afdg dead-letter retry 17@a.B/c"]
        {
            assert!(told.contains(part), "{told}");
        }
        assert_eq!(failure.to_json()["dead_letter"], "17@a.B/c");
    }

    #[test]
    fn a_broken_connection_tells_its_cause() {
        let cause = std::io::Error::new(std::io::ErrorKind::ConnectionReset, "reset by peer");
        let failure = CallFailure::of_status(&Status::from_error(Box::new(cause)));
        assert!(failure.message.contains("reset by peer"), "{}", failure.message);
        assert_eq!(failure.retry, Retry::Unknown);
    }
}

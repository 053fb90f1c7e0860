//! Removes internal texts from the errors of clients that may not observe the cluster.
//!
//! The text of an exception can contain a secret, and those of the grid name servers, other agents and operators. So only
//! handlers' own refusals keep their text, and errors about the client's own request.

use crate::grpc::headers;
use afdg_proto::status::{of_call_error, to_call_error};
use afdg_types::{AgentError, CHANGED_OTHERS, CallError, FINAL_REFUSAL, Reason, Retry};
use std::collections::BTreeMap;
use tonic::Status;
use tonic_types::StatusExt;

const MESSAGE_ID: &str = "message_id";
/// The details by which clients decide what to do next.
const KEPT_DETAILS: [&str; 4] = [CHANGED_OTHERS, FINAL_REFUSAL, MESSAGE_ID, "results"];
/// The refusals that the grid writes for a handler's author, and that a handler can pass on.
const FOR_AUTHORS: [&str; 11] = [
    "ACTION_FAILED",
    "ACTION_TIMED_OUT",
    "CHUNK_INVALID",
    "CURSOR_INVALID",
    "CURSOR_REPEATED",
    "INDEX_OUT_OF_RANGE",
    "LIMIT_INVALID",
    "LIMIT_NOT_SET",
    "PROMISE_UNREADABLE",
    "SIGNAL_FULL",
    "WORKFLOW_TOO_LONG",
];
const FAILED: &str = "the message has failed";

/// Returns the error with a general text and few details, unless it is meant for the client. A second call changes nothing.
pub(crate) fn screen(status: Status) -> Status {
    let Some(info) = status.get_details_error_info() else { return status };
    let mut error = to_call_error(&status);
    let (what, text, details) = match &mut error {
        CallError::Grid(error) if !is_about_request(error.reason) => {
            (general_text(error.reason), &mut error.message, &mut error.metadata)
        }
        CallError::Agent(error) if !is_handlers_own(error) => {
            (FAILED, &mut error.message, &mut error.metadata)
        }
        CallError::Grid(_) | CallError::Agent(_) => return status,
    };
    details.retain(|name, _| KEPT_DETAILS.contains(&name.as_str()));
    details.extend(
        headers::message_id(status.metadata().as_ref()).map(|id| (MESSAGE_ID.to_owned(), id.to_owned())),
    );
    *text = with_reference(what, details);
    let mut screened = of_call_error(&error, &info.domain);
    *screened.metadata_mut() = status.metadata().clone();
    screened
}

fn with_reference(what: &str, details: &BTreeMap<String, String>) -> String {
    match details.get(MESSAGE_ID) {
        Some(id) => format!("{what}. Only operators see the cause; the message's id is {id}"),
        None => format!("{what}. Only operators see the cause"),
    }
}

fn is_about_request(reason: Reason) -> bool {
    use Reason::*;
    let is_invalid = matches!(
        reason,
        UnknownType
            | UnknownMethod
            | KeyMissing
            | KeyMalformed
            | RequestMalformed
            | MessageTooLarge
            | IdReused
            | IdExpired
            | ReplyErased
    );
    let is_of_topic = matches!(
        reason,
        UnknownTopic
            | TopicExists
            | TopicFull
            | OffsetOutOfRange
            | SequenceGap
            | SequenceRepeated
            | ProducerFenced
    );
    is_invalid || is_of_topic || is_never_passed_on(reason) || matches!(reason, Overloaded | Draining)
}

/// Handlers don't get these reasons from the grid, so a refusal with one of them is the author's own.
fn is_never_passed_on(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::NotFound | Reason::InvalidRequest | Reason::NotAuthenticated | Reason::AccessDenied
    )
}

fn is_handlers_own(error: &AgentError) -> bool {
    match Reason::from_text(&error.reason).filter(|reason| reason.code() == error.code) {
        // A streaming method refuses a plain call in this way.
        Some(Reason::RequestMalformed) => error.is_final(),
        Some(reason) => is_never_passed_on(reason),
        None => !FOR_AUTHORS.contains(&error.reason.as_str()),
    }
}

fn general_text(reason: Reason) -> &'static str {
    match (reason, reason.retry()) {
        (Reason::DeadlineExceeded, _) => "the deadline has passed; try again",
        (_, Retry::Never) => FAILED,
        (_, Retry::Same | Retry::Elsewhere) => "the request can't be handled now; try again",
        (_, Retry::Unknown) => "the message may still take effect; repeat it with the same idempotency key",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{Code, GridError, MessageId};

    fn screened(error: impl Into<CallError>) -> Status {
        let mut status = of_call_error(&error.into(), "a.B");
        headers::put_message_id(status.metadata_mut().as_mut(), MessageId::from_router(1, 2));
        let once = screen(status);
        assert_eq!(to_call_error(&screen(once.clone())), to_call_error(&once));
        once
    }

    #[test]
    fn a_failure_keeps_only_its_reason_its_id_and_what_decides_about_a_retry() {
        let id = MessageId::from_router(1, 2).to_string();
        for reason in [Reason::HandlerPanicked, Reason::TurnStuck, Reason::NoLeader, Reason::Paused] {
            let error = GridError::new(reason, "secret").with("at", "secret").with(CHANGED_OTHERS, true);
            let status = screened(error.retry_after_ms(7));
            let CallError::Grid(error) = to_call_error(&status) else { panic!() };
            assert!(!format!("{error:?}").contains("secret") && error.message.ends_with(&id), "{error:?}");
            assert_eq!((error.reason, error.retry_after_ms), (reason, Some(7)));
            assert_eq!(Vec::from_iter(error.metadata.keys()), [CHANGED_OTHERS, MESSAGE_ID]);
            assert_eq!(headers::message_id(status.metadata().as_ref()), Some(&*id));
        }
    }

    #[test]
    fn only_a_handlers_own_refusal_keeps_its_text() {
        for (code, reason, is_kept) in [
            (Code::Aborted, "ACTION_FAILED", false),
            (Code::Internal, "HANDLER_PANICKED", false),
            (Code::ResourceExhausted, "OVERLOADED", false),
            (Code::FailedPrecondition, "BALANCE_SHORT", true),
            (Code::FailedPrecondition, "PAUSED", true),
            (Code::NotFound, "NOT_FOUND", true),
        ] {
            let status = screened(AgentError::new(code, reason, "own"));
            let info = status.get_details_error_info().unwrap();
            assert_eq!((status.message() == "own", &*info.reason, &*info.domain), (is_kept, reason, "a.B"));
        }
    }
}

//! The rules for retries of calls, sends and attach.

use crate::mock::{Mock, Step, balance, deposit, fail, respond};
use afdg_client::{Call, Code, Outcome};
use afdg_example_bank::v1::{AccountCalls, Balance, DepositRequest};
use afdg_proto::{
    pb::v1::{AttachRequest, CallRequest, CallResponse, SendRequest, SendResponse, attach_request},
    status::{of_call_error, of_grid_error},
};
use afdg_types::{AgentError, GridError, Reason, Retry, limits::MESSAGE_BYTES_MAX};
use prost::Message;
use std::time::Duration;
use tonic::Status;

fn overloaded(retry_after_ms: u64) -> Step {
    Step::Fail(of_grid_error(&GridError::new(Reason::Overloaded, "full").retry_after_ms(retry_after_ms)))
}

fn response(bytes: Vec<u8>) -> Step {
    respond(CallResponse { response: bytes.into(), message_id: String::new() })
}

#[tokio::test]
async fn all_attempts_of_a_call_have_one_key_and_each_call_has_its_own() {
    let cut = Step::Fail(Status::unavailable("a proxy has lost its connection"));
    let mock = Mock::start([fail(Reason::OutcomeUnknown), cut, fail(Reason::NoLeader), balance(5)]).await;
    let client = mock.client();
    assert_eq!(client.call(deposit()).await.unwrap().cents, 5);
    client.call(deposit()).await.unwrap();
    client.call(deposit()).idempotency_key("mine").await.unwrap();
    let calls: Vec<CallRequest> = mock.requests();
    assert_eq!((calls[0].agent.as_str(), calls[0].method.as_str()), ("bank.v1.Account/alice", "Deposit"));
    assert!(calls[1..4].iter().all(|call| *call == calls[0]));
    assert_eq!(calls[0].idempotency_key.len(), 32);
    assert_ne!(calls[4].idempotency_key, calls[0].idempotency_key);
    assert_eq!(calls[5].idempotency_key, "mine");
}

#[tokio::test]
async fn only_errors_that_may_pass_are_retried() {
    for reason in Reason::ALL {
        let mock = Mock::start([fail(*reason), balance(5)]).await;
        let result = mock.client().call(deposit()).await;
        let is_final = reason.retry() == Retry::Never;
        assert_eq!(mock.seen().len(), if is_final { 1 } else { 2 }, "{reason}");
        let error = result.as_ref().err().map(|error| (error.reason(), error.is_transient()));
        assert_eq!(error, is_final.then_some((reason.as_str(), false)));
    }
}

#[tokio::test]
async fn an_unknown_outcome_is_never_reported_as_no_effect() {
    let unknown = || fail(Reason::OutcomeUnknown);
    for (script, outcome) in [
        (vec![fail(Reason::NoLeader), fail(Reason::AccessDenied)], Outcome::NoEffect),
        (vec![fail(Reason::MessageTooLarge)], Outcome::NoEffect),
        (vec![unknown(), fail(Reason::NoLeader), fail(Reason::AccessDenied)], Outcome::Unknown),
        (vec![unknown(), overloaded(60_000)], Outcome::Unknown),
        (vec![fail(Reason::IdExpired)], Outcome::Unknown),
        (vec![Step::Fail(Status::resource_exhausted("the response is too large"))], Outcome::Unknown),
        (vec![response(vec![0xff])], Outcome::Unknown),
    ] {
        let mock = Mock::start(script.clone()).await;
        let error = mock.client().call(deposit()).await.unwrap_err();
        assert_eq!((error.outcome(), mock.seen().len()), (outcome, script.len()), "{error}");
        let key = &mock.requests::<CallRequest>()[0].idempotency_key;
        assert_eq!(error.idempotency_key(), Some(key.as_str()));
        assert_eq!(error.to_string().contains(key), outcome == Outcome::Unknown, "{error}");
    }
}

#[tokio::test]
async fn the_agents_refusal_is_final_whatever_its_code_and_reason() {
    let refusal = AgentError::new(Code::Unavailable, "OVERLOADED", "the shop is full").with("guests", 9);
    let refuse = Step::Fail(of_call_error(&refusal.into(), "bank.v1.Account"));
    let mock = Mock::start([fail(Reason::OutcomeUnknown), refuse, balance(5)]).await;
    let error = mock.client().call(deposit()).await.unwrap_err();
    assert_eq!(
        (error.outcome(), error.code(), error.is_transient()),
        (Outcome::Refused, Code::Unavailable, false)
    );
    assert_eq!((error.message(), error.metadata()["guests"].as_str()), ("the shop is full", "9"));
}

#[tokio::test]
async fn a_retry_waits_as_long_as_the_grid_asks_and_gets_the_remaining_time() {
    let mock = Mock::start([overloaded(300), balance(5)]).await;
    mock.client().call(deposit()).await.unwrap();
    let seen = mock.seen();
    assert!(seen[1].at - seen[0].at >= Duration::from_millis(300));
    let timeouts = seen.iter().map(|seen| seen.metadata.get("grpc-timeout").unwrap().to_str().unwrap());
    let micros: Vec<u64> = timeouts.map(|text| text.strip_suffix('u').unwrap().parse().unwrap()).collect();
    assert!(micros[0] == 30_000_000 && micros[1] <= 29_700_000, "{micros:?}");
}

#[tokio::test]
async fn a_delay_beyond_the_deadline_is_left_to_the_caller() {
    let mock = Mock::start([overloaded(3_600_000), balance(5)]).await;
    let error = mock.client().call(deposit()).await.unwrap_err();
    assert_eq!((error.outcome(), error.is_transient()), (Outcome::NoEffect, true));
    assert_eq!(error.retry_after(), Some(Duration::from_secs(3_600)));
}

#[tokio::test]
async fn a_call_without_a_response_ends_at_its_deadline() {
    let mock = Mock::start([Step::Hang]).await;
    let error = mock.client().with_timeout(Duration::from_millis(200)).call(deposit()).await.unwrap_err();
    assert_eq!((error.outcome(), error.is_transient()), (Outcome::Unknown, true), "{error}");
    assert_eq!(error.reason(), "DEADLINE_OUTCOME_UNKNOWN");
}

#[tokio::test]
async fn the_longest_timeout_and_a_large_response_work() {
    let text = "x".repeat(5 * 1024 * 1024);
    let mock = Mock::start([response(text.encode_to_vec())]).await;
    let call = Call::<String>::new("a.B", "c", "Get", &());
    assert!(mock.client().with_timeout(Duration::MAX).call(call).await.unwrap() == text);
}

#[tokio::test]
async fn an_invalid_message_is_not_sent() {
    let mock = Mock::start([balance(5)]).await;
    let client = mock.client();
    let large = Call::<Balance>::new("a.B", "c", "Put", &vec![1_u8; MESSAGE_BYTES_MAX]);
    for (call, reason) in [
        (client.call(deposit()).idempotency_key(""), "REQUEST_MALFORMED"),
        (client.call(deposit()).idempotency_key("k".repeat(257)), "REQUEST_MALFORMED"),
        (client.call(AccountCalls::deposit("", DepositRequest::default())), "KEY_MISSING"),
        (client.call(large), "MESSAGE_TOO_LARGE"),
        (client.with_timeout(Duration::ZERO).call(deposit()), "DEADLINE_EXCEEDED"),
    ] {
        let error = call.await.unwrap_err();
        assert_eq!((error.reason(), error.outcome()), (reason, Outcome::NoEffect));
    }
    assert!(mock.seen().is_empty());
}

#[tokio::test]
async fn a_send_is_retried_with_its_key_and_its_delay() {
    let mock =
        Mock::start([fail(Reason::OutcomeUnknown), respond(SendResponse { message_id: "m".into() })]).await;
    let accepted = mock.client().send(deposit()).delay(Duration::from_micros(1_500)).await.unwrap();
    let sends: Vec<SendRequest> = mock.requests();
    assert_eq!(sends[0], sends[1]);
    assert_eq!((&sends[0].idempotency_key, sends[0].delay_ms), (&accepted.idempotency_key, 2));
    assert_eq!(accepted.message_id, "m");
}

#[tokio::test]
async fn attach_is_retried_and_its_failure_says_nothing_about_the_message() {
    let mock = Mock::start([fail(Reason::DeadlineExceeded), balance(5), fail(Reason::NotFound)]).await;
    assert_eq!(mock.client().attach(deposit(), "k").await.unwrap().cents, 5);
    let attach = &mock.requests::<AttachRequest>()[1];
    assert_eq!(attach.message, Some(attach_request::Message::IdempotencyKey("k".into())));
    assert_eq!(attach.method, "Deposit");
    let error = mock.client().attach(deposit(), "k").await.unwrap_err();
    assert_eq!((error.reason(), error.outcome()), ("NOT_FOUND", Outcome::Unknown));
}

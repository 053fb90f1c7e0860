//! Streams that break, and where they continue.

use crate::mock::{Mock, Step, fail};
use afdg_client::{Call, Client, Code, Follower, StreamCall};
use afdg_proto::status::{of_call_error, of_grid_error};
use afdg_types::{AgentError, GridError, Reason};
use prost::Message;
use std::time::Duration;
use tonic::Status;

#[derive(Clone, PartialEq, Message)]
struct Change {
    #[prost(string, tag = "1")]
    cursor: String,
}

fn without_cursors(key: &str) -> StreamCall<Change> {
    StreamCall::new(Call::new("a.Show", key, "Watch", &"front".to_owned()))
}

fn watch() -> StreamCall<Change> {
    without_cursors("k").with_cursor_field(|change| &mut change.cursor)
}

/// Returns a stream of messages with these cursors, which ends with `error` if there is one.
fn changes(cursors: &[&str], error: Option<Status>) -> Step {
    let messages = cursors.iter().map(|cursor| Ok(Change { cursor: (*cursor).to_owned() }.encode_to_vec()));
    Step::Stream(messages.chain(error.map(Err)).collect())
}

fn draining() -> Status {
    of_grid_error(&GridError::new(Reason::Draining, "stopping"))
}

async fn to_the_end(follower: &mut Follower<Change>) -> Vec<String> {
    let mut cursors = Vec::new();
    while let Some(change) = follower.next().await.unwrap() {
        cursors.push(change.cursor);
    }
    cursors
}

/// Returns the value of a header in each request, or `-` if it is absent.
fn headers(mock: &Mock, name: &str) -> Vec<String> {
    let seen = mock.seen();
    let values = seen.iter().map(|seen| seen.metadata.get(name).map_or("-", |value| value.to_str().unwrap()));
    values.map(str::to_owned).collect()
}

#[tokio::test]
async fn a_broken_stream_continues_after_its_last_message() {
    let cut = Status::unknown("the connection was reset");
    let mock = Mock::start([
        changes(&["1", "2"], Some(draining())),
        fail(Reason::NoLeader),
        changes(&[], Some(cut)),
        changes(&["3"], None),
    ])
    .await;
    let mut follower = mock.client().follow(watch());
    // Spawned, to show that the future is `Send`.
    let task = tokio::spawn(async move { (to_the_end(&mut follower).await, follower) });
    let (cursors, mut follower) = task.await.unwrap();
    assert_eq!(cursors, ["1", "2", "3"]);
    assert!(follower.next().await.unwrap().is_none());
    assert_eq!(follower.cursor(), Some("3"));
    assert_eq!(headers(&mock, "afdg-cursor"), ["-", "2", "2", "2"]);
    assert_eq!(headers(&mock, "grpc-timeout"), ["-"; 4]);
    assert_eq!(mock.requests::<String>(), ["front"; 4]);
    assert_eq!(mock.seen()[0].path, "/a.Show/Watch");
}

#[tokio::test]
async fn a_stream_without_cursors_starts_again_at_the_next_endpoint() {
    let first = Mock::start([changes(&["1"], Some(draining()))]).await;
    let second = Mock::start([changes(&["1"], None)]).await;
    let client = Client::builder([&first.address, &second.address]).build().unwrap();
    assert_eq!(to_the_end(&mut client.follow(without_cursors("é 5%/a").after("0"))).await, ["1", "1"]);
    for mock in [&first, &second] {
        assert_eq!(headers(mock, "afdg-cursor"), ["0"]);
        assert_eq!(headers(mock, "afdg-key"), ["%C3%A9%205%25/a"]);
    }
}

#[tokio::test]
async fn final_errors_reach_the_caller_and_skip_no_message() {
    let refusal = AgentError::new(Code::OutOfRange, "CURSOR_OUT_OF_RANGE", "cleared");
    let mock = Mock::start([
        changes(&["1"], Some(of_call_error(&refusal.into(), "a.Show"))),
        fail(Reason::AccessDenied),
        Step::Stream(vec![Ok(vec![0xff]), Ok(Change { cursor: "3".into() }.encode_to_vec())]),
        changes(&["2"], None),
    ])
    .await;
    let mut follower = mock.client().follow(watch());
    assert_eq!(follower.next().await.unwrap().unwrap().cursor, "1");
    for reason in ["CURSOR_OUT_OF_RANGE", "ACCESS_DENIED", "INTERNAL"] {
        assert_eq!(follower.next().await.unwrap_err().reason(), reason);
    }
    assert_eq!(to_the_end(&mut follower).await, ["2"]);
    assert_eq!(headers(&mock, "afdg-cursor"), ["-", "1", "1", "1"]);
}

#[tokio::test]
async fn the_timeout_limits_the_opening() {
    let mock = Mock::start([Step::Hang]).await;
    let client = mock.client().with_timeout(Duration::from_millis(100));
    assert!(client.follow(watch()).next().await.unwrap_err().is_transient());
}

#[tokio::test]
async fn an_invalid_stream_is_not_opened() {
    let mock = Mock::start([changes(&[], None)]).await;
    for (call, reason) in [
        (without_cursors(""), "KEY_MISSING"),
        (watch().after("1\n2"), "REQUEST_MALFORMED"),
        (StreamCall::new(Call::new("a.Show", "k", "Wa tch", &())), "REQUEST_MALFORMED"),
    ] {
        assert_eq!(mock.client().follow(call).next().await.unwrap_err().reason(), reason);
    }
    assert!(mock.seen().is_empty());
}

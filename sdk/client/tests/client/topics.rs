//! The rules for retries of producers and readers.

use crate::mock::{Mock, fail, respond};
use afdg_client::{Outcome, Record, Start};
use afdg_proto::pb::v1::{
    self, Edge, PublishRequest, PublishResponse, ReadRequest, ReadResponse, read_request::From,
};
use afdg_types::Reason;
use std::time::Duration;

#[tokio::test]
async fn a_batch_keeps_its_identity_until_the_next_batch() {
    let (denied, stored) = (fail(Reason::AccessDenied), respond(PublishResponse { partition: 2, offset: 7 }));
    let script = [fail(Reason::OutcomeUnknown), denied.clone(), denied.clone(), stored, denied];
    let mock = Mock::start(script).await;
    let mut producer = mock.client().producer("t");
    assert_eq!(producer.publish([Record::new("a")]).await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(producer.repeat().await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(producer.repeat().await.unwrap().offset, 7);
    assert_eq!(producer.publish([Record::new("a")]).await.unwrap_err().outcome(), Outcome::NoEffect);
    let requests: Vec<PublishRequest> = mock.requests();
    assert!(requests[1..4].iter().all(|request| *request == requests[0]));
    assert_eq!(requests[4].producer, Some(v1::Producer { epoch: 1, ..requests[0].producer.unwrap() }));
    assert_eq!((requests[0].partition, requests[4].partition), (None, Some(2)));
}

#[tokio::test]
async fn a_missing_or_huge_batch_is_not_sent() {
    let mock = Mock::start([respond(PublishResponse::default())]).await;
    let mut producer = mock.client().producer("t");
    assert_eq!(producer.repeat().await.unwrap_err().reason(), "INVALID_REQUEST");
    let error = producer.publish([Record::new(vec![0; 5 * 1024 * 1024])]).await.unwrap_err();
    assert_eq!((error.reason(), error.outcome()), ("MESSAGE_TOO_LARGE", Outcome::NoEffect));
    assert!(mock.seen().is_empty());
}

#[tokio::test]
async fn a_wait_at_the_end_is_retried_at_the_same_offset() {
    let page = |records, next_offset| {
        respond(ReadResponse { records, next_offset, topic_id: 3, ..Default::default() })
    };
    let (lost, record) = (fail(Reason::OutcomeUnknown), v1::Record { offset: 40, ..Default::default() });
    let script = [page(vec![], 40), lost.clone(), page(vec![record], 41), lost, fail(Reason::UnknownTopic)];
    let mock = Mock::start(script).await;
    let mut reader = mock.client().reader("t", 0, Start::End);
    assert_eq!(reader.read(Duration::MAX).await.unwrap()[0].offset, 40);
    assert_eq!(reader.read(Duration::ZERO).await.unwrap_err().outcome(), Outcome::NoEffect);
    assert_eq!(reader.next_offset(), Some(41));
    let asked: Vec<_> = mock
        .requests()
        .into_iter()
        .map(|read: ReadRequest| (read.from.unwrap(), read.wait_ms, read.topic_id))
        .collect();
    let (wait, next) = ((From::Offset(40), 60_000, 3), (From::Offset(41), 0, 3));
    assert_eq!(asked, [(From::Edge(Edge::End.into()), 0, 0), wait.clone(), wait, next.clone(), next]);
    // 90 s: the wait is added to the timeout.
    assert_eq!(mock.seen()[1].metadata.get("grpc-timeout").unwrap(), "90000000u");
}

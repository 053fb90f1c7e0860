//! The largest results, for clients whose libraries accept at most 4 MiB per message.

use super::{DEPOSIT, Grid, call, deposit, grid};
use afdg_proto::pb::{
    internal::{self, ScatterOutcome, outcome},
    v1::{
        AttachRequest, CallManyRequest, PipeRequest, ScatterRequest, attach_request, call_result,
        grid_client::GridClient, pipe_request, scatter_result,
    },
};
use afdg_types::limits::MESSAGE_BYTES_MAX;
use bytes::Bytes;
use tonic::{Request, transport::Channel};

/// Returns a message of exactly `bytes` bytes, which contains a key and padding.
fn answer(bytes: usize) -> Bytes {
    let around = 3 + 1 + prost::length_delimiter_len(bytes);
    let request = vec![1; bytes - around].into();
    let filled = super::CallRequest { agent: "a".to_owned(), request, ..Default::default() };
    let encoded = prost::Message::encode_to_vec(&filled);
    assert_eq!(encoded.len(), bytes);
    encoded.into()
}

/// Returns a grid whose agents respond with `bytes` bytes, and a client with its library's default limits.
async fn answering(bytes: usize) -> (Grid, GridClient<Channel>) {
    let grid = grid().await;
    let answer = answer(bytes);
    grid.node.answer(move |_| Some(outcome::Result::Response(answer.clone())));
    let client = GridClient::new(grid.channel.clone());
    (grid, client)
}

#[tokio::test]
async fn the_largest_result_gets_through_every_way() {
    let (grid, mut client) = answering(MESSAGE_BYTES_MAX).await;
    let expected = answer(MESSAGE_BYTES_MAX);
    let key = "k".repeat(512);
    let request = call(&key, &deposit(""));

    assert!(grid.unary(DEPOSIT, Request::new(deposit("alice"))).await.is_ok());
    let called = client.call(request.clone()).await.unwrap().into_inner();
    assert_eq!(called.response, expected);
    let attach = AttachRequest {
        agent: request.agent.clone(),
        message: Some(attach_request::Message::MessageId(called.message_id)),
        ..AttachRequest::default()
    };
    assert_eq!(client.attach(attach).await.unwrap().into_inner().response, expected);
    let many = CallManyRequest { calls: vec![request.clone()], ..CallManyRequest::default() };
    let results = client.call_many(many).await.unwrap().into_inner().results;
    assert!(matches!(&results[0].result, Some(call_result::Result::Response(_))));

    let piped = PipeRequest { id: u64::MAX, message: Some(pipe_request::Message::Call(request)) };
    let mut results = client.pipe(futures::stream::iter([piped])).await.unwrap().into_inner();
    let result = results.message().await.unwrap().unwrap().result.unwrap().result;
    assert!(matches!(result, Some(call_result::Result::Response(response)) if response.response == expected));

    let agent = key.clone();
    grid.node.scatter(move |_| {
        let outcome = internal::Outcome {
            request_id: 0,
            result: Some(outcome::Result::Response(expected.clone())),
            ..Default::default()
        };
        let outcomes = vec![ScatterOutcome { key: agent.clone(), outcome: Some(outcome) }];
        vec![Ok(internal::ScatterResponse { outcomes, after: agent.clone(), next_slot: 0 })]
    });
    let all = ScatterRequest {
        r#type: "bank.v1.Account".to_owned(),
        method: "Deposit".to_owned(),
        ..ScatterRequest::default()
    };
    let page = client.scatter(all).await.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(matches!(page.results[0].result, Some(scatter_result::Result::Response(_))));
}

#[tokio::test]
async fn results_that_do_not_fit_together_are_fetched_one_by_one() {
    let (_grid, mut client) = answering(1_500_000).await;
    let calls: Vec<_> = (0..4).map(|n| call(&n.to_string(), &deposit(""))).collect();
    let many = CallManyRequest { calls: calls.clone(), ..CallManyRequest::default() };
    let results = client.call_many(many).await.unwrap().into_inner().results;
    let mut fetched = 0;
    for (call, result) in calls.into_iter().zip(results) {
        let call_result::Result::Error(error) = result.result.unwrap() else { continue };
        let details = prost::Message::encode_to_vec(&error);
        let status = tonic::Status::with_details(error.code.into(), error.message, details.into());
        let afdg_types::CallError::Grid(error) = afdg_proto::status::to_call_error(&status) else { panic!() };
        assert_eq!(error.reason, afdg_types::Reason::MessageTooLarge);
        let attach = AttachRequest {
            agent: call.agent,
            message: Some(attach_request::Message::MessageId(error.metadata["message_id"].clone())),
            ..AttachRequest::default()
        };
        assert_eq!(client.attach(attach).await.unwrap().into_inner().response.len(), 1_500_000);
        fetched += 1;
    }
    assert_eq!(fetched, 2);
}

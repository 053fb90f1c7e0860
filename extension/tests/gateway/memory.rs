//! Clients that don't read fill the pool of their port. The tested extensions have the smallest pools.

use super::{
    Grid, code_and_reason, deposit,
    http_client::{ADD, JSON, send, shop},
};
use afdg_proto::pb::v1::{CallRequest, PipeRequest, call_result, grid_client::GridClient, pipe_request};
use afdg_test_waiting::until;
use afdg_types::{Reason, limits::MESSAGE_BYTES_MAX};
use futures::{StreamExt, stream};
use tonic::{Code, Request, Status, Streaming, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

const PATH: &str = "/shop.v1.Cart/Add";
/// Leaves room for the key.
const LARGE_BYTES: usize = MESSAGE_BYTES_MAX - 64;
/// So many large responses would fill all pools together.
const UNREAD_MAX: usize = afdg_extension::MEMORY_BYTES_MIN as usize / 2 / LARGE_BYTES;

/// The node returns each request as the response.
fn large() -> Request<CallRequest> {
    Request::new(CallRequest { request: vec![1; LARGE_BYTES].into(), ..deposit("ann") })
}

/// Makes a call on a new connection, and does not read the response.
async fn call_without_reading(
    grid: &Grid,
    request: Request<CallRequest>,
) -> Result<Streaming<CallRequest>, Status> {
    let endpoint = Channel::from_shared(format!("http://{}", grid.running.local_address())).unwrap();
    let mut client = Grpc::new(endpoint.initial_stream_window_size(1_024).connect_lazy());
    client.ready().await.unwrap();
    Ok(client.server_streaming(request, PATH.parse().unwrap(), ProstCodec::default()).await?.into_inner())
}

#[tokio::test]
async fn slow_clients_leave_room_for_small_calls_and_other_ports_and_are_then_evicted() {
    let (grid, mut unread) = (shop().await, Vec::new());
    let refusal = loop {
        assert!(unread.len() < UNREAD_MAX, "the pool has no limit");
        match call_without_reading(&grid, large()).await {
            Ok(response) => unread.push(response),
            Err(status) => break code_and_reason(status),
        }
    };
    assert_eq!(refusal, (Code::ResourceExhausted, Reason::Overloaded));
    grid.unary(PATH, Request::new(deposit("ann"))).await.unwrap();
    let json = format!(r#"{{"cartId": "ann", "card": "{}"}}"#, "x".repeat(LARGE_BYTES));
    assert_eq!(send(&grid, ADD, &[JSON], json).await.status, 200);

    until("a large call is served", async || Ok(grid.unary(PATH, large()).await.is_ok())).await.unwrap();
    assert!(unread[0].message().await.is_err());
}

#[tokio::test]
async fn a_response_that_does_not_fit_has_an_unknown_outcome() {
    let (grid, mut unread) = (shop().await, Vec::new());
    let response = bytes::Bytes::from(prost::Message::encode_to_vec(large().get_ref()));
    grid.node.answer(move |_| Some(super::outcome::Result::Response(response.clone())));
    let dropped = loop {
        assert!(unread.len() < UNREAD_MAX, "the pool has no limit");
        unread.push(call_without_reading(&grid, Request::new(deposit("ann"))).await.unwrap());
        if let Err(status) = grid.unary(PATH, Request::new(deposit("ann"))).await {
            break status;
        }
    };
    assert!(dropped.metadata().contains_key("afdg-message-id"));
    assert_eq!(code_and_reason(dropped), (Code::Unavailable, Reason::OutcomeUnknown));
}

#[tokio::test]
async fn a_pipe_whose_calls_fill_the_pool_stays_open() {
    let grid = super::grid().await;
    grid.node.answer(|_| None);
    let call = CallRequest { timeout_ms: 60_000, ..super::call("ann", large().get_ref()) };
    let request = PipeRequest { id: 1, message: Some(pipe_request::Message::Call(call)) };
    let requests = stream::repeat(request).take(UNREAD_MAX);
    let mut results = GridClient::new(grid.channel.clone()).pipe(requests).await.unwrap().into_inner();
    for _ in 0..3 {
        let result = results.message().await.unwrap().unwrap().result.unwrap().result;
        let Some(call_result::Result::Error(error)) = result else { panic!("the node has answered") };
        assert_eq!(error.code, Code::ResourceExhausted as i32, "{}", error.message);
    }
}

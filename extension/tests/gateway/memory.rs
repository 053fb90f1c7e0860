//! Clients that don't read fill the pool of their port. The tested extensions have the smallest pools.

use super::{
    Grid, code_and_reason, deposit,
    http_client::{ADD, JSON, send, shop},
};
use afdg_proto::pb::v1::CallRequest;
use afdg_test_waiting::until;
use afdg_types::{Reason, limits::MESSAGE_BYTES_MAX};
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

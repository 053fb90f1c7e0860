//! Requests that are in progress when their client loses its permission.

use super::{Grid, code_and_reason, grid};
use afdg_proto::pb::{
    admin::{Rule, rule::Permission},
    internal::{self, ScatterOutcome, outcome},
    v1::{ScatterRequest, grid_client::GridClient},
};
use afdg_test_waiting::until;
use afdg_types::Reason;
use tokio::sync::mpsc;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest,
};

/// Adds the first rule, which leaves the test's client no permission.
async fn revoke(grid: &Grid) {
    let rule =
        Rule { who: "cert:admin".to_owned(), allows: Permission::Administer.into(), ..Rule::default() };
    grid.table.send_modify(|table| (table.epoch, table.rules) = (2, vec![rule]));
    let is_refused =
        async || Ok(grid.unary(super::DEPOSIT, tonic::Request::new(super::deposit("alice"))).await.is_err());
    until("the rule applies", is_refused).await.unwrap();
}

#[tokio::test]
async fn a_scatter_ends_with_its_permission() {
    // More than the client and the server buffer.
    const PAGES: usize = 100;
    let grid = grid().await;
    grid.node.scatter(|_| {
        let result = Some(outcome::Result::Response(vec![0; 256 * 1024].into()));
        let outcome = Some(internal::Outcome { request_id: 0, result, ..Default::default() });
        let page = |number: usize| {
            let key = format!("{{t}}{number:03}");
            let outcomes = vec![ScatterOutcome { key: key.clone(), outcome: outcome.clone() }];
            Ok(internal::ScatterResponse { outcomes, after: key, next_slot: 0 })
        };
        (0..PAGES).map(page).collect()
    });
    let (r#type, method) = ("bank.v1.Account".to_owned(), "Deposit".to_owned());
    let request = ScatterRequest { r#type, method, ..ScatterRequest::default() };
    // On a connection of its own, since unread pages use up the connection's window.
    let mut client = GridClient::connect(format!("http://{}", grid.running.local_address())).await.unwrap();
    let mut pages = client.scatter(request).await.unwrap().into_inner();
    assert!(pages.message().await.unwrap().is_some());

    revoke(&grid).await;
    let status = loop {
        match pages.message().await {
            Ok(page) => assert!(page.is_some(), "the scatter has run to its end"),
            Err(status) => break status,
        }
    };
    assert_eq!(code_and_reason(status).1, Reason::AccessDenied);
}

#[tokio::test]
async fn a_stream_of_reflection_ends_with_its_permission() {
    let grid = grid().await;
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request = ServerReflectionRequest { host: String::new(), message_request };
    sender.send(request.clone()).unwrap();
    let requests = futures::stream::poll_fn(move |cx| receiver.poll_recv(cx));
    let mut client = ServerReflectionClient::new(grid.channel.clone());
    let mut responses = client.server_reflection_info(requests).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().is_some());

    revoke(&grid).await;
    sender.send(request).unwrap();
    assert_eq!(code_and_reason(responses.message().await.unwrap_err()).1, Reason::AccessDenied);
}

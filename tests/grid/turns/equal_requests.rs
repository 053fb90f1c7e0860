//! Equal requests count as the same request, however their maps are encoded.

use crate::turns::{
    gate::Gate,
    whereabouts::{home_of, until_settled},
};
use afdg_agent::{AgentRef, NativeHost};
use afdg_dev_grid::DevGrid;
use afdg_proto::pb::v1::{
    CallManyRequest, CallRequest, PipeRequest, ScatterRequest, SendRequest, call_result,
    grid_client::GridClient, pipe_request, scatter_result,
};
use afdg_tests::{
    client::Client,
    grid,
    shelf::{
        shelf,
        v1::{Hung, ReadRequest, TransferRequest, Transferred, packages::tags},
    },
    until,
};
use anyhow::{Context, Result};
use prost::Message;
use std::collections::HashMap;
use tempfile::TempDir;
use tonic::transport::Channel;

/// The idempotency key of all messages.
const KEY: &str = "once";

/// `shelf.v1.HangRequest` as most code generators have it: with a map in random order.
#[derive(Clone, PartialEq, Message)]
struct Hang {
    #[prost(string, tag = "1")]
    shelf: String,
    #[prost(message, optional, tag = "2")]
    tags: Option<Tags>,
}

#[derive(Clone, PartialEq, Message)]
struct Tags {
    #[prost(map = "string, string", tag = "1")]
    labels: HashMap<String, String>,
}

fn hang(shelf: &str, labels: usize) -> Hang {
    let labels = (0..labels).map(|number| (format!("label-{number}"), number.to_string())).collect();
    Hang { shelf: shelf.to_owned(), tags: Some(Tags { labels }) }
}

fn transfer(labels: usize) -> TransferRequest {
    let labels = (0..labels).map(|number| (format!("label-{number}"), number.to_string())).collect();
    let tags = tags::v1::Tags { labels, ..Default::default() };
    TransferRequest { shelf: "a".to_owned(), to: "b".to_owned(), tags: Some(tags), ..Default::default() }
}

struct Shelves {
    grid: DevGrid,
    client: Client,
    gate: Gate,
    _folder: TempDir,
}

impl Shelves {
    /// Starts a grid in which transfers stop at the gate.
    async fn open() -> Result<Self> {
        let gate = Gate::new();
        let agents = NativeHost::new().with(shelf()).with(afdg_example_counter::counter());
        let (grid, folder) = grid(|options| {
            options.agents = gate.before(agents);
            options.size.regions = Some(1);
        })
        .await?;
        let client = Client::connect(&grid.endpoint()).await?;
        Ok(Self { grid, client, gate, _folder: folder })
    }

    fn service(&self) -> GridClient<Channel> {
        GridClient::new(self.client.channel())
    }

    async fn times(&self, shelf: &str) -> Result<u64> {
        let read = ReadRequest { shelf: shelf.to_owned() };
        Ok(self.client.call::<_, Hung>("/shelf.v1.Shelf/Read", read).await?.times)
    }
}

fn times(result: Option<call_result::Result>) -> Result<u64> {
    match result.context("there is a result")? {
        call_result::Result::Response(response) => Ok(Hung::decode(response.response)?.times),
        call_result::Result::Error(error) => anyhow::bail!("{error:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_is_one_whichever_way_it_comes_and_however_its_maps_are_encoded() -> Result<()> {
    let shelves = Shelves::open().await?;
    let mut service = shelves.service();
    // Each request encodes its map in another order. Only some requests contain the agent's key.
    let request = || hang("", 8).encode_to_vec().into();
    let call = || CallRequest {
        agent: "shelf.v1.Shelf/s".to_owned(),
        method: "Hang".to_owned(),
        request: request(),
        idempotency_key: KEY.to_owned(),
        ..CallRequest::default()
    };
    for _ in 0..3 {
        let hung: Hung = shelves.client.call_once("/shelf.v1.Shelf/Hang", hang("s", 8), KEY).await?;
        assert_eq!(hung.times, 1, "by the agent's own service");
        let response = service.call(call()).await?.into_inner();
        assert_eq!(Hung::decode(response.response)?.times, 1, "by Call");

        let many = CallManyRequest { calls: vec![call(), call()], ..Default::default() };
        for result in service.call_many(many).await?.into_inner().results {
            assert_eq!(times(result.result)?, 1, "by CallMany");
        }

        let CallRequest { agent, method, request: bytes, idempotency_key, .. } = call();
        let send = SendRequest { agent, method, request: bytes, idempotency_key, ..Default::default() };
        service.send(send.clone()).await?;

        let messages = [pipe_request::Message::Call(call()), pipe_request::Message::Send(send)];
        let piped = messages.map(|message| PipeRequest { id: 1, message: Some(message) });
        let mut results = service.pipe(futures::stream::iter(piped)).await?.into_inner();
        while let Some(result) = results.message().await? {
            let result = result.result.and_then(|result| result.result);
            assert!(matches!(result, Some(call_result::Result::Response(_))), "by Pipe: {result:?}");
        }

        let scatter = ScatterRequest {
            r#type: "shelf.v1.Shelf".to_owned(),
            method: "Hang".to_owned(),
            request: request(),
            idempotency_key: KEY.to_owned(),
            ..Default::default()
        };
        let mut pages = service.scatter(scatter).await?.into_inner();
        let mut scattered = Vec::new();
        while let Some(page) = pages.message().await? {
            scattered.extend(page.results);
        }
        let [result] = &scattered[..] else { panic!("{scattered:?}") };
        assert!(matches!(result.result, Some(scatter_result::Result::Response(_))), "by Scatter: {result:?}");
    }
    assert_eq!(shelves.times("s").await?, 1);
    let other = shelves.client.call_once::<_, Hung>("/shelf.v1.Shelf/Hang", hang("s", 7), KEY).await;
    assert!(other.is_err_and(|status| status.message().contains("what differs: request")));
    shelves.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_whose_handler_panics_behind_its_calls_has_them_take_effect_once() -> Result<()> {
    let shelves = Shelves::open().await?;
    shelves.gate.open();
    for one_by_one in [false, true] {
        let before = shelves.times("b").await?;
        let request = TransferRequest { one_by_one, panics_once: true, ..transfer(8) };
        let send = SendRequest {
            agent: "shelf.v1.Shelf/a".to_owned(),
            method: "Transfer".to_owned(),
            request: request.encode_to_vec().into(),
            ..Default::default()
        };
        let done = shelves.times("a").await? + 1;
        shelves.service().send(send).await?;
        until("the transfer's end", async || Ok(shelves.times("a").await? == done)).await?;
        assert_eq!(shelves.times("b").await? - before, if one_by_one { 8 } else { 1 });
    }
    shelves.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_leader_stops_behind_a_call_with_a_map_is_finished() -> Result<()> {
    let mut shelves = Shelves::open().await?;
    let home = home_of(&shelves.client, &AgentRef::new("shelf.v1.Shelf", "a")?).await?;
    until_settled(&shelves.grid, &home).await?;
    let client = shelves.client.clone();
    let caller = tokio::spawn(async move {
        let request = TransferRequest { one_by_one: true, ..transfer(8) };
        client.call_once::<_, Transferred>("/shelf.v1.Shelf/Transfer", request, KEY).await
    });
    shelves.gate.until("the transfer has called", |seen| seen.reached >= 1).await?;
    shelves.grid.stop_node(&home.preferred).await?;
    shelves.gate.until("the next leader runs the transfer", |seen| seen.reached >= 2).await?;
    shelves.gate.open();
    assert_eq!(caller.await??, Transferred { times: 1, times_there: 8 });
    assert_eq!((shelves.times("a").await?, shelves.times("b").await?), (1, 8));
    shelves.grid.stop().await;
    Ok(())
}

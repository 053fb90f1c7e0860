//! Handlers see the identity and the metadata of the client that has caused their message, and traces follow it.

use afdg_agent::NativeHost;
use afdg_dev_grid::DevGrid;
use afdg_extension::token_line;
use afdg_proto::pb::v1::{CallRequest, ScatterRequest, grid_client::GridClient};
use afdg_runtime::Tracer;
use afdg_tests::{
    client::Client,
    relay::{
        relay,
        v1::{Errand, KeepRequest, Kept, Marks, ReadRequest, errand::Way},
    },
    until,
};
use anyhow::Result;
use opentelemetry::trace::{SpanId, TracerProvider};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use prost::Message;
use std::sync::{Arc, mpsc};
use tempfile::TempDir;
use tonic::{Code, Request};

const KEEP: &str = "/relay.v1.Relay/Keep";
const ANN: (&str, &str) = ("authorization", "Bearer secret");
const LABEL: &str = "afdg-meta-label";

async fn start(tracer: Tracer) -> Result<(DevGrid, Client, [TempDir; 2])> {
    let folder = tempfile::tempdir()?;
    let tokens = folder.path().join("tokens");
    std::fs::write(&tokens, token_line("ann", "secret"))?;
    let (grid, data) = afdg_tests::grid(|options| {
        options.agents = Arc::new(NativeHost::new().with(afdg_example_counter::counter()).with(relay()));
        options.tokens.tokens = Some(tokens);
        options.tracer = tracer;
    })
    .await?;
    let client = Client::connect(&grid.endpoint()).await?;
    Ok((grid, client, [folder, data]))
}

fn request<T>(message: T, metadata: &[(&'static str, &str)]) -> Result<Request<T>> {
    let mut request = Request::new(message);
    for (name, value) in metadata {
        request.metadata_mut().append(*name, value.parse()?);
    }
    Ok(request)
}

fn keep(key: &str, errands: Vec<Errand>) -> KeepRequest {
    KeepRequest { relay: key.to_owned(), errands, ..KeepRequest::default() }
}

fn errand(way: Way, to: &str) -> Errand {
    Errand { way: way.into(), to: to.into(), mark: to.into(), ..Errand::default() }
}

/// Waits until the relay has handled `count` messages, and returns their origins.
async fn origins(client: &Client, key: &str, count: usize) -> Result<Vec<String>> {
    let mut origins = Vec::new();
    until(&format!("{count} marks of {key}"), async || {
        let read = ReadRequest { relay: key.to_owned() };
        origins = client.call::<_, Marks>("/relay.v1.Relay/Read", read).await?.origins;
        Ok(origins.len() >= count)
    })
    .await?;
    Ok(origins)
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_messages_keep_their_origin_when_all_nodes_fail() -> Result<()> {
    const LATER_MS: u64 = 2_000;
    let (mut grid, client, _folders) = start(Tracer::default()).await?;
    let timer = |way, to| Errand { delay_ms: LATER_MS, times: 2, ..errand(way, to) };
    let timers = keep(
        "own",
        vec![timer(Way::Send, "delayed"), timer(Way::Schedule, "own"), timer(Way::Schedule, "other")],
    );
    client.request::<_, Kept>(KEEP, request(timers, &[ANN, (LABEL, "one")])?).await?;

    // This turn is recorded and half done when the nodes fail. Its client does not repeat the call.
    let wait = Errand { takes_ms: LATER_MS, ..errand(Way::Wait, "") };
    let calls = keep(
        "recorded",
        vec![errand(Way::Call, "before"), wait, errand(Way::Call, "after"), errand(Way::Send, "sent")],
    );
    let (caller, call) = (client.clone(), request(calls, &[ANN, (LABEL, "two")])?);
    let call = tokio::spawn(async move { caller.request::<_, Kept>(KEEP, call).await });
    assert_eq!(origins(&client, "before", 1).await?, ["token:ann/two"]);
    let nodes = grid.node_names();
    for node in &nodes {
        grid.stop_node(node).await?;
    }
    call.abort();
    for node in &nodes {
        grid.start_node(node).await?;
    }

    for key in ["recorded", "after", "sent"] {
        assert_eq!(origins(&client, key, 1).await?, ["token:ann/two"], "{key}");
    }
    for (key, count) in [("delayed", 1), ("own", 3), ("other", 2)] {
        assert_eq!(origins(&client, key, count).await?, vec!["token:ann/one"; count], "{key}");
    }
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_has_its_own_origin() -> Result<()> {
    let (grid, client, _folders) = start(Tracer::default()).await?;
    let call = async |metadata: &[(&'static str, &str)]| {
        anyhow::Ok(client.request::<_, Kept>(KEEP, request(keep("a", vec![]), metadata)?).await)
    };
    call(&[ANN]).await??;
    call(&[("label", "without the prefix"), ("afdg-meta-caller", "token:ann")]).await??;
    call(&[(LABEL, "sent"), ("afdg-mode", "send")]).await??;
    for wrong in [&[(LABEL, "once"), (LABEL, "twice")][..], &[(LABEL, &"x".repeat(1_020))]] {
        assert_eq!(call(wrong).await?.map_err(|status| status.code()), Err(Code::InvalidArgument));
    }

    let mut generic = GridClient::new(client.channel());
    let (agent, bytes) = ("relay.v1.Relay/a".to_owned(), keep("a", vec![]).encode_to_vec().into());
    let message = CallRequest { agent, method: "Keep".into(), request: bytes, ..Default::default() };
    generic.call(request(message, &[ANN, (LABEL, "generic")])?).await?;
    let message =
        ScatterRequest { r#type: "relay.v1.Relay".into(), method: "Keep".into(), ..Default::default() };
    let mut pages = generic.scatter(request(message, &[ANN, (LABEL, "scatter")])?).await?.into_inner();
    while pages.message().await?.is_some() {}

    let expected = ["token:ann/", "/", "/sent", "token:ann/generic", "token:ann/scatter"];
    assert_eq!(origins(&client, "a", expected.len()).await?, expected);
    grid.stop().await;
    Ok(())
}

#[derive(Debug)]
struct ToChannel(mpsc::Sender<Vec<SpanData>>);

impl SpanExporter for ToChannel {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        // Fails once the test has ended.
        let _ = self.0.send(batch);
        Ok(())
    }
}

/// Returns the first words of the names of a span's ancestors and of the span itself.
fn path_to(id: SpanId, spans: &[SpanData]) -> String {
    let Some(span) = spans.iter().find(|span| span.span_context.span_id() == id) else {
        return id.to_string();
    };
    let hop = span.name.split_once(' ').map_or("extension", |(hop, _)| hop);
    match span.links.first() {
        Some(link) => format!("{} (link) {hop}", path_to(link.span_context.span_id(), spans)),
        None => format!("{} {hop}", path_to(span.parent_span_id, spans)),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_follows_calls_and_sends_and_is_linked_from_timers() -> Result<()> {
    let (sender, exported) = mpsc::channel();
    let provider = SdkTracerProvider::builder().with_simple_exporter(ToChannel(sender)).build();
    let (grid, client, _folders) = start(Tracer::new(provider.tracer("test"), 0.0)).await?;
    let timer = |way, to| Errand { delay_ms: 100, times: 1, ..errand(way, to) };
    let errands = vec![
        errand(Way::Call, "b"),
        errand(Way::Send, "b"),
        timer(Way::Send, "b"),
        timer(Way::Schedule, "b"),
        timer(Way::Schedule, "a"),
    ];
    let parent = ("traceparent", "00-abababababababababababababababab-cdcdcdcdcdcdcdcd-01");
    client.request::<_, Kept>(KEEP, request(keep("a", errands), &[parent])?).await?;

    let mut spans = Vec::new();
    for end in [
        "call region turn",
        "send region turn",
        "send region (link) turn",
        "schedule",
        "(link) turn",
        "(link) send region turn",
    ] {
        let path = format!("cdcdcdcdcdcdcdcd extension region turn {end}");
        until(&path, async || {
            spans.extend(exported.try_iter().flatten());
            Ok(spans.iter().any(|span| path_to(span.span_context.span_id(), &spans) == path))
        })
        .await?;
    }
    grid.stop().await;
    Ok(())
}

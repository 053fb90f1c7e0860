//! Server-streaming methods of agents, as a gRPC client sees them.

use super::{Grid, code_and_reason, grid};
use afdg_proto::{
    pb::{
        admin::{Rule, rule::Permission},
        internal::{Forwarded, TypeDescriptor, TypeMethod, forwarded, outcome},
        v1::{CallRequest, ScatterRequest, grid_client::GridClient},
    },
    status::to_wire,
};
use afdg_test_waiting::until;
use afdg_types::{
    AgentError, Reason,
    streams::{StreamMessage, StreamPage, split_cursor},
};
use prost::Message;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};
use tonic::{Code, Request, Status, Streaming, client::Grpc, codec::CompressionEncoding};
use tonic_prost::ProstCodec;

const HALL: &str = "tickets.v1.Hall";
const SOURCE: &str = r#"
    syntax = "proto3";
    package tickets.v1;
    import "google/protobuf/descriptor.proto";
    extend google.protobuf.FieldOptions { bool cursor = 50906; }
    message Seat { string name = 1; string after = 2 [(cursor) = true]; }
    service Hall { rpc Watch(Seat) returns (stream Seat); }
"#;
/// The stream ends after this many seats.
const SEATS: u64 = 3;

/// The request and the response of `Watch`.
#[derive(Clone, PartialEq, Message)]
struct Seat {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    after: String,
}

struct Source;

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match name {
            "hall.proto" => File::from_source(name, SOURCE),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}

fn hall_type() -> TypeDescriptor {
    let mut files = ChainFileResolver::new();
    files.add(Source);
    files.add(GoogleFileResolver::new());
    let mut compiler = protox::Compiler::with_file_resolver(files);
    compiler.include_imports(true).open_file("hall.proto").unwrap();
    let seat = "tickets.v1.Seat".to_owned();
    let watch = TypeMethod {
        name: "Watch".to_owned(),
        read_only: true,
        key_field: 1,
        request: seat.clone(),
        response: seat,
    };
    TypeDescriptor {
        name: HALL.to_owned(),
        descriptors: compiler.encode_file_descriptor_set().into(),
        limits: Default::default(),
        methods: vec![watch],
    }
}

/// Answers like a node whose hall has sold this many seats. A watch that has to wait is never answered.
fn answer(message: &Forwarded, sold: u64) -> Option<outcome::Result> {
    if let Some(forwarded::Purpose::Watch(watch)) = &message.purpose {
        let token = (sold + 1).to_le_bytes().to_vec();
        return (watch.seen != sold + 1).then(|| outcome::Result::Response(token.into()));
    }
    let (cursor, request) = split_cursor(&message.request)?;
    assert_eq!(Seat::decode(request).unwrap().after, "");
    let Ok(after) = cursor.map_or(Ok(0), |cursor| cursor.parse::<u64>()) else {
        return Some(to_wire(AgentError::invalid("CURSOR_MALFORMED", "not a number").into(), 0));
    };
    let message = |number: u64| StreamMessage {
        cursor: number.to_string(),
        response: Seat { name: format!("A{number}"), after: String::new() }.encode_to_vec().into(),
    };
    let messages = (after + 1..=sold).map(message).collect();
    let page = StreamPage { messages, is_end: sold == SEATS, is_personal: false };
    Some(outcome::Result::Response(page.encode().unwrap()))
}

struct Hall {
    grid: Grid,
    sold: Arc<AtomicU64>,
}

impl Hall {
    async fn start(sold: u64) -> Self {
        let hall = Self { grid: grid().await, sold: Arc::new(AtomicU64::new(sold)) };
        let sold = Arc::clone(&hall.sold);
        hall.grid.node.answer(move |message| answer(message, sold.load(SeqCst)));
        hall.grid.table.send_modify(|table| {
            table.epoch += 1;
            table.types.push(hall_type());
        });
        until("the type is known", async || Ok(hall.watch("", &[]).await.is_ok())).await.unwrap();
        hall
    }

    async fn watch(&self, after: &str, metadata: &[(&'static str, &str)]) -> Result<Streaming<Seat>, Status> {
        open(Grpc::new(self.grid.channel.clone()), after, metadata).await
    }

    /// Sells a seat. The fake node can't answer a waiting watch, so the extension has to repeat it.
    fn sell(&self) {
        self.sold.fetch_add(1, SeqCst);
        self.grid.node.cut();
    }
}

async fn open(
    mut client: Grpc<tonic::transport::Channel>,
    after: &str,
    metadata: &[(&'static str, &str)],
) -> Result<Streaming<Seat>, Status> {
    let mut request = Request::new(Seat { name: "main".to_owned(), after: after.to_owned() });
    for (name, value) in metadata {
        request.metadata_mut().append(*name, value.parse().unwrap());
    }
    client.ready().await.unwrap();
    let (path, codec) = (format!("/{HALL}/Watch").parse().unwrap(), ProstCodec::<Seat, Seat>::default());
    Ok(client.server_streaming(request, path, codec).await?.into_inner())
}

/// Returns the next seat with its cursor.
async fn next(seats: &mut Streaming<Seat>) -> Option<String> {
    seats.message().await.unwrap().map(|seat| format!("{} {}", seat.name, seat.after))
}

#[tokio::test]
async fn a_stream_opens_without_a_message_and_follows_its_agent_over_lost_connections() {
    let hall = Hall::start(0).await;
    let mut seats = hall.watch("", &[]).await.unwrap();
    for expected in ["A1 1", "A2 2", "A3 3"] {
        hall.sell();
        assert_eq!(next(&mut seats).await.unwrap(), expected);
    }
    assert_eq!(next(&mut seats).await, None);
}

#[tokio::test]
async fn a_stream_resumes_at_the_cursor_of_the_header_or_else_of_the_request() {
    let hall = Hall::start(SEATS).await;
    assert_eq!(next(&mut hall.watch("1", &[]).await.unwrap()).await.unwrap(), "A2 2");
    assert_eq!(next(&mut hall.watch("1", &[("afdg-cursor", "2")]).await.unwrap()).await.unwrap(), "A3 3");
    let gzip = CompressionEncoding::Gzip;
    let client = Grpc::new(hall.grid.channel.clone()).send_compressed(gzip).accept_compressed(gzip);
    let mut seats = open(client, "2", &[]).await.unwrap();
    assert_eq!([next(&mut seats).await, next(&mut seats).await], [Some("A3 3".to_owned()), None]);
}

#[tokio::test]
async fn invalid_requests_for_streams_are_refused() {
    let hall = Hall::start(1).await;
    let malformed = (Code::InvalidArgument, Reason::RequestMalformed);
    for metadata in [("afdg-cursor", "a b"), ("afdg-mode", "send"), ("afdg-max-staleness", "1s")] {
        assert_eq!(code_and_reason(hall.watch("", &[metadata]).await.unwrap_err()), malformed);
    }
    assert_eq!(hall.watch("x", &[]).await.unwrap_err().message(), "not a number");

    let mut client = GridClient::new(hall.grid.channel.clone());
    let method = "Watch".to_owned();
    let call = CallRequest { agent: format!("{HALL}/main"), method: method.clone(), ..Default::default() };
    assert_eq!(code_and_reason(client.call(call).await.unwrap_err()), malformed);
    let scatter = ScatterRequest { r#type: HALL.to_owned(), method, ..Default::default() };
    assert_eq!(code_and_reason(client.scatter(scatter).await.unwrap_err()), malformed);
}

#[tokio::test]
async fn no_message_follows_the_loss_of_the_permission() {
    let hall = Hall::start(0).await;
    let mut seats = hall.watch("", &[]).await.unwrap();
    let rule =
        Rule { who: "cert:admin".to_owned(), allows: Permission::Administer.into(), ..Rule::default() };
    hall.grid.table.send_modify(|table| (table.epoch, table.rules) = (3, vec![rule]));
    until("the rule applies", async || Ok(hall.watch("", &[]).await.is_err())).await.unwrap();
    hall.sell();
    assert_eq!(code_and_reason(seats.message().await.unwrap_err()).1, Reason::AccessDenied);
}

#[tokio::test]
async fn a_drain_ends_idle_streams_as_unavailable() {
    let hall = Hall::start(0).await;
    let mut seats = hall.watch("", &[]).await.unwrap();
    let (has_finished, ended) = tokio::join!(hall.grid.running.drain(), seats.message());
    assert!(has_finished);
    assert_eq!(code_and_reason(ended.unwrap_err()), (Code::Unavailable, Reason::Draining));
}

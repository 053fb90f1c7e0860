//! A grid with an agent type for the tests of the HTTP port, and a client for that port.

use super::{Grid, grid};
use afdg_proto::pb::{
    admin::{Rule, rule::Permission},
    internal::{TypeDescriptor, TypeMethod},
};
use afdg_test_waiting::{PATIENCE, until};
use afdg_types::limits::FORMAT_VERSION;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

/// The origin that the extension allows.
pub(super) const PAGE: &str = "https://shop.example";
pub(super) const ADD: &str = "POST /shop.v1.Cart/Add";
pub(super) const JSON: (&str, &str) = ("content-type", "application/json");
pub(super) const SOURCE: &str = r#"
    syntax = "proto3";
    package shop.v1;
    import "google/protobuf/timestamp.proto";
    service Cart {
      rpc Add(Item) returns (Item);
      rpc Ping(Note) returns (Note);
      rpc Watch(Item) returns (stream Note);
    }
    message Note { string text = 1; }
    message Item {
      string cart_id = 1;
      int64 cents = 2;
      bool is_gift = 3;
      Size size = 4;
      repeated Item parts = 5;
      map<string, int32> counts = 6;
      oneof payment { string card = 7; string cash = 8; }
      google.protobuf.Timestamp added = 9;
      repeated string tags = 10;
    }
    enum Size { SMALL = 0; LARGE = 1; }
"#;

/// A complete response.
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Reply {
    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    pub(super) fn json(&self) -> Value {
        assert_eq!(self.headers["content-type"], "application/json");
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Returns the status and the reason of an error.
    pub(super) fn refusal(&self) -> String {
        format!("{} {}", self.status, self.json()["details"][0]["debug"]["reason"].as_str().unwrap())
    }
}

/// Returns a grid with the type `shop.v1.Cart`, whose node returns each request as the response.
pub(super) async fn shop() -> Grid {
    let grid = grid().await;
    deploy(&grid, &[("shop.v1.Cart", SOURCE)]);
    until("the type is known", async || Ok(openapi(&grid).await.to_string().contains("shop.v1.Cart")))
        .await
        .unwrap();
    grid
}

/// Replaces all types. Each has the methods of [`SOURCE`].
pub(super) fn deploy(grid: &Grid, types: &[(&str, &str)]) {
    let describe = |(name, source): &(&str, &str)| {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("cart.proto"), source).unwrap();
        let mut compiler = protox::Compiler::new([folder.path()]).unwrap();
        compiler.include_imports(true).open_file("cart.proto").unwrap();
        let methods = [("Add", 1), ("Ping", 0), ("Watch", 1)].map(|(name, key_field)| TypeMethod {
            name: name.to_owned(),
            key_field,
            read_only: name == "Watch",
            ..TypeMethod::default()
        });
        TypeDescriptor {
            name: (*name).to_owned(),
            descriptors: compiler.encode_file_descriptor_set().into(),
            limits: Default::default(),
            methods: methods.into(),
        }
    };
    grid.table.send_modify(|table| {
        table.epoch += 1;
        table.format_version = FORMAT_VERSION;
        table.types = types.iter().map(describe).collect();
    });
}

/// Adds the first rule, which leaves the test's client no permission.
pub(super) async fn revoke(grid: &Grid) {
    let rule =
        Rule { who: "cert:admin".to_owned(), allows: Permission::Administer.into(), ..Rule::default() };
    grid.table.send_modify(|table| (table.epoch, table.rules) = (table.epoch + 1, vec![rule]));
    until("the rule applies", async || Ok(send(grid, ADD, &[], "").await.status == 403)).await.unwrap();
}

pub(super) async fn openapi(grid: &Grid) -> Value {
    send(grid, "GET /openapi.json", &[], "").await.json()
}

pub(super) async fn send(grid: &Grid, line: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Reply {
    let (head, body) = start(grid, line, headers, body.as_ref()).await.into_parts();
    let body = tokio::time::timeout(PATIENCE, body.collect()).await.unwrap().unwrap().to_bytes();
    Reply { status: head.status.as_u16(), headers: head.headers, body }
}

/// Sends a request over a new HTTP/1.1 connection. `line` is the method and the path.
pub(super) async fn start(
    grid: &Grid,
    line: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response<Incoming> {
    let socket = TcpStream::connect(grid.running.http_address().unwrap()).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    if headers.iter().all(|(name, _)| *name != "host") {
        request = request.header("host", "localhost");
    }
    sender.send_request(request.body(Full::new(Bytes::copy_from_slice(body))).unwrap()).await.unwrap()
}

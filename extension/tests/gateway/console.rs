//! The console's port, as seen by its own page and by attackers. tests/e2e/console tests the page.

use super::{Grid, grid};
use data_encoding::BASE64;
use prost::Message;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const PATIENCE: Duration = Duration::from_secs(60);
const OWN: &str = "host: localhost:1\ncontent-type: application/json";
const CALL: &str = "/api/afdg.v1.Grid/Call";
const PING: &str = r#"{"agent": "bank.v1.Account/a", "method": "Ping", "request": "CgFh"}"#;

/// Sends text and returns all that the server sends until it closes the connection.
async fn exchange(grid: &Grid, text: &str) -> String {
    let mut stream = TcpStream::connect(grid.running.console_address().unwrap()).await.unwrap();
    stream.write_all(text.replace('\n', "\r\n").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    // The server resets a connection with unread data.
    let _ = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut response)).await.unwrap();
    String::from_utf8(response).unwrap()
}

async fn request(grid: &Grid, line: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    exchange(
        grid,
        &format!("{line} HTTP/1.1\n{headers}\nconnection: close\ncontent-length: {length}\n\n{body}"),
    )
    .await
}

async fn post(grid: &Grid, path: &str, headers: &str, body: &str) -> Value {
    let response = request(grid, &format!("POST {path}"), headers, body).await;
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

async fn convert(grid: &Grid, operation: &str, message: &str, content: &str) -> Value {
    let body = json!({ "message": message, "content": content }).to_string();
    post(grid, &format!("/types/bank.v1.Account/{operation}"), OWN, &body).await
}

#[tokio::test]
async fn other_sites_cant_call_agents() {
    let grid = grid().await;
    for headers in [
        "host: evil.example\norigin: http://evil.example\ncontent-type: application/json",
        "host: localhost.evil.example\nsec-fetch-site: same-origin\ncontent-type: application/json",
        "host: localhost:1\ncontent-type: text/plain",
        &format!("{OWN}\norigin: http://localhost:2"),
        &format!("{OWN}\norigin: null"),
        &format!("{OWN}\nsec-fetch-site: same-site"),
    ] {
        assert_eq!(post(&grid, CALL, headers, PING).await["reason"], "ACCESS_DENIED", "{headers}");
    }
    assert!(request(&grid, &format!("OPTIONS {CALL}"), OWN, PING).await.starts_with("HTTP/1.1 403"));
    assert!(grid.node.received().is_empty());
    for host in ["localhost:1", "[::1]:1", "10.0.0.1", "Console.example:8"] {
        let headers = format!("host: {host}\norigin: http://{host}\ncontent-type: application/json");
        assert_eq!(post(&grid, CALL, &headers, PING).await["response"], "CgFh", "{host}");
    }
}

#[tokio::test]
async fn only_the_pages_files_and_methods_are_served() {
    let grid = grid().await;
    let page = request(&grid, "GET /", OWN, "").await;
    assert!(page.contains("<title>") && page.contains("frame-ancestors 'none'"), "{page}");
    for line in [
        "GET /../Cargo.toml",
        "GET /api/afdg.v1.Grid/Call",
        "POST /api/afdg.v1.Grid/Pipe",
        "POST /api/afdg.admin.v1.Cluster/ChangeRules",
        "POST /api/afdg.admin.v1.Agents/DeleteAgents",
        "POST /api/afdg.internal.v1.Catalog/ReadClock",
    ] {
        assert!(request(&grid, line, OWN, "{}").await.starts_with("HTTP/1.1 404"), "{line}");
    }
}

#[tokio::test]
async fn the_methods_for_the_page_of_a_message_reach_the_gateway() {
    let grid = grid().await;
    for method in [
        "afdg.v1.Grid/Complete",
        "afdg.admin.v1.Agents/CancelMessages",
        "afdg.admin.v1.Messages/DescribeMessage",
        "afdg.admin.v1.Messages/RetryMessage",
    ] {
        let error = post(&grid, &format!("/api/{method}"), OWN, "{}").await;
        assert!(!error["message"].as_str().unwrap().contains("nothing at this path"), "{method}");
    }
}

#[tokio::test]
async fn conversions_keep_all_64_bits() {
    let (grid, message) = (grid().await, "afdg.v1.CallRequest");
    let encoded = convert(&grid, "encode", message, r#"{"timeout_ms": 18446744073709551615}"#).await;
    let decoded = convert(&grid, "decode", message, encoded.as_str().unwrap()).await;
    assert_eq!(decoded["timeout_ms"], u64::MAX.to_string());
}

#[tokio::test]
async fn deep_nesting_does_not_overflow_the_stack() {
    let (grid, any) = (grid().await, "google.protobuf.Any");
    let type_url = format!("type.googleapis.com/{any}");
    let wrap = |value, _| prost_types::Any { type_url: type_url.clone(), value }.encode_to_vec();
    let nested = BASE64.encode(&(0..7_000).fold(Vec::new(), wrap));
    let error = convert(&grid, "decode", any, &nested).await;
    assert!(error["message"].as_str().unwrap().contains("levels"), "{error}");
    // Each byte starts a group.
    let groups = BASE64.encode(&vec![0x7b; 100_000]);
    assert_eq!(convert(&grid, "decode", any, &groups).await["reason"], "REQUEST_MALFORMED");
    let nested = format!(r#"{{"@type":"{type_url}","value":"#).repeat(5_000);
    assert_eq!(convert(&grid, "encode", any, &nested).await["reason"], "REQUEST_MALFORMED");
}

#[tokio::test]
async fn large_and_slow_requests_are_ended() {
    let grid = grid().await;
    assert_eq!(post(&grid, CALL, OWN, &" ".repeat(512 * 1024 + 1)).await["reason"], "MESSAGE_TOO_LARGE");
    let half_head = format!("POST {CALL} HTTP/1.1\n{OWN}\n");
    let half_body = format!("{half_head}content-length: 9\n\n{{");
    let (_, _, response) =
        tokio::join!(exchange(&grid, ""), exchange(&grid, &half_head), exchange(&grid, &half_body));
    assert!(response.contains("DEADLINE_EXCEEDED"), "{response}");
}

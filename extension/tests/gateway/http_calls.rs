//! Calls, sends, attaches and completions over the HTTP port, and who may make them.

use super::http_client::{ADD, JSON, PAGE, SOURCE, deploy, revoke, send, shop};
use afdg_proto::{
    pb::internal::{forwarded, outcome},
    status::to_wire,
};
use afdg_test_waiting::until;
use afdg_types::{
    AgentError, MessageId,
    limits::MESSAGE_BYTES_MAX,
    steps::{Completion, PromiseId, rejected},
};
use bytes::Bytes;
use flate2::{Compression, read::GzEncoder};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::io::Read;

const ANN: &str = r#"{"cartId": "ann"}"#;
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");
const GZIP: (&str, &str) = ("content-encoding", "gzip");
const ATTACH: &str = "POST /attach/shop.v1.Cart/Ping";

fn gzip(text: &str) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(text.as_bytes(), Compression::fast()).read_to_end(&mut compressed).unwrap();
    compressed
}

fn id_of(key: &str) -> MessageId {
    let agent = "shop.v1.Cart/ann".parse().unwrap();
    afdg_router::own_id(MessageId::from_idempotency_key(&agent, key), &agent, None)
}

#[tokio::test]
async fn a_json_call_has_the_metadata_of_grpc_and_a_canonical_response() {
    let grid = shop().await;
    let headers =
        [JSON, ("idempotency-key", "k"), ("connect-timeout-ms", "60000"), ("afdg-meta-language", "ja")];
    let reply = send(&grid, ADD, &headers, r#"{"cart_id": "ann", "cents": 9007199254740993}"#).await;
    let expected = json!({
        "cartId": "ann", "cents": "9007199254740993", "isGift": false, "size": "SMALL", "parts": [], "counts": {},
        "tags": [],
    });
    assert_eq!((reply.status, reply.json()), (200, expected));
    assert_eq!(reply.headers["afdg-message-id"], id_of("k").to_string());
    let received = grid.node.received().remove(0);
    assert_eq!((received.key.as_str(), received.method.as_str()), ("ann", "Add"));
    assert_eq!(received.origin.unwrap().metadata["language"], "ja");
}

#[tokio::test]
async fn bodies_are_taken_as_common_clients_send_them() {
    let grid = shop().await;
    let with_charset = ("content-type", "Application/JSON; charset=utf-8");
    // Large enough for a conversion on a thread.
    let large = json!({ "cartId": "ann", "tags": ["x".repeat(100_000)] }).to_string();
    for (headers, body) in [
        (vec![with_charset], format!("\u{feff}{ANN}\r\n").into_bytes()),
        (vec![FORM], ANN.as_bytes().to_vec()),
        (vec![], large.into_bytes()),
        (vec![JSON, GZIP], gzip(ANN)),
    ] {
        assert_eq!(send(&grid, ADD, &headers, body).await.json()["cartId"], "ann", "{headers:?}");
    }
    let empty = send(&grid, "POST /shop.v1.Cart/Ping", &[("afdg-key", "ann")], "").await;
    assert_eq!(empty.text(), r#"{"text":""}"#);
    let binary = send(&grid, ADD, &[("content-type", "application/proto")], b"\x0a\x03ann").await;
    assert_eq!(binary.headers["content-type"], "application/proto");
    assert_eq!(binary.body, b"\x0a\x03ann"[..]);
}

#[tokio::test]
async fn http2_needs_no_upgrade_and_carries_large_responses() {
    let grid = shop().await;
    let address = grid.running.http_address().unwrap();
    let socket = TokioIo::new(tokio::net::TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://{address}/shop.v1.Cart/Add"));
    let large = json!({ "cartId": "ann", "tags": ["x".repeat(3_000_000)] });
    let request = request.body(Full::new(Bytes::from(large.to_string()))).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    assert_eq!(head.headers["content-length"], body.len().to_string());
    assert!(serde_json::from_slice::<serde_json::Value>(&body).unwrap()["tags"] == large["tags"]);
}

#[tokio::test]
async fn wrong_requests_are_refused_with_a_status_a_reason_and_advice() {
    let grid = shop().await;
    let malformed = "400 REQUEST_MALFORMED";
    let (not_allowed, unsupported) = ("405 REQUEST_MALFORMED", "415 REQUEST_MALFORMED");
    for (line, header, body, refusal, advice) in [
        ("GET /", JSON, "", "404 NOT_FOUND", "/openapi.json"),
        ("POST /shop.v1.Nothing/Add", JSON, ANN, "404 UNKNOWN_TYPE", "shop.v1.Nothing"),
        ("POST /shop.v1.Cart/Burn", JSON, ANN, "404 UNKNOWN_METHOD", "Add, Ping, Watch"),
        ("POST /afdg.admin.v1.Cluster/ListNodes", JSON, "", "404 UNKNOWN_TYPE", "gRPC port"),
        ("POST /send/shop.v1.Cart/Watch", JSON, ANN, "404 NOT_FOUND", "streams"),
        ("GET /shop.v1.Cart/Add", JSON, "", not_allowed, "only POST"),
        ("PUT /shop.v1.Cart/Watch", JSON, "", not_allowed, "only GET, HEAD, POST"),
        ("POST /openapi.json", JSON, "", not_allowed, "only GET, HEAD"),
        ("POST /shop.v1.Cart/Watch", JSON, ANN, unsupported, "use GET"),
        (ADD, ("content-type", "application/connect+json"), ANN, unsupported, "one response"),
        (ADD, ("content-encoding", "br"), ANN, unsupported, "gzip"),
        (ADD, GZIP, ANN, malformed, "not gzip"),
        (ADD, JSON, r#"{"cartId": "ann", "cent": 1}"#, malformed, "field 'cent': Item has no such field"),
        (ADD, FORM, "cartId=ann", malformed, "not the JSON of a shop.v1.Item"),
        (ADD, JSON, "", "400 KEY_MISSING", "'cartId'"),
        (ADD, ("afdg-key", "bob"), ANN, "400 KEY_MALFORMED", "different"),
        (ADD, ("connect-timeout-ms", "5s"), ANN, malformed, "milliseconds"),
        (ADD, ("afdg-idempotencykey", "k"), ANN, malformed, "afdg-idempotency-key"),
        ("POST /shop.v1.Cart/Add?access_token=t", JSON, ANN, malformed, "Authorization"),
        ("POST /send/shop.v1.Cart/Add?delay=5", JSON, ANN, malformed, "500ms"),
        (ATTACH, JSON, "", malformed, "idempotencyKey"),
        (ATTACH, JSON, r#"{"idempotencyKey": "k"}"#, "400 KEY_MISSING", "'key'"),
    ] {
        let reply = send(&grid, line, &[header], body).await;
        assert_eq!(reply.refusal(), refusal, "{line} {header:?} {body}");
        assert!(reply.json()["message"].as_str().unwrap().contains(advice), "{}", reply.text());
        assert_eq!(reply.headers.contains_key("allow"), reply.status == 405);
    }
    assert!(grid.node.received().is_empty());
}

#[tokio::test]
async fn connects_clients_get_unimplemented_for_an_unknown_compression() {
    let grid = shop().await;
    let headers = [JSON, ("content-encoding", "br"), ("connect-protocol-version", "1")];
    let reply = send(&grid, ADD, &headers, ANN).await;
    assert_eq!((reply.status, &reply.json()["code"]), (501, &json!("unimplemented")));
    assert_eq!(reply.headers["accept-encoding"], "gzip");
}

#[tokio::test]
async fn the_size_limit_applies_after_decompression_too() {
    let grid = shop().await;
    let proto = ("content-type", "application/proto");
    let plain = send(&grid, ADD, &[proto], vec![0_u8; MESSAGE_BYTES_MAX + 1]).await;
    let compressed = send(&grid, ADD, &[JSON, GZIP], gzip(&" ".repeat(1 << 20)).repeat(9)).await;
    assert_eq!([plain.refusal(), compressed.refusal()], ["413 MESSAGE_TOO_LARGE"; 2]);
}

#[tokio::test]
async fn the_error_of_a_handler_keeps_its_reason_and_the_message_id() {
    let grid = shop().await;
    let wire = to_wire(AgentError::refused("CART_FULL", "it is full").with("items", 3).into(), 0);
    grid.node.answer(move |_| Some(wire.clone()));
    let reply = send(&grid, ADD, &[JSON], ANN).await;
    let error = reply.json();
    assert_eq!((reply.status, error["code"].as_str()), (400, Some("failed_precondition")));
    let info = json!({ "reason": "CART_FULL", "domain": "shop.v1.Cart", "metadata": { "items": "3" } });
    assert_eq!(error["details"][0]["debug"], info);
    assert!(reply.headers.contains_key("afdg-message-id"));
}

#[tokio::test]
async fn a_new_version_of_a_type_is_used_at_once() {
    let grid = shop().await;
    let call = async || send(&grid, ADD, &[JSON], r#"{"cartId": "ann", "colour": "red"}"#).await;
    assert_eq!(call().await.status, 400);
    let extended = SOURCE.replace("tags = 10;", "tags = 10; string colour = 11;");
    deploy(&grid, &[("shop.v1.Cart", extended.as_str())]);
    until("the new field is known", async || Ok(call().await.json()["colour"] == "red")).await.unwrap();
}

#[tokio::test]
async fn the_mode_send_is_answered_like_the_route_for_sends() {
    let grid = shop().await;
    let sent = send(&grid, ADD, &[JSON, ("afdg-mode", "send"), ("idempotency-key", "k")], ANN).await;
    assert_eq!((sent.status, sent.json()), (202, json!({ "messageId": id_of("k").to_string() })));
    assert!(matches!(grid.node.received()[0].purpose, Some(forwarded::Purpose::Send(_))));
}

#[tokio::test]
async fn a_send_returns_its_id_and_an_attach_the_typed_response() {
    let grid = shop().await;
    let headers = [JSON, ("afdg-key", "ann"), ("idempotency-key", "k")];
    let sent = send(&grid, "POST /send/shop.v1.Cart/Ping?delay=1h", &headers, "").await;
    let id = id_of("k").to_string();
    assert_eq!((sent.status, sent.json()), (202, json!({ "messageId": id })));
    let purpose = grid.node.received().remove(0).purpose;
    assert!(matches!(&purpose, Some(forwarded::Purpose::Send(sending)) if sending.due_ms > 0), "{purpose:?}");

    grid.node.answer(|_| Some(outcome::Result::Response(Bytes::from_static(b"\x0a\x04done"))));
    let by_id = json!({ "key": "ann", "messageId": id }).to_string();
    for (headers, body) in [
        (&headers[..], ""),
        (&[JSON][..], r#"{"key": "ann", "idempotency_key": "k"}"#),
        (&[JSON][..], by_id.as_str()),
    ] {
        let attached = send(&grid, ATTACH, headers, body).await;
        assert_eq!(attached.text(), r#"{"text":"done"}"#);
        assert_eq!(attached.headers["afdg-message-id"], id);
    }
    grid.node.answer(|_| None);
    let open = send(&grid, ATTACH, &[JSON, ("connect-timeout-ms", "100")], &by_id).await;
    assert_eq!(open.refusal(), "409 DEADLINE_EXCEEDED");
}

#[tokio::test]
async fn a_webhook_completes_or_rejects_a_promise() {
    let grid = shop().await;
    let promise = PromiseId { agent: "shop.v1.Cart/ann".parse().unwrap(), message_id: id_of("k"), number: 2 };
    let (complete, reject) =
        (format!("POST /promises/{promise}?attempt=1"), format!("POST /promises/{promise}/reject"));
    for (line, body, advice) in [
        (complete.as_str(), "", "empty"),
        (complete.as_str(), "paid=1", "form"),
        ("POST /promises/x", "1", "promise"),
    ] {
        let reply = send(&grid, line, &[FORM], body).await;
        assert_eq!(reply.refusal(), "400 REQUEST_MALFORMED");
        assert!(reply.json()["message"].as_str().unwrap().contains(advice), "{}", reply.text());
    }
    assert!(grid.node.received().is_empty());
    for (line, body, result) in [
        (&complete, "{\"paid\":1}\n", Ok(Bytes::from(r#"{"paid":1}"#))),
        (&reject, "declined", Err(rejected("declined"))),
        (&reject, r#""declined""#, Err(rejected("declined"))),
    ] {
        assert_eq!(send(&grid, line, &[FORM], body).await.text(), "{}");
        let completion = Completion::decode(&grid.node.received().pop().unwrap().request).unwrap();
        assert_eq!((completion.number, completion.result), (2, result));
    }
}

#[tokio::test]
async fn only_listed_pages_have_any_effect() {
    let grid = shop().await;
    let asks = [("access-control-request-method", "POST"), ("access-control-request-headers", "afdg-meta-a")];
    let preflight = "OPTIONS /shop.v1.Cart/Add";
    for other in [("origin", "https://shop.example:8443"), ("origin", "null"), ("host", "other.example")] {
        for reply in
            [send(&grid, ADD, &[JSON, other], ANN).await, send(&grid, preflight, &[asks[0], other], "").await]
        {
            assert_eq!(reply.refusal(), "403 ACCESS_DENIED", "{other:?}");
            assert!(!reply.headers.contains_key("access-control-allow-origin"));
        }
    }
    let own = ("origin", PAGE);
    for line in [ADD, ATTACH, "POST /promises/x/reject"] {
        assert_eq!(send(&grid, line, &[FORM, own], ANN).await.status, 415, "{line}");
    }
    assert!(grid.node.received().is_empty());

    let allowed = send(&grid, preflight, &[asks[0], asks[1], own], "").await;
    assert_eq!(allowed.status, 204);
    assert_eq!(allowed.headers["access-control-allow-headers"], "afdg-meta-a");
    for reply in
        [allowed, send(&grid, ADD, &[JSON, own], ANN).await, send(&grid, ADD, &[JSON, own], "").await]
    {
        assert_eq!(reply.headers["access-control-allow-origin"], PAGE);
        assert!(reply.headers.get_all("vary").iter().any(|value| value == "origin"));
    }
}

#[tokio::test]
async fn the_rules_apply_to_every_route() {
    let grid = shop().await;
    revoke(&grid).await;
    let promise = PromiseId { agent: "shop.v1.Cart/ann".parse().unwrap(), message_id: id_of("k"), number: 0 };
    let complete = format!("POST /promises/{promise}");
    let unknown = "POST /shop.v1.Nothing/Add";
    for line in [ADD, "POST /send/shop.v1.Cart/Add", ATTACH, "GET /shop.v1.Cart/Watch", &complete, unknown] {
        assert_eq!(send(&grid, line, &[JSON], ANN).await.refusal(), "403 ACCESS_DENIED", "{line}");
    }
    assert!(grid.node.received().is_empty());
}

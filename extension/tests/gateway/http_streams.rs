//! Server-streaming methods over the HTTP port: server-sent events, and Connect's envelopes.

use super::{
    Grid,
    http_client::{Reply, send, shop, start},
};
use afdg_proto::{
    pb::internal::{forwarded, outcome},
    status::to_wire,
};
use afdg_types::{
    AgentError,
    streams::{StreamMessage, StreamPage, split_cursor},
};
use http_body_util::BodyExt;
use serde_json::Value;

const WATCH: &str = "GET /shop.v1.Cart/Watch?cartId=ann";
const CONNECT: &str = "POST /shop.v1.Cart/Watch";
const EVENT_SOURCE: (&str, &str) = ("accept", "text/event-stream");
const CONNECT_JSON: (&str, &str) = ("content-type", "application/connect+json");
const END: &str = "event: end\nid: the end\ndata: {}\n\n";

/// Returns a grid whose carts have the notes `a` and `b`, with the cursors 1 and 2, and never change.
async fn with_notes(is_end: bool) -> Grid {
    let grid = shop().await;
    grid.node.answer(move |message| {
        if let Some(forwarded::Purpose::Watch(watch)) = &message.purpose {
            return (watch.seen != 1).then(|| outcome::Result::Response(1_u64.to_le_bytes().to_vec().into()));
        }
        let (cursor, _) = split_cursor(&message.request)?;
        let Ok(after) = cursor.map_or(Ok(0), |cursor| cursor.parse::<u8>()) else {
            return Some(to_wire(AgentError::invalid("CURSOR_MALFORMED", "not a number").into(), 0));
        };
        let note = |index: u8| StreamMessage {
            cursor: (index + 1).to_string(),
            response: vec![0x0a, 1, b'a' + index].into(),
        };
        let page = StreamPage { messages: (after..2).map(note).collect(), is_end, is_personal: false };
        Some(outcome::Result::Response(page.encode().unwrap()))
    });
    grid
}

/// Returns the text after the first line, which sets the time for reconnecting.
fn events(reply: &Reply) -> &str {
    assert_eq!(reply.headers["content-type"], "text/event-stream; charset=utf-8");
    let (first, rest) = reply.text().split_once("\n\n").unwrap();
    assert!(first.starts_with("retry: "), "{first}");
    rest
}

fn envelope(flags: u8, message: &[u8]) -> Vec<u8> {
    [&[flags][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// Returns the code of the error with which a Connect stream ends at once.
fn only_error(reply: &Reply) -> String {
    assert_eq!((reply.status, reply.body[0]), (200, 2));
    let end: Value = serde_json::from_slice(&reply.body[5..]).unwrap();
    end["error"]["code"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn events_have_cursors_and_their_end_stops_the_browser() {
    let grid = with_notes(true).await;
    let second = format!("id: 2\ndata: {{\"text\":\"b\"}}\n\n{END}");
    let reply = send(&grid, WATCH, &[EVENT_SOURCE], "").await;
    assert_eq!(events(&reply), format!("id: 1\ndata: {{\"text\":\"a\"}}\n\n{second}"));
    assert_eq!(reply.headers["x-accel-buffering"], "no");
    let resumed = format!("{WATCH}&afdg-cursor=1");
    assert_eq!(events(&send(&grid, &resumed, &[], "").await), second);
    assert_eq!(events(&send(&grid, &resumed, &[("last-event-id", "2")], "").await), END);
    assert_eq!(send(&grid, WATCH, &[("last-event-id", "the end")], "").await.status, 204);
}

#[tokio::test]
async fn head_gets_the_headers_of_a_stream_that_never_ends() {
    let grid = with_notes(false).await;
    let reply = send(&grid, "HEAD /shop.v1.Cart/Watch?cartId=ann", &[], "").await;
    assert_eq!((reply.status, reply.text()), (200, ""));
    assert_eq!(reply.headers["content-type"], "text/event-stream; charset=utf-8");
}

#[tokio::test]
async fn the_query_is_the_request_as_fields_or_as_json() {
    let grid = with_notes(true).await;
    let json =
        r#"{"cartId":"a+b","cents":5,"isGift":true,"size":"LARGE","tags":["x","y"]}"#.replace('"', "%22");
    let json = json.replace('{', "%7B").replace('}', "%7D");
    for query in
        ["cart_id=a%20b&cents=5&isGift=true&size=1&tags=x&tags=y".to_owned(), format!("message={json}")]
    {
        let reply = send(&grid, &format!("GET /shop.v1.Cart/Watch?{query}"), &[], "").await;
        assert!(events(&reply).ends_with(END));
        let (_, request) =
            grid.node.received().iter().rev().find_map(|run| split_cursor(&run.request)).unwrap();
        assert_eq!(request, b"\x0a\x03a b\x10\x05\x18\x01\x20\x01\x52\x01x\x52\x01y"[..], "{query}");
    }
    for wrong in ["cartId=bob", "cent=5", "cents=many", "isGift=yes", "message=%7B%7D", "tags=%ff"] {
        let reply = send(&grid, &format!("{WATCH}&{wrong}"), &[], "").await;
        assert_eq!(reply.refusal(), "400 REQUEST_MALFORMED", "{wrong}");
    }
}

#[tokio::test]
async fn a_final_error_is_an_event_for_browsers_and_a_status_for_curl() {
    let grid = with_notes(true).await;
    let cursor = ("last-event-id", "x");
    assert_eq!(send(&grid, WATCH, &[cursor], "").await.refusal(), "400 CURSOR_MALFORMED");
    let reply = send(&grid, WATCH, &[cursor, EVENT_SOURCE], "").await;
    assert_eq!(reply.status, 200);
    assert!(reply.text().starts_with("event: failure\ndata: {\"code\":\"invalid_argument\""));
}

#[tokio::test]
async fn a_drain_closes_the_stream_without_an_event() {
    let grid = with_notes(false).await;
    let body = start(&grid, WATCH, &[EVENT_SOURCE], b"").await.into_body();
    let (has_finished, body) = tokio::join!(grid.running.drain(), body.collect());
    let text = String::from_utf8(body.unwrap().to_bytes().to_vec()).unwrap();
    assert!(has_finished && text.contains("id: 2\n") && text.contains("DRAINING"), "{text}");
    assert!(!text.contains("event:"), "{text}");
}

#[tokio::test]
async fn connect_streams_have_envelopes_in_the_format_of_their_request() {
    let grid = with_notes(true).await;
    let reply = send(&grid, CONNECT, &[CONNECT_JSON], envelope(0, br#"{"cartId":"ann"}"#)).await;
    assert_eq!(reply.headers["content-type"], CONNECT_JSON.1);
    let expected = [envelope(0, br#"{"text":"a"}"#), envelope(0, br#"{"text":"b"}"#), envelope(2, b"{}")];
    assert_eq!(reply.body, expected.concat());
    let headers = [("content-type", "application/connect+proto"), ("afdg-cursor", "1")];
    let reply = send(&grid, CONNECT, &headers, envelope(0, b"\x0a\x03ann")).await;
    assert_eq!(reply.body, [envelope(0, b"\x0a\x01b"), envelope(2, b"{}")].concat());
}

#[tokio::test]
async fn connect_streams_end_with_their_errors() {
    let grid = with_notes(false).await;
    let ann = br#"{"cartId":"ann"}"#;
    for wrong in [Vec::new(), ann.to_vec(), envelope(1, ann), envelope(2, ann), envelope(0, ann).repeat(2)] {
        assert_eq!(only_error(&send(&grid, CONNECT, &[CONNECT_JSON], wrong).await), "invalid_argument");
    }
    let headers = [CONNECT_JSON, ("afdg-cursor", "2"), ("connect-timeout-ms", "100")];
    assert_eq!(only_error(&send(&grid, CONNECT, &headers, envelope(0, ann)).await), "deadline_exceeded");
}

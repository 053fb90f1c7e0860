//! The two formats of a stream: Connect's envelopes, and server-sent events.
//!
//! An `EventSource` connects again whenever a stream closes, and gives up at any status other than 200 without telling
//! the page why. So:
//!
//! - After a transient error, the stream just closes. The browser continues at its last cursor.
//! - The end of the stream is the event `end`, with the id [`LAST_ID`]. A request with that id gets the status 204, which
//!   stops a page that has not closed its `EventSource`.
//! - A final error is the event `failure`. It keeps the last cursor as its id, so that a page can continue there. So an
//!   `EventSource` gets [`LAST_ID`] with a further event, `closed`. Other readers may take any event for a message.

use super::{
    failure::Failure,
    media::Format,
    metadata::{LAST_EVENT_ID, is_get},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::Full;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use tonic::body::Body;

pub(super) const EVENT_STREAM: &str = "text/event-stream";
/// Size of the flags and the length before each message of Connect.
pub(super) const PREFIX_BYTES: usize = 5;
/// Flags of an envelope.
pub(super) const COMPRESSED: u8 = 1;
const END_OF_STREAM: u8 = 2;
/// The id of a stream's last event. No cursor contains a space.
const LAST_ID: &str = "the end";
/// Browsers connect again after this time, or after up to twice as much.
const RETRY_MS: u32 = 1_000;
/// A larger message is not copied for each client.
const COPIED_BYTES_MAX: usize = 4 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Framing {
    Connect(Format),
    Events,
}

impl Framing {
    /// Returns the framing that a request asks for, or `None` for a call.
    pub(super) fn of(verb: &Method, headers: &HeaderMap) -> Option<Self> {
        if is_get(verb) { Some(Self::Events) } else { Format::of_stream(headers).map(Self::Connect) }
    }

    pub(super) fn format(self) -> Format {
        match self {
            Self::Connect(format) => format,
            Self::Events => Format::Json,
        }
    }

    /// Returns `true` if the client expects a failure at the start inside a stream. `curl` prefers an HTTP status.
    pub(super) fn carries(self, failure: &Failure, headers: &HeaderMap) -> bool {
        !failure.is_of_protocol() && (self != Self::Events || is_event_source(headers))
    }

    /// Returns a stream that ends at once.
    pub(super) fn refusal(self, failure: &Failure) -> Response<Body> {
        self.response(Body::new(Full::new(self.end(Some(failure), true))))
    }

    pub(super) fn response(self, body: Body) -> Response<Body> {
        let media_type = match self {
            Self::Connect(format) => format.stream_media_type(),
            // Events are always UTF-8, but Python's `requests` assumes Latin-1 without the parameter.
            Self::Events => "text/event-stream; charset=utf-8",
        };
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
        // Proxies that compress or buffer the response would hold messages back.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        response
    }

    /// Returns the first bytes of a stream. Some browsers and proxies wait for them before they pass on the headers.
    pub(super) fn start(self) -> Option<Bytes> {
        (self == Self::Events).then(|| format!("retry: {}\n\n", retry_ms()).into())
    }

    /// Returns bytes that clients ignore. Connect has none, and relies on the pings of HTTP/2.
    pub(super) fn heartbeat(self) -> Option<Bytes> {
        (self == Self::Events).then_some(Bytes::from_static(b":\n\n"))
    }

    /// Returns the chunks of one message. JSON must not contain a line break.
    pub(super) fn message(self, cursor: &str, content: Bytes) -> Vec<Bytes> {
        let (before, after) = match self {
            Self::Connect(_) => (prefix(0, content.len()).to_vec(), &b""[..]),
            Self::Events => (["id: ", cursor, "\ndata: "].concat().into_bytes(), &b"\n\n"[..]),
        };
        if content.len() <= COPIED_BYTES_MAX {
            return vec![[&before[..], &content[..], after].concat().into()];
        }
        let chunks = [Bytes::from(before), content, Bytes::from_static(after)];
        chunks.into_iter().filter(|chunk| !chunk.is_empty()).collect()
    }

    /// Returns the last bytes of a stream.
    pub(super) fn end(self, failure: Option<&Failure>, is_event_source: bool) -> Bytes {
        match (self, failure) {
            (Self::Connect(_), _) => {
                let error = failure.map(|failure| format!(r#""error":{}"#, failure.to_json()));
                let json = format!("{{{}}}", error.unwrap_or_default());
                [&prefix(END_OF_STREAM, json.len())[..], json.as_bytes()].concat().into()
            }
            (Self::Events, None) => last_event("end").into(),
            (Self::Events, Some(failure)) if failure.is_transient() => {
                let wait_ms = failure.retry_after().unwrap_or_default().as_millis().max(retry_ms().into());
                format!(": {}\nretry: {wait_ms}\n\n", failure.to_json()).into()
            }
            (Self::Events, Some(failure)) => {
                let closed = if is_event_source { last_event("closed") } else { String::new() };
                format!("event: failure\ndata: {}\n\n{closed}", failure.to_json()).into()
            }
        }
    }
}

fn last_event(name: &str) -> String {
    format!("event: {name}\nid: {LAST_ID}\ndata: {{}}\n\n")
}

pub(super) fn is_event_source(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    accept.is_some_and(|accept| accept.contains(EVENT_STREAM))
}

pub(super) fn is_after_last_event(headers: &HeaderMap) -> bool {
    headers.get(LAST_EVENT_ID).is_some_and(|id| id == LAST_ID)
}

pub(super) fn stop_reconnecting() -> Response<Body> {
    let mut response = Framing::Events.response(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// Messages are far below 4 GiB.
fn prefix(flags: u8, length: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [flags, a, b, c, d]
}

/// Returns a different delay each time, so that the clients of a drained extension don't return all at once.
fn retry_ms() -> u32 {
    static STREAMS: AtomicU32 = AtomicU32::new(0);
    RETRY_MS + STREAMS.fetch_add(1, Relaxed) % RETRY_MS
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{GridError, Reason};

    #[test]
    fn a_large_message_is_framed_like_a_small_one_but_not_copied() {
        for length in [2, COPIED_BYTES_MAX + 1] {
            let content = Bytes::from(vec![b'1'; length]);
            let event = Framing::Events.message("7", content.clone());
            assert_eq!(event.concat(), [&b"id: 7\ndata: "[..], &content[..], b"\n\n"].concat());
            assert_eq!(event.iter().any(|chunk| chunk.as_ptr() == content.as_ptr()), length > 2);
            let envelope = Framing::Connect(Format::Proto).message("7", content.clone());
            assert_eq!(envelope.concat(), [&prefix(0, length)[..], &content[..]].concat());
        }
    }

    #[test]
    fn only_a_final_error_is_an_event() {
        let end = |reason, is_event_source| {
            let bytes = Framing::Events
                .end(Some(&GridError::new(reason, "a\nb").retry_after_ms(9_000).into()), is_event_source);
            String::from_utf8(bytes.to_vec()).unwrap()
        };
        let (transient, last) = (end(Reason::Draining, true), end(Reason::AccessDenied, true));
        assert_eq!(end(Reason::AccessDenied, false).lines().count(), 3);
        assert!(transient.starts_with(": {") && transient.ends_with("}\nretry: 9000\n\n"), "{transient}");
        assert!(last.starts_with("event: failure\ndata: {"), "{last}");
        assert!(last.ends_with("}\n\nevent: closed\nid: the end\ndata: {}\n\n"), "{last}");
        assert_eq!((transient.lines().count(), last.lines().count()), (3, 7));
    }
}

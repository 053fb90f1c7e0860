//! Receives the body of a request, within the limits of size, memory and time.

use super::{Exchange, failure::Failure};
use crate::{
    config::RECEIVE_TIME_MAX,
    memory::{Purpose, Reservation},
    request_rest,
};
use afdg_types::{GridError, Reason};
use flate2::read::MultiGzDecoder;
use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body::Body as _;
use http_body_util::BodyExt;
use std::io::Read;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;

const BYTE_ORDER_MARK: char = '\u{feff}';

pub(super) struct RequestBody {
    body: Body,
}

/// A complete body.
pub(super) struct Content {
    pub(super) bytes: Vec<u8>,
    pub(super) reservation: Reservation,
}

impl RequestBody {
    pub(super) fn new(body: Body) -> Self {
        Self { body }
    }

    /// Receives and decompresses the body. `bytes_max` applies before and after the decompression.
    pub(super) async fn receive(
        &mut self,
        exchange: &Exchange<'_>,
        bytes_max: usize,
    ) -> Result<Content, Failure> {
        let is_gzip = is_gzip(exchange.headers, header::CONTENT_ENCODING)?;
        let content = self.receive_unchanged(exchange, bytes_max).await?;
        if is_gzip { content.decompress(exchange, bytes_max).await } else { Ok(content) }
    }

    /// Receives the body without decompressing it.
    pub(super) async fn receive_unchanged(
        &mut self,
        exchange: &Exchange<'_>,
        bytes_max: usize,
    ) -> Result<Content, Failure> {
        let deadline = exchange.deadline.min(Instant::now() + RECEIVE_TIME_MAX);
        let reservation = exchange.account.reservation(Purpose::Receiving);
        timeout_at(deadline, self.collect(bytes_max, reservation)).await.map_err(|_| too_slow())?
    }

    /// Disposes of what has not been received.
    pub(super) fn discard(self) {
        request_rest::discard(self.body);
    }

    async fn collect(&mut self, bytes_max: usize, reservation: Reservation) -> Result<Content, Failure> {
        if self.body.size_hint().lower() > bytes_max as u64 {
            return Err(too_large(bytes_max));
        }
        let mut content = Content { bytes: Vec::new(), reservation };
        while let Some(frame) = self.body.frame().await {
            let broken =
                |_| GridError::malformed("request", "the body is incomplete; the request has had no effect");
            let Ok(chunk) = frame.map_err(broken)?.into_data() else { continue };
            if content.bytes.len() + chunk.len() > bytes_max {
                return Err(too_large(bytes_max));
            }
            content.reserve(chunk.len())?;
            content.bytes.extend_from_slice(&chunk);
        }
        self.body = Body::empty();
        content.reservation.start_running();
        Ok(content)
    }
}

impl Content {
    /// Counts a request that has arrived in a URL.
    pub(super) fn of_query(exchange: &Exchange<'_>, bytes: Vec<u8>) -> Result<Self, GridError> {
        let reservation = exchange.account.reserve(Purpose::Running, bytes.len());
        Ok(Self { bytes, reservation: reservation.ok_or_else(|| exchange.account.full())? })
    }

    /// Returns the text without a byte order mark, and without white space at its ends.
    pub(super) fn text(&self) -> Result<&str, GridError> {
        let text = str::from_utf8(&self.bytes).map_err(|error| {
            GridError::malformed("request", format!("the body must be UTF-8 text: {error}"))
        })?;
        Ok(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text).trim_ascii())
    }

    /// Like [`Content::text`], with `{}` for an empty body.
    pub(super) fn json_object(&self) -> Result<&str, GridError> {
        self.text().map(|text| if text.is_empty() { "{}" } else { text })
    }

    /// Reverses gzip. Always uses a thread, because a small input can have a large output.
    pub(super) async fn decompress(
        mut self,
        exchange: &Exchange<'_>,
        bytes_max: usize,
    ) -> Result<Self, Failure> {
        if self.bytes.is_empty() {
            return Ok(self);
        }
        let work = move || -> Result<Self, Failure> {
            let mut bytes = Vec::new();
            let read =
                MultiGzDecoder::new(self.bytes.as_slice()).take(bytes_max as u64 + 1).read_to_end(&mut bytes);
            read.map_err(|error| GridError::malformed("request", format!("the body is not gzip: {error}")))?;
            if bytes.len() > bytes_max {
                return Err(too_large(bytes_max));
            }
            self.reserve(bytes.len())?;
            self.bytes = bytes;
            Ok(self)
        };
        exchange.web.converter.on_thread(work).await?
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), GridError> {
        self.reservation.grow(bytes).then_some(()).ok_or_else(|| self.reservation.full())
    }
}

/// Returns whether the header `name` announces gzip. Fails for other encodings.
pub(super) fn is_gzip(headers: &HeaderMap, name: HeaderName) -> Result<bool, Failure> {
    names_gzip(headers.get(&name).map(|value| value.as_bytes()), name.as_str())
}

/// Returns whether the value of the header or parameter `field` is gzip. Fails for other encodings.
pub(super) fn names_gzip(encoding: Option<&[u8]>, field: &str) -> Result<bool, Failure> {
    match encoding {
        None | Some(b"" | b"identity") => Ok(false),
        Some(encoding) if encoding.eq_ignore_ascii_case(b"gzip") => Ok(true),
        Some(_) => Err(Failure::of_encoding(field)),
    }
}

/// Connect's status 429 would make senders of webhooks try again.
pub(super) fn too_large(bytes_max: usize) -> Failure {
    let text = format!("the request is too large; at most {bytes_max} bytes are allowed");
    let error = GridError::new(Reason::MessageTooLarge, text).with("bytes_max", bytes_max);
    Failure::with_http(error, StatusCode::PAYLOAD_TOO_LARGE)
}

fn too_slow() -> Failure {
    let text = "the request was not received in time; it has had no effect";
    Failure::with_http(GridError::new(Reason::DeadlineExceeded, text), StatusCode::REQUEST_TIMEOUT)
}

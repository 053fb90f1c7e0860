//! The content types of requests.

use super::{JSON, failure::Failure};
use afdg_plain_json::Dialect;
use afdg_types::GridError;
use http::{HeaderMap, StatusCode, header};

pub(super) const CONNECT_VERSION: &str = "connect-protocol-version";
const PROTO: &str = "application/proto";
const STREAM_JSON: &str = "application/connect+json";
const STREAM_PROTO: &str = "application/connect+proto";
const FORM: &str = "application/x-www-form-urlencoded";
/// What programs send unless they are told otherwise: nothing, `curl -d`, and `fetch` with a string.
const DEFAULTS: [&str; 3] = ["", FORM, "text/plain"];

/// The format of the messages in a request and its response.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Format {
    Json,
    Proto,
}

impl Format {
    /// Returns the format of a call or a send.
    pub(super) fn of_call(headers: &HeaderMap) -> Result<Self, Failure> {
        if is(headers, JSON) {
            return Ok(Self::Json);
        }
        if is(headers, PROTO) {
            return Ok(Self::Proto);
        }
        check_no_form_of_page(headers)?;
        if DEFAULTS.into_iter().any(|default| is(headers, default)) {
            return Ok(Self::Json);
        }
        Err(unsupported(format!(
            "this method has one response, and takes the Content-Type {JSON} or {PROTO}"
        )))
    }

    /// Returns the format of a Connect stream, or `None` if the request is none.
    pub(super) fn of_stream(headers: &HeaderMap) -> Option<Self> {
        [Self::Json, Self::Proto].into_iter().find(|format| is(headers, format.stream_media_type()))
    }

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Json => JSON,
            Self::Proto => PROTO,
        }
    }

    pub(super) fn stream_media_type(self) -> &'static str {
        match self {
            Self::Json => STREAM_JSON,
            Self::Proto => STREAM_PROTO,
        }
    }
}

/// Demands JSON from browsers, which then ask first (preflight). Without that, if all origins are allowed, any site
/// could post a form with the user's certificate.
pub(super) fn check_no_form_of_page(headers: &HeaderMap) -> Result<(), Failure> {
    if headers.contains_key(header::ORIGIN) && !is(headers, JSON) {
        return Err(unsupported(format!("a page must add the header 'Content-Type: {JSON}'")));
    }
    Ok(())
}

pub(super) fn is_form(headers: &HeaderMap) -> bool {
    is(headers, FORM) || is(headers, "multipart/form-data")
}

/// Returns the kind of JSON that a client reads and writes.
pub(super) fn dialect(headers: &HeaderMap) -> Dialect {
    // Connect's clients are generated from the `.proto`.
    if is_connect(headers) {
        Dialect::Generated
    } else if headers.get_all("prefer").iter().any(|value| value == "json=protobuf") {
        Dialect::Protobuf
    } else {
        Dialect::Plain
    }
}

/// Connect's clients send their version, except perhaps in streams.
pub(super) fn is_connect(headers: &HeaderMap) -> bool {
    headers.contains_key(CONNECT_VERSION) || Format::of_stream(headers).is_some()
}

pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    is(headers, "application/grpc") || is(headers, "application/grpc+proto")
}

/// Returns the error for a POST to a streaming method that is no Connect stream.
pub(super) fn not_a_stream() -> Failure {
    unsupported(format!(
        "this method streams: use GET for server-sent events, or the Content-Type {STREAM_JSON} or {STREAM_PROTO}"
    ))
}

pub(super) fn unsupported(text: String) -> Failure {
    Failure::with_http(GridError::malformed("content-type", text), StatusCode::UNSUPPORTED_MEDIA_TYPE)
}

/// Ignores parameters such as the charset: JSON is always UTF-8.
fn is(headers: &HeaderMap, media_type: &str) -> bool {
    let given = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes()).unwrap_or_default();
    let name = given.split(|byte| *byte == b';').next().unwrap_or_default();
    name.trim_ascii().eq_ignore_ascii_case(media_type.as_bytes())
}

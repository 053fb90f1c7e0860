//! Turns a handler's `afdg.HttpResponse` into a response, unless it would interfere with the connection or a proxy.

use crate::{
    caller::failure_of,
    grpc::headers,
    web::{Exchange, failure::Failure},
};
use afdg_declarations::HttpResponse;
use afdg_types::{GridError, MessageId, Reason};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use prost::Message;
use tonic::body::Body;

const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
/// The beginnings of the headers that frame a response, instruct a proxy, or belong to the port.
const RESERVED: [&str; 11] = [
    "access-control-",
    "afdg-",
    "connection",
    "content-length",
    "keep-alive",
    "proxy-",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-accel-",
    "x-sendfile",
];
/// Proxies have small buffers for the headers of a response.
const HEADERS_BYTES_MAX: usize = 16 * 1024;
const HEADERS_MAX: usize = 64;

pub(super) fn of_handler(
    exchange: &Exchange<'_>,
    encoded: Bytes,
    id: MessageId,
) -> Result<Response<Body>, Failure> {
    let (status, headers, body) = check(encoded).map_err(|problem| {
        if exchange.web.invalid_responses.may_log() {
            tracing::warn!(%id, problem, "an HTTP method has returned an invalid response");
        }
        let text = format!("the handler has succeeded, but its response {problem}");
        failure_of(&GridError::new(Reason::Internal, text).into(), "", id)
    })?;
    let mut response = exchange.response(PLAIN_TEXT, body)?;
    *response.status_mut() = status;
    response.headers_mut().extend(headers);
    headers::put_message_id(response.headers_mut(), id);
    Ok(response)
}

/// Returns the response to a request that is stored, and whose handler has not ended yet.
pub(super) fn accepted(id: MessageId) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::ACCEPTED;
    headers::put_message_id(response.headers_mut(), id);
    response
}

/// The error continues a sentence about the response.
fn check(encoded: Bytes) -> Result<(StatusCode, HeaderMap, Bytes), String> {
    let HttpResponse { status, headers: given, mut body } =
        HttpResponse::decode(encoded).map_err(|error| format!("can't be decoded: {error}"))?;
    let code =
        u16::try_from(if status == 0 { 200 } else { status }).ok().filter(|code| (200..600).contains(code));
    let status =
        code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(format!("has the status {status}"))?;
    let bytes: usize = given.iter().map(|(name, value)| name.len() + value.len()).sum();
    if given.len() > HEADERS_MAX || bytes > HEADERS_BYTES_MAX {
        return Err(format!("has more than {HEADERS_MAX} headers or {HEADERS_BYTES_MAX} bytes of them"));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let is_allowed = |name: &HeaderName| {
            name != "te" && !RESERVED.iter().any(|start| name.as_str().starts_with(start))
        };
        let name = HeaderName::try_from(&name)
            .ok()
            .filter(is_allowed)
            .ok_or(format!("may not have the header {name:?}"))?;
        let value = HeaderValue::from_bytes(value.trim_matches([' ', '\t']).as_bytes());
        let value = value
            .map_err(|_| format!("has a line break or another control character in the header '{name}'"))?;
        headers.append(name, value);
    }
    if matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED) {
        body.clear();
    }
    Ok((status, headers, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_cannot_inject_headers_or_instruct_a_proxy() {
        let checked = |status, name: &str, value: &str| {
            let response =
                HttpResponse { status, headers: [(name.into(), value.into())].into(), body: "b".into() };
            check(response.encode_to_vec().into())
        };
        let (status, headers, body) = checked(0, "Location", " /é ").unwrap();
        assert_eq!(
            (status.as_u16(), headers["location"].as_bytes(), &*body),
            (200, "/é".as_bytes(), &b"b"[..])
        );
        assert!(checked(204, "a", "b").unwrap().2.is_empty());
        for (status, name, value) in [
            (302, "location", "/\r\nset-cookie: a=b"),
            (200, "a: b\r\nc", "d"),
            (200, "Content-Length", "0"),
            (200, "X-Accel-Redirect", "/internal"),
            (200, "access-control-allow-origin", "*"),
            (200, "a", &"b".repeat(HEADERS_BYTES_MAX)),
            (101, "a", "b"),
            (65_736, "a", "b"),
        ] {
            assert!(checked(status, name, value).is_err(), "{status} {name}");
        }
    }
}

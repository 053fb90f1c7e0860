//! Translates the query and the headers of an HTTP request to the metadata of the gRPC port.

use super::{
    media::CONNECT_VERSION,
    query::{CONNECT, Query},
    route::Route,
};
use crate::grpc::headers::{IDEMPOTENCY_KEY, stream_cursor};
use afdg_types::GridError;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

/// The query parameter with a token, as in RFC 6750.
pub(super) const ACCESS_TOKEN: &str = "access_token";
pub(super) const DELAY_PARAMETER: &str = "delay";
pub(super) const KEY: &str = "afdg-key";
pub(super) const CURSOR: &str = "afdg-cursor";
pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const CONNECT_TIMEOUT: HeaderName = HeaderName::from_static("connect-timeout-ms");
const USUAL_IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The longest timeout that `grpc-timeout` can express in milliseconds, about 28 hours.
const TIMEOUT_MS_MAX: u64 = 99_999_999;

/// Adds the metadata to `headers`. Returns the rest of the query.
pub(super) fn translate(
    route: Route<'_>,
    verb: &Method,
    query: Option<&str>,
    headers: &mut HeaderMap,
) -> Result<Query, GridError> {
    let mut query = Query::parse(query)?;
    translate_timeout(headers)?;
    translate_idempotency_key(headers)?;
    match route {
        // An `EventSource` can't set headers.
        Route::Method(_) if is_get(verb) => {
            translate_token(&mut query, headers)?;
            if query.has(CONNECT, "v1") {
                headers.insert(CONNECT_VERSION, HeaderValue::from_static("1"));
            }
            if let Some(key) = query.take(KEY)? {
                let encoded: String = key.bytes().flat_map(percent_encoded).collect();
                headers.append(KEY, value_of(KEY, &encoded)?);
            }
            if let Some(cursor) = query.take(CURSOR)?.filter(|cursor| !cursor.is_empty()) {
                headers.insert(CURSOR, value_of(CURSOR, &cursor)?);
            }
        }
        // Nor can most senders of webhooks, and some of them add parameters of their own.
        Route::Promise { .. } => translate_token(&mut query, headers)?,
        Route::Send(_) => {
            headers.insert("afdg-mode", HeaderValue::from_static("send"));
            if let Some(delay) = query.take(DELAY_PARAMETER)? {
                headers.append("afdg-delay", value_of(DELAY_PARAMETER, &delay)?);
            }
            query.check_empty()?;
        }
        Route::Find { .. } => query.check_empty()?,
        Route::Method(_) | Route::Attach(_) if *verb == Method::POST => query.check_empty()?,
        Route::Method(_) | Route::Attach(_) | Route::Raw(_) | Route::OpenApi => {}
    }
    Ok(query)
}

/// Returns `true` for a GET, and for a HEAD, which differs only in the response's body.
pub(super) fn is_get(verb: &Method) -> bool {
    matches!(*verb, Method::GET | Method::HEAD)
}

/// Returns the cursor of a stream. That of a reconnecting `EventSource` is newer than any in its URL.
pub(super) fn cursor(headers: &HeaderMap) -> Result<Option<String>, GridError> {
    let given = stream_cursor(headers)?;
    let last = headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty());
    Ok(last.map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned()).or(given))
}

/// Replaces the token by a copy. A stream keeps its token, and the original would keep a read buffer in memory.
pub(super) fn copy_token(headers: &mut HeaderMap) {
    if let Some(token) = headers.get_mut(header::AUTHORIZATION)
        && let Ok(copy) = HeaderValue::from_bytes(token.as_bytes())
    {
        *token = copy;
    }
}

fn translate_timeout(headers: &mut HeaderMap) -> Result<(), GridError> {
    let Some(value) = headers.get(CONNECT_TIMEOUT) else { return Ok(()) };
    let Some(ms) = value.to_str().ok().and_then(|text| text.parse::<u64>().ok()).filter(|ms| *ms > 0) else {
        let text = "Connect-Timeout-Ms is a positive number of milliseconds, such as 5000";
        return Err(GridError::malformed(CONNECT_TIMEOUT, text));
    };
    headers.insert("grpc-timeout", value_of("timeout", &format!("{}m", ms.min(TIMEOUT_MS_MAX)))?);
    Ok(())
}

fn translate_idempotency_key(headers: &mut HeaderMap) -> Result<(), GridError> {
    let Some(key) = headers.get(USUAL_IDEMPOTENCY_KEY).cloned() else { return Ok(()) };
    if headers
        .get_all(USUAL_IDEMPOTENCY_KEY)
        .iter()
        .chain(headers.get_all(IDEMPOTENCY_KEY))
        .any(|other| *other != key)
    {
        let text = format!(
            "the request has different idempotency keys in Idempotency-Key or {IDEMPOTENCY_KEY}; give one"
        );
        return Err(GridError::malformed("idempotency_key", text));
    }
    headers.insert(IDEMPOTENCY_KEY, key);
    Ok(())
}

fn translate_token(query: &mut Query, headers: &mut HeaderMap) -> Result<(), GridError> {
    put_token(query.take(ACCESS_TOKEN)?, headers)
}

pub(super) fn put_token(token: Option<String>, headers: &mut HeaderMap) -> Result<(), GridError> {
    if let Some(token) = token {
        let mut value = value_of(ACCESS_TOKEN, &format!("Bearer {token}"))?;
        value.set_sensitive(true);
        headers.insert(header::AUTHORIZATION, value);
    }
    Ok(())
}

fn value_of(name: &str, text: &str) -> Result<HeaderValue, GridError> {
    HeaderValue::from_bytes(text.as_bytes())
        .map_err(|_| GridError::malformed(name, format!("{name} has control characters")))
}

fn percent_encoded(byte: u8) -> [char; 3] {
    let digit = |value: u8| char::from_digit(value.into(), 16).unwrap_or('0');
    ['%', digit(byte >> 4), digit(byte & 0xf)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::headers;

    fn translated(verb: Method, path: &str, query: &str) -> Result<HeaderMap, GridError> {
        let mut headers = HeaderMap::new();
        translate(Route::of(&verb, path).unwrap(), &verb, Some(query), &mut headers).map(|_| headers)
    }

    #[test]
    fn only_events_and_webhooks_have_tokens_in_their_urls() {
        for (verb, path) in [(Method::GET, "/a.B/C"), (Method::POST, "/promises/p")] {
            let headers = translated(verb, path, "access_token=s%2Bcret").unwrap();
            assert_eq!(headers[header::AUTHORIZATION], "Bearer s+cret");
        }
        for path in ["/a.B/C", "/send/a.B/C", "/attach/a.B/C"] {
            let error = translated(Method::POST, path, "access_token=secret").unwrap_err();
            assert!(error.message.contains("Authorization") && !error.message.contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_key_in_the_query_keeps_its_text() {
        let translated = translated(Method::GET, "/a.B/C", "afdg-key=100%25+%C3%BC").unwrap();
        assert_eq!(headers::key(&translated).unwrap().as_deref(), Some("100% ü"));
    }

    #[test]
    fn only_control_characters_are_refused_in_a_parameter_that_becomes_a_header() {
        let headers = translated(Method::GET, "/a.B/C", "afdg-cursor=%C3%BC").unwrap();
        assert_eq!(headers[CURSOR].as_bytes(), "ü".as_bytes());
        let error = translated(Method::GET, "/a.B/C", "afdg-cursor=a%0Ab").unwrap_err();
        assert!(error.message.contains("control characters"), "{error}");
    }
}

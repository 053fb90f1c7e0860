//! Calls a read-only method whose request is in the URL: as Connect's GET has it, or with one parameter per field.

use super::{
    Exchange,
    body::{Content, names_gzip},
    calls,
    failure::Failure,
    media::{self, Format},
    methods::AgentMethod,
    query::{MESSAGE, Query},
};
use crate::config::HTTP_JSON_BYTES_MAX;
use afdg_plain_json::Dialect;
use afdg_types::GridError;
use data_encoding::BASE64URL_NOPAD;
use http::{HeaderValue, Response, header};
use tonic::body::Body;

const ENCODING: &str = "encoding";

pub(super) async fn call(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    query: Query,
) -> Result<Response<Body>, Failure> {
    // Connect's version is optional, and the request may have a field with the name `encoding`.
    let is_connect =
        exchange.dialect == Dialect::Generated || query.contains(ENCODING) && query.contains(MESSAGE);
    let (format, content) = match is_connect {
        true => of_connect(exchange, query).await?,
        false => {
            (Format::Json, Content::of_query(exchange, query.into_json(method.request.descriptor())?.into())?)
        }
    };
    let mut response = calls::call_with(exchange, method, format, content).await?;
    // The agent may change at any time, and the response may be for this caller alone.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Ignores unknown parameters, as the protocol demands.
async fn of_connect(exchange: &Exchange<'_>, mut query: Query) -> Result<(Format, Content), Failure> {
    let format = match query.take(ENCODING)?.as_deref() {
        Some("json") => Format::Json,
        Some("proto") => Format::Proto,
        _ => return Err(media::unsupported(format!("the parameter '{ENCODING}' is 'json' or 'proto'"))),
    };
    let is_gzip = names_gzip(query.take("compression")?.as_deref().map(str::as_bytes), "compression")?;
    let message = query.take(MESSAGE)?.unwrap_or_default();
    let bytes = match query.has("base64", "1") {
        true => BASE64URL_NOPAD.decode(message.trim_end_matches('=').as_bytes()).map_err(|error| {
            GridError::malformed(
                MESSAGE,
                format!("the parameter '{MESSAGE}' is not URL-safe base64: {error}"),
            )
        })?,
        false => message.into(),
    };
    let content = Content::of_query(exchange, bytes)?;
    Ok((format, if is_gzip { content.decompress(exchange, HTTP_JSON_BYTES_MAX).await? } else { content }))
}

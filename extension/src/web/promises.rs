//! Completes promises, as the target of a webhook.

use super::{Exchange, JSON, body::RequestBody, failure::Failure, media, response};
use crate::grpc;
use afdg_proto::{
    pb::v1::{CompleteRequest, complete_request},
    status::of_call_error,
};
use afdg_types::{GridError, limits::STEP_RESULT_BYTES_MAX};
use bytes::Bytes;
use http::{HeaderMap, Response};
use serde::de::IgnoredAny;
use tonic::body::Body;

/// The text of a rejection with an empty body.
const NO_REASON: &str = "no reason was given";

/// Gives the promise the body as its value, or as the text of its rejection.
pub(super) async fn complete(
    exchange: &Exchange<'_>,
    id: &str,
    is_rejection: bool,
    body: &mut RequestBody,
) -> Result<Response<Body>, Failure> {
    media::check_no_form_of_page(exchange.headers)?;
    let result = {
        let content = body.receive(exchange, STEP_RESULT_BYTES_MAX).await?;
        let text = content.text()?;
        if is_rejection { rejection(text) } else { value(text, exchange.headers)? }
    };
    let request = CompleteRequest { promise: id.to_owned(), result: Some(result) };
    let completed = grpc::complete::complete(&exchange.caller, request, exchange.deadline).await;
    completed.map_err(|error| of_call_error(&error, ""))?;
    Ok(response(JSON, Bytes::from_static(b"{}")))
}

/// Takes JSON with any content type, because `curl -d` labels everything as a form.
fn value(text: &str, headers: &HeaderMap) -> Result<complete_request::Result, GridError> {
    let problem = if text.is_empty() {
        "the body is empty: send the promise's value as JSON, or null if it has none"
    } else if media::is_form(headers) && serde_json::from_str::<IgnoredAny>(text).is_err() {
        "the body is a form or other text: send the promise's value as JSON, with double quotes around a text"
    } else {
        return Ok(complete_request::Result::ValueJson(text.to_owned()));
    };
    Err(GridError::malformed("value_json", problem))
}

/// Takes a JSON string, or else the text as it is.
fn rejection(text: &str) -> complete_request::Result {
    let text = if text.is_empty() { NO_REASON } else { text };
    complete_request::Result::Rejection(serde_json::from_str(text).unwrap_or_else(|_| text.to_owned()))
}

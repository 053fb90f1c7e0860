//! Calls, sends, and waits for the response to an earlier message.

use super::{
    Exchange, JSON,
    body::{Content, RequestBody},
    failure::Failure,
    media::{self, Format},
    methods::AgentMethod,
    response,
};
use crate::{
    caller::{Call, failure_of},
    config::{ENVELOPE_BYTES_MAX, HTTP_INLINE_BYTES_MAX, HTTP_JSON_BYTES_MAX},
    grpc::{headers, key_field},
    memory::{self, response_dropped},
};
use afdg_proto::{
    pb::v1::{AttachRequest, attach_request},
    status::to_call_error,
};
use afdg_types::{CallError, GridError, MessageId, Purpose, Reason};
use bytes::Bytes;
use http::{Response, StatusCode};
use serde::Deserialize;
use tonic::{Status, body::Body};

/// The body of an attach. Headers can replace its key and its idempotency key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
struct Attach {
    key: Option<String>,
    #[serde(alias = "idempotency_key")]
    idempotency_key: Option<String>,
    #[serde(alias = "message_id")]
    message_id: Option<String>,
    #[serde(default)]
    caller: String,
}

/// Passes a message to its agent. The response to a send is the message's id.
pub(super) async fn call(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    body: &mut RequestBody,
) -> Result<Response<Body>, Failure> {
    let format = Format::of_call(exchange.headers)?;
    let content = body.receive(exchange, HTTP_JSON_BYTES_MAX).await?;
    call_with(exchange, method, format, content).await
}

/// Like [`call`], for a request that has been received.
pub(super) async fn call_with(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    format: Format,
    content: Content,
) -> Result<Response<Body>, Failure> {
    let Exchange { web, caller, headers, deadline, .. } = exchange;
    let idempotency_key = headers::idempotency_key(headers)?;
    let purpose = headers::purpose(headers, || caller.router.now_ms())?;
    let is_send = matches!(purpose, Purpose::Send(_));
    let request = web.converter.request(&method.request, (format, exchange.dialect), content).await?;
    let agent = method.agent(&request, headers)?;
    let call = Call { agent, method: &method.name, request, idempotency_key, deadline: *deadline, purpose };
    let (encoded, id) = caller.call(call).await?;
    if !is_send {
        return respond(exchange, method, format, encoded, id).await;
    }
    let mut response = response(JSON, format!(r#"{{"messageId":"{id}"}}"#).into());
    *response.status_mut() = StatusCode::ACCEPTED;
    headers::put_message_id(response.headers_mut(), id);
    Ok(response)
}

pub(super) async fn attach(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    body: &mut RequestBody,
) -> Result<Response<Body>, Failure> {
    media::check_no_form_of_page(exchange.headers)?;
    let content = body.receive(exchange, ENVELOPE_BYTES_MAX).await?;
    let request = attach_request(exchange, method, content.json_object()?)?;
    drop(content);
    let attached =
        exchange.caller.grid_attach(request, Some(exchange.deadline)).await.map_err(not_attached)?;
    respond(exchange, method, Format::Json, attached.response, parse_id(&attached.message_id)?).await
}

async fn respond(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    format: Format,
    encoded: Bytes,
    id: MessageId,
) -> Result<Response<Body>, Failure> {
    let converted = async {
        // Large responses queue for their conversion. They count as requests, which leaves room for the JSON.
        let queued_bytes =
            if format == Format::Json && encoded.len() > HTTP_INLINE_BYTES_MAX { encoded.len() } else { 0 };
        let queued =
            exchange.account.reserve(memory::Purpose::Running, queued_bytes).ok_or_else(response_dropped)?;
        let content =
            exchange.web.converter.response(&method.response, (format, exchange.dialect), encoded).await?;
        drop(queued);
        exchange.response(format.media_type(), content)
    };
    let mut response = converted.await.map_err(|error| failure_of(&error.into(), "", id))?;
    headers::put_message_id(response.headers_mut(), id);
    Ok(response)
}

fn attach_request(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    json: &str,
) -> Result<AttachRequest, GridError> {
    const ADVICE: &str = "name the message by 'key' and 'idempotencyKey', or by 'key' and 'messageId'";
    let Attach { key, idempotency_key, message_id, caller } = serde_json::from_str(json)
        .map_err(|error| GridError::malformed("request", format!("{error}; {ADVICE}")))?;
    let (key_in_header, in_header) =
        (headers::key(exchange.headers)?, headers::idempotency_key(exchange.headers)?);
    let message = match (message_id, idempotency_key.or_else(|| in_header.map(str::to_owned))) {
        (Some(id), None) => attach_request::Message::MessageId(id),
        (None, Some(key)) => attach_request::Message::IdempotencyKey(key),
        _ => return Err(GridError::malformed("request", ADVICE)),
    };
    let agent = match (key.as_deref(), key_in_header.as_deref(), &message) {
        // All regions are searched, which only observers may ask for.
        (None, None, attach_request::Message::MessageId(_)) => String::new(),
        (None, None, _) => return Err(GridError::new(Reason::KeyMissing, ADVICE).with("field", "key")),
        (key, other, _) => {
            key_field::agent(&method.agent_type, key_field::agree(key, other)?)?.as_str().to_owned()
        }
    };
    Ok(AttachRequest { agent, message: Some(message), timeout_ms: 0, method: method.name.clone(), caller })
}

/// A message that has not ended is no failure of a server, so it gets the status 409 instead of 504.
fn not_attached(status: Status) -> Failure {
    match to_call_error(&status) {
        CallError::Grid(error) if error.reason == Reason::DeadlineExceeded => {
            Failure::with_http(status, StatusCode::CONFLICT)
        }
        _ => status.into(),
    }
}

fn parse_id(id: &str) -> Result<MessageId, GridError> {
    id.parse().map_err(|error: afdg_types::MessageIdError| GridError::malformed("message_id", error))
}

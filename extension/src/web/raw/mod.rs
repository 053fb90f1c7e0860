//! The routes of HTTP methods, whose handlers get a request as it is. See docs/internals/adr/0067-http-methods.md.
//!
//! | file | contents |
//! | --- | --- |
//! | `request` | what the handler gets, and the id that repeats of a request share |
//! | `response` | what the handler may answer |

mod request;
mod response;

pub(super) use request::{Received, take_headers};

use super::{Exchange, body::RequestBody, failure::Failure, methods::AgentMethod, route::RawName};
use crate::grpc::{headers, key_field};
use afdg_proto::status::to_call_error;
use afdg_router::OutgoingMessage;
use afdg_types::{
    AgentRef, CallError, Control, GridError, MessageId, Origin, Purpose, Reason, Retry, Sending,
    access::ANONYMOUS,
    http::{HAS_OVERTAKEN, WOULD_CHANGE, route_of},
};
use bytes::{Buf, Bytes};
use http::{Response, StatusCode};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Status, body::Body};

/// Runs the handler without storing anything. If it tries to change something, sends the request, and waits for its result.
///
/// `method` was looked up before the headers of `received` were selected. It is `None` if the method was unknown then.
pub(super) async fn respond(
    exchange: &Exchange<'_>,
    name: RawName<'_>,
    method: Option<Arc<AgentMethod>>,
    received: Received,
    body: &mut RequestBody,
) -> Result<Response<Body>, Failure> {
    let Exchange { web, caller, deadline, .. } = exchange;
    let (arrived, agent) = (Instant::now(), agent_of(name)?);
    let is_open = web.is_development && caller.access.rules().may_administer(ANONYMOUS);
    caller.access.check_route(&caller.who, agent.as_str(), name.of.method, is_open)?;
    let Some(method) = method else {
        // The headers were chosen without the method, so it must not run even if it is known by now.
        web.methods.find(caller, name.of, *deadline).await?;
        return Err(GridError::new(Reason::NotReady, "the method is new to this extension; try again").into());
    };
    let route = method.route.as_ref().ok_or_else(|| no_route(name))?;
    let may_change = !method.is_read_only && !received.is_get();
    let content = body.receive_unchanged(exchange, route.body_bytes_max).await?;
    let (request, delivery) = received.with_body(exchange, route, content).await?;

    let (trial, trial_id) = (route_of(&method.name), caller.router.new_message_id());
    let trial = OutgoingMessage::call(agent.clone(), trial, request.clone(), trial_id, *deadline);
    let (mut tried, _) = caller.deliver(trial).await?;
    let has_overtaken = tried.starts_with(HAS_OVERTAKEN);
    tried.advance(if has_overtaken { HAS_OVERTAKEN.len() } else { 0 });
    if tried != WOULD_CHANGE {
        let response = response::of_handler(exchange, tried, trial_id)?;
        // The trial has not seen the changes of earlier messages. The sender would not repeat a request that got a
        // 2xx, so store the request and run it after them.
        if !(has_overtaken && may_change && response.status().is_success()) {
            return Ok(response);
        }
    }

    let id = match delivery {
        Some(delivery) => MessageId::from_http_delivery(&agent, &method.name, &delivery),
        None => caller.router.new_message_id(),
    };
    let send = OutgoingMessage::call(agent.clone(), method.name.clone(), request, id, *deadline);
    // A repeat differs from the first request in its time of arrival, so the leader refuses it with `ID_REUSED`.
    let is_repeat =
        match caller.deliver(OutgoingMessage { purpose: Purpose::Send(Sending::default()), ..send }).await {
            Err(status) if reason_of(&status) == Some(Reason::IdReused) => true,
            sent => sent.map(|_| false)?,
        };
    let until = (arrived + route.wait).max(Instant::now() + route.wait / 10);
    let origin = Origin::new(caller.who.identity(), [].into())?;
    let attach = OutgoingMessage { origin, ..OutgoingMessage::control(agent, id, until, Control::Attach) };
    let mut id = caller.router.expected_id(&attach);
    match result_of(exchange, attach, &mut id).await {
        // After an error, the sender would repeat the request until its id has expired.
        Some(Err(status)) if reason_of(&status) == Some(Reason::ReplyErased) => Ok(response::accepted(id)),
        Some(result) => response::of_handler(exchange, result?, id),
        None if is_repeat => Err(still_running(id)),
        None => Ok(response::accepted(id)),
    }
}

fn agent_of(name: RawName<'_>) -> Result<AgentRef, GridError> {
    let key = headers::percent_decoded(name.key.as_bytes()).and_then(|bytes| String::from_utf8(bytes).ok());
    let malformed =
        || GridError::new(Reason::KeyMalformed, "the key in the path is not percent-encoded UTF-8");
    key_field::agent(name.of.agent_type, &key.ok_or_else(|| malformed().with("field", "key"))?)
}

/// Waits for the result of a message, and updates its `id`. Returns `None` if it has no result by the deadline.
async fn result_of(
    exchange: &Exchange<'_>,
    attach: OutgoingMessage,
    id: &mut MessageId,
) -> Option<Result<Bytes, Status>> {
    let agent_type = attach.agent.agent_type().to_owned();
    match exchange.caller.router.call_and_identify(attach, Some(id)).await {
        Err(CallError::Grid(error)) if error.retry() != Retry::Never => None,
        result => Some(result.map_err(|error| crate::caller::failure_of(&error, &agent_type, *id))),
    }
}

fn reason_of(status: &Status) -> Option<Reason> {
    match to_call_error(status) {
        CallError::Grid(error) => Some(error.reason),
        CallError::Agent(_) => None,
    }
}

/// A repeat is not told that its request is accepted, because the first one may not be stored yet.
fn still_running(id: MessageId) -> Failure {
    let text = format!("a request with the same id has not ended, as the message {id}; repeat it later");
    Failure::with_http(
        GridError::new(Reason::DeadlineExceeded, text).with("message_id", id),
        StatusCode::CONFLICT,
    )
}

fn no_route(name: RawName<'_>) -> GridError {
    let text = format!("{} is no HTTP method; give it the option (afdg.http)", name.of.method);
    GridError::new(Reason::NotFound, text).with("resource_type", "path")
}

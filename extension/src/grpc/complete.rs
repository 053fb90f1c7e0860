//! `afdg.v1.Grid/Complete`: passes the result of a promise to its agent's region.

use crate::{caller::Caller, grpc::key_field::check_public};
use afdg_proto::pb::v1::{CompleteRequest, complete_request};
use afdg_router::OutgoingMessage;
use afdg_types::{
    CallError, GridError, Origin, Reason,
    access::Target,
    limits::{REJECTION_BYTES_MAX, STEP_RESULT_BYTES_MAX},
    steps::{COMPLETE_METHOD, Completion, PromiseId, StepResult, rejected},
};
use serde::de::IgnoredAny;
use std::sync::Arc;
use tokio::time::Instant;

pub(crate) async fn complete(
    caller: &Caller,
    request: CompleteRequest,
    deadline: Instant,
) -> Result<(), CallError> {
    send(caller, message_of(caller, request, caller.who.identity(), deadline)?).await
}

/// Checks a request and the caller's rights. `identity` is the name under which the timeline shows the completion.
pub(crate) fn message_of(
    caller: &Caller,
    request: CompleteRequest,
    identity: Option<Arc<str>>,
    deadline: Instant,
) -> Result<OutgoingMessage, CallError> {
    let promise: PromiseId = request.promise.parse()?;
    check_public(&promise.agent)?;
    caller.access.check_call(&caller.who, Target::Agent(promise.agent.as_str()), COMPLETE_METHOD)?;
    let completion = Completion {
        message_id: promise.message_id,
        number: promise.number,
        result: result_of(request.result)?,
    };
    let id = promise.completion_id();
    let request = completion.encode().map_err(|error| GridError::malformed("result", error))?;
    let origin = Origin::new(identity, Default::default())?;
    Ok(OutgoingMessage {
        origin,
        ..OutgoingMessage::call(promise.agent, COMPLETE_METHOD, request, id, deadline)
    })
}

pub(crate) async fn send(caller: &Caller, message: OutgoingMessage) -> Result<(), CallError> {
    match caller.router.call(message).await {
        Err(CallError::Grid(error)) if error.reason == Reason::IdReused => {
            Err(GridError::new(Reason::IdReused, "the promise already has another result, which remains")
                .into())
        }
        result => result.map(drop),
    }
}

fn result_of(result: Option<complete_request::Result>) -> Result<StepResult, GridError> {
    match result {
        Some(complete_request::Result::ValueJson(json)) => {
            check_size("value_json", &json, STEP_RESULT_BYTES_MAX)?;
            serde_json::from_str::<IgnoredAny>(&json).map_err(|error| {
                GridError::malformed(
                    "value_json",
                    format!("the value is not JSON: {error}; a text needs double quotes"),
                )
            })?;
            Ok(Ok(json.into()))
        }
        Some(complete_request::Result::Rejection(text)) => {
            check_size("rejection", &text, REJECTION_BYTES_MAX)?;
            Ok(Err(rejected(&text)))
        }
        None => Err(GridError::malformed("value_json", "the result is missing; set value_json or rejection")),
    }
}

fn check_size(field: &str, text: &str, max: usize) -> Result<(), GridError> {
    if text.len() > max {
        return Err(GridError::malformed(field, format!("{field} has {} bytes; at most {max}", text.len())));
    }
    Ok(())
}

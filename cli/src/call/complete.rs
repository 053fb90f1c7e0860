//! `afdg complete`: gives a promise its result.

use super::input;
use crate::{
    arguments::{EndpointArgs, OutputArgs, actor, duration},
    client::{CallFailure, Client},
    environment,
    failure::Usage,
    output::Output,
};
use afdg_extension::request_json;
use afdg_proto::pb::{
    admin::{CompletePromiseRequest, complete_promise_request},
    v1::{CompleteRequest, complete_request},
};
use afdg_runtime::process;
use afdg_types::steps::PromiseId;
use clap::{ArgGroup, Args};
use std::time::Duration;
use tonic::{Code, Request, Status};

#[derive(Args, Debug)]
#[command(after_help = "A handler creates a promise, passes on its id, and waits for its result.
'afdg agent describe' shows an agent's open promises. The first result counts.
Repeating it is safe. The timeline shows who has sent it, and so does the audit
log if that is an administrator.

Examples:
  afdg complete \"$PROMISE\" '{\"approved\":true}'
  afdg complete \"$PROMISE\" --reject 'over budget'")]
#[command(group(ArgGroup::new("result").required(true).args(["value", "reject"])))]
pub struct CompleteArgs {
    /// Id of the promise
    promise: String,
    /// Value for the handler, as JSON; '-' reads standard input, '@FILE' reads a file
    #[arg(value_name = "JSON", allow_negative_numbers = true)]
    value: Option<String>,
    /// Give the handler the error PROMISE_REJECTED with this text, instead of a value
    #[arg(long, value_name = "TEXT")]
    reject: Option<String>,
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Your name for the audit log [default: user name, or uid-N]
    #[arg(long, env = environment::ACTOR)]
    actor: Option<String>,
    /// Maximum time to wait, up to 10m
    #[arg(long, default_value = "30s", value_parser = duration, allow_hyphen_values = true)]
    timeout: Duration,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: CompleteArgs, output: &mut Output) -> anyhow::Result<u8> {
    let id = args.promise.parse::<PromiseId>().map_err(|error| Usage(error.message))?;
    let value = args.value.as_deref().map(read_value).transpose()?.map(complete_request::Result::ValueJson);
    let result = value.or(args.reject.map(complete_request::Result::Rejection));
    let client = Client::connect(&args.endpoint).await?;
    let request = CompleteRequest { promise: args.promise, result };
    send(&client, request, actor(args.actor), args.reason, args.timeout)
        .await
        .map_err(|status| CallFailure::of_read(&status))?;
    // 'afdg attach' needs these to wait for the handler.
    output.line(serde_json::json!({"agent": id.agent.as_str(), "message_id": id.message_id.to_string()}))?;
    Ok(process::EXIT_OK)
}

/// Completes the promise as an administrator, or else as an ordinary caller.
async fn send(
    client: &Client,
    request: CompleteRequest,
    actor: String,
    reason: String,
    timeout: Duration,
) -> Result<(), Status> {
    let result = request.result.clone().map(|result| match result {
        complete_request::Result::ValueJson(json) => complete_promise_request::Result::ValueJson(json),
        complete_request::Result::Rejection(text) => complete_promise_request::Result::Rejection(text),
    });
    let promise = request.promise.clone();
    let mut audited = Request::new(CompletePromiseRequest { promise, result, actor, reason });
    audited.set_timeout(timeout);
    let Err(status) = client.messages().complete_promise(audited).await else { return Ok(()) };
    if ![Code::PermissionDenied, Code::Unauthenticated].contains(&status.code()) {
        return Err(status);
    }
    let mut request = Request::new(request);
    request.set_timeout(timeout);
    client.grid().complete(request).await.map(drop)
}

fn read_value(argument: &str) -> anyhow::Result<String> {
    let json = input::read(argument)?;
    // The grid compares a repeated result byte by byte, so a file's final line end must not count.
    let json = if json == argument { json } else { json.trim().to_owned() };
    request_json::check_untyped(&json).map_err(|error| {
        let advice = if json.starts_with(['{', '[']) { "" } else { "; a text needs double quotes" };
        Usage(format!("the value is not valid JSON: {error}{advice}"))
    })?;
    Ok(json)
}

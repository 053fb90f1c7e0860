//! `afdg send`: a message without waiting for its result.

use super::{
    ANSWER_GRACE_MS, ManyArgs, check_idempotency_key, input, letter, look_up,
    many::{self, Message, Recipient},
};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs, delay, duration},
    client::{CallFailure, Client},
    failure::usage,
    output::Output,
};
use afdg_proto::pb::v1::SendRequest;
use afdg_runtime::{Entropy, SystemEntropy, process};
use clap::Args;
use serde_json::json;
use std::time::Duration;
use tonic::Request;

#[derive(Args, Debug)]
#[command(after_help = "Prints the message id once the grid has accepted the message. The message then
takes effect exactly once, and is retried if its handler fails. 'afdg attach'
waits for its result and shows if it has become a dead letter.

Examples:
  afdg send bank.v1.Account/alice Deposit '{\"cents\":500}'
  afdg send bank.v1.Account/alice Deposit '{\"cents\":500}' --delay 10m
  afdg send 'bank.v1.Account/*' Deposit '{\"cents\":5}'
  afdg send 'bank.v1.Account/*' Deposit '{\"cents\":5}' --where 'balance < 100'

A '*' at the end of the key sends to all agents of the type that have data and
whose keys start with the text before it. Each message id is printed on one
line. The exit code is 1 if any message was not accepted.")]
pub struct SendArgs {
    /// Agent type and key, such as bank.v1.Account/alice; 'TYPE/*' or 'TYPE/PREFIX*' for many agents
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
    /// Method of the agent type, such as Deposit
    method: String,
    /// Request as JSON; '-' reads standard input, '@FILE' reads a file
    #[arg(default_value = "{}")]
    json: String,
    /// Delay before the message is handled, up to 366d
    #[arg(long, value_parser = delay, allow_hyphen_values = true)]
    delay: Option<Duration>,
    /// Idempotency key, up to 256 bytes: repeating the send has no second effect [default: random]
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Time limit for accepting the message, up to 10m
    #[arg(long, default_value = "30s", value_parser = duration, allow_hyphen_values = true)]
    timeout: Duration,
    #[command(flatten)]
    many: ManyArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: SendArgs, output: &mut Output) -> anyhow::Result<u8> {
    let recipient = args.many.recipient(&args.agent)?;
    check_idempotency_key(args.idempotency_key.as_deref())?;
    let json = input::read(&args.json)?;
    let agent = match recipient {
        Recipient::One(agent) => agent,
        Recipient::Many(_) if args.delay.is_some() => {
            return usage("--delay requires a single agent, not a pattern");
        }
        Recipient::Many(pattern) => {
            let message = Message {
                pattern: &pattern,
                conditions: args.many.conditions,
                method: &args.method,
                json: &json,
                idempotency_key: args.idempotency_key,
                timeout: args.timeout,
                parallel_max: args.many.parallel.unwrap_or(0),
                send: true,
            };
            return many::run(message, &args.endpoint, args.output.output, output).await;
        }
    };
    let client = Client::connect(&args.endpoint).await?;
    let method = look_up(&client, agent.agent_type(), &args.method, args.timeout).await?;
    // A generated key lets the user repeat the send safely if its outcome is unknown.
    let key = args.idempotency_key.unwrap_or_else(|| format!("cli-{}", SystemEntropy.random_name()));
    let mut send = Request::new(SendRequest {
        agent: agent.to_string(),
        method: method.name().to_owned(),
        request: method.encode(agent.key(), &json)?.into(),
        idempotency_key: key.clone(),
        timeout_ms: args.timeout.as_millis() as u64,
        delay_ms: args.delay.map_or(0, |delay| delay.as_millis() as u64),
    });
    send.set_timeout(args.timeout + Duration::from_millis(ANSWER_GRACE_MS));
    match client.grid().send(send).await {
        Ok(response) => {
            let id = response.into_inner().message_id;
            match args.output.output {
                Format::Json => output.json(&json!({"message_id": id}))?,
                Format::Table => output.line(id)?,
            }
            Ok(process::EXIT_OK)
        }
        Err(status) => {
            let mut failure = CallFailure::of_status(&status);
            failure.repeat_with = Some(format!("--idempotency-key {key}"));
            // An earlier send with the same key may have become a dead letter.
            letter::look_for(&client, agent.as_str(), &status, &mut failure).await;
            Err(failure.into())
        }
    }
}

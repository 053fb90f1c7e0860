//! `afdg call`, `afdg send` and `afdg attach`: messages to agents, with requests and responses as JSON.

pub mod attach;
pub mod complete;
mod input;
mod letter;
mod many;
pub mod send;
mod sorted_json;
mod stream;
mod transcode;

pub use transcode::{Types, message_to_json, method_summaries, reentrancy};

use crate::{
    arguments::{EndpointArgs, OutputArgs, duration},
    client::{CallFailure, Client, LetterKnown},
    failure::usage,
    output::Output,
};
use afdg_client::internal::Pages;
use afdg_extension::SCATTER_PARALLEL_MAX;
use afdg_proto::pb::{
    admin::{ListRulesRequest, ListTypesRequest},
    v1::CallRequest,
};
use afdg_runtime::{Entropy, SystemEntropy, process};
use afdg_types::{AgentRef, Reason, limits::IDEMPOTENCY_KEY_BYTES_MAX, streams::check_cursor};
use anyhow::Context;
use clap::Args;
use many::{Message, Recipient};
use std::time::Duration;
use tonic::Request;
use transcode::Method;

/// Time to wait for a response after the call's own timeout.
const ANSWER_GRACE_MS: u64 = 2_000;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg call bank.v1.Account/alice Deposit '{\"cents\":500}'
  afdg call bank.v1.Account/alice GetBalance
  afdg call bank.v1.Account/alice Deposit @file.json --idempotency-key order-17
  echo '{\"cents\":500}' | afdg call bank.v1.Account/alice Deposit -
  afdg call 'bank.v1.Account/*' GetBalance
  afdg call 'bank.v1.Account/de-*' Deposit '{\"cents\":5}' --timeout 5m
  afdg call 'bank.v1.Account/*' GetBalance --where 'balance >= 10000'
  afdg call tickets.v1.Show/premiere Watch --cursor 17

A '*' at the end of the key calls all agents of the type that have data and
whose keys start with the text before it. Each result is printed on one line.
The exit code is 1 if any call failed. To finish an interrupted command, repeat
it with the same --idempotency-key: no call takes effect twice.

A streaming method prints each message on one line, until the stream ends or you
press Ctrl-C. After an interruption, it continues at the last message's field
with (afdg.cursor), or else starts again. --timeout limits each reconnection.

64-bit numbers are printed as JSON strings, as in protobuf's JSON mapping.
'afdg type describe TYPE' shows the methods of an agent type and their fields.")]
pub struct CallArgs {
    /// Agent type and key, such as bank.v1.Account/alice; 'TYPE/*' or 'TYPE/PREFIX*' for many agents
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
    /// Method of the agent type, such as Deposit
    method: String,
    /// Request as JSON; '-' reads standard input, '@FILE' reads a file
    #[arg(default_value = "{}")]
    json: String,
    /// Idempotency key, up to 256 bytes: repeating the call has no second effect [default: random]
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Time limit of the call, or of all calls together, up to 10m
    #[arg(long, default_value = "30s", value_parser = duration, allow_hyphen_values = true)]
    timeout: Duration,
    /// Let any replica respond whose data is at most this old, such as 5s, for read-only methods [default: current data]
    #[arg(long, value_name = "AGE", value_parser = duration, allow_hyphen_values = true)]
    max_staleness: Option<Duration>,
    /// Continue a streaming method after the message with this cursor [default: its beginning]
    #[arg(long, value_parser = cursor, allow_hyphen_values = true)]
    cursor: Option<String>,
    #[command(flatten)]
    many: ManyArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of commands that accept a pattern of agents.
#[derive(Args, Debug)]
struct ManyArgs {
    #[arg(
        long,
        value_name = "N",
        help = format!("Maximum number of agents called at the same time, up to {SCATTER_PARALLEL_MAX} [default: 256]"),
        value_parser = parallel,
        allow_hyphen_values = true,
    )]
    parallel: Option<u32>,
    /// With a pattern, only agents whose data meets the condition 'ENTITY[.field] OP VALUE'; can be repeated
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Treat '*' as an ordinary character of the key
    #[arg(long)]
    exact: bool,
}

fn parallel(text: &str) -> Result<u32, String> {
    let within = text.parse().ok().filter(|number| (1..=SCATTER_PARALLEL_MAX).contains(number));
    within.ok_or_else(|| format!("expected a whole number from 1 to {SCATTER_PARALLEL_MAX}"))
}

fn cursor(text: &str) -> Result<String, String> {
    check_cursor(text).map(|()| text.to_owned()).map_err(|error| error.message)
}

impl ManyArgs {
    fn recipient(&self, agent: &str) -> anyhow::Result<Recipient> {
        let recipient = Recipient::parse(agent, self.exact)?;
        match (&recipient, self.parallel) {
            (Recipient::One(_), Some(_)) => {
                usage("--parallel requires a pattern of agents, such as 'TYPE/*'")
            }
            (Recipient::One(_), None) if !self.conditions.is_empty() => {
                usage("--where requires a pattern of agents, such as 'TYPE/*'")
            }
            _ => Ok(recipient),
        }
    }
}

pub async fn run(args: CallArgs, output: &mut Output) -> anyhow::Result<u8> {
    let recipient = args.many.recipient(&args.agent)?;
    check_idempotency_key(args.idempotency_key.as_deref())?;
    let json = input::read(&args.json)?;
    let agent = match recipient {
        Recipient::One(agent) => agent,
        Recipient::Many(_) if args.max_staleness.is_some() => {
            return usage("--max-staleness is for calls of one agent");
        }
        Recipient::Many(_) if args.cursor.is_some() => {
            return usage("--cursor is for the stream of one agent");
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
                send: false,
            };
            return many::run(message, &args.endpoint, args.output.output, output).await;
        }
    };
    let client = Client::connect(&args.endpoint).await?;
    let method = look_up_any(&client, agent.agent_type(), &args.method, args.timeout).await?;
    let request = method.encode(agent.key(), &json)?;
    if method.is_streaming() {
        return stream::run(args, agent, &method, request, output).await;
    }
    if args.cursor.is_some() {
        return usage(format!(
            "--cursor is for streaming methods, and {} returns one response",
            method.name()
        ));
    }
    call_one(args, &client, agent, &method, request, output).await
}

async fn call_one(
    args: CallArgs,
    client: &Client,
    agent: AgentRef,
    method: &Method,
    request: Vec<u8>,
    output: &mut Output,
) -> anyhow::Result<u8> {
    // A generated key lets the user repeat the call safely if its outcome is unknown. Reads don't need one.
    let is_repeatable = args.idempotency_key.is_some();
    let key = match args.idempotency_key {
        Some(key) => key,
        None if method.read_only() => String::new(),
        None => format!("cli-{}", SystemEntropy.random_name()),
    };
    let mut call = Request::new(CallRequest {
        agent: agent.to_string(),
        method: method.name().to_owned(),
        request: request.into(),
        idempotency_key: key.clone(),
        timeout_ms: args.timeout.as_millis() as u64,
        max_staleness_ms: args.max_staleness.map(|age| age.as_millis() as u64),
    });
    call.set_timeout(args.timeout + Duration::from_millis(ANSWER_GRACE_MS));
    match client.grid().call(call).await {
        Ok(response) => {
            output.line(method.decode(&response.into_inner().response)?)?;
            Ok(process::EXIT_OK)
        }
        Err(status) => {
            let mut failure = CallFailure::of_status(&status);
            failure.repeat_with = (!key.is_empty()).then(|| format!("--idempotency-key {key}"));
            let is_other = failure.reason == Reason::IdReused.as_str();
            if is_repeatable && !is_other {
                // An earlier send with the same key may have become a dead letter.
                letter::look_for(client, agent.as_str(), &status, &mut failure).await;
                failure.letter = failure.letter.filter(|letter| matches!(letter, LetterKnown::Is(_)));
            }
            Err(failure.into())
        }
    }
}

fn check_idempotency_key(key: Option<&str>) -> anyhow::Result<()> {
    match key {
        Some(key) if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX => {
            usage(format!("--idempotency-key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"))
        }
        _ => Ok(()),
    }
}

/// Like [`look_up_any`], but refuses a streaming method.
async fn look_up(
    client: &Client,
    agent_type: &str,
    method: &str,
    timeout: Duration,
) -> anyhow::Result<Method> {
    let found = look_up_any(client, agent_type, method, timeout).await?;
    if found.is_streaming() {
        return usage(format!(
            "{method} streams its responses, so it can only be called on one agent: 'afdg call {agent_type}/KEY {method}'"
        ));
    }
    Ok(found)
}

/// Looks up a method in the grid's agent types.
async fn look_up_any(
    client: &Client,
    agent_type: &str,
    method: &str,
    timeout: Duration,
) -> anyhow::Result<Method> {
    let types = tokio::time::timeout(timeout, fetch_types(client)).await.map_err(|_| {
        let (endpoint, ms) = (client.endpoint(), timeout.as_millis());
        anyhow::anyhow!("{endpoint} did not return its agent types within {ms} ms; nothing was sent")
    })?;
    let types = types.context("nothing was sent")?;
    types.method(agent_type, method)
}

/// Returns the grid's agent types.
pub async fn fetch_types(client: &Client) -> anyhow::Result<Types> {
    let fetch = async |request| client.cluster().list_types(request).await.map(tonic::Response::into_inner);
    let types = Pages::new(ListTypesRequest::default()).all(fetch).await;
    let types = types.map_err(|status| CallFailure::of_read(&status));
    let types = types.with_context(|| format!("can't read the agent types of {}", client.endpoint()))?;
    if types.is_empty()
        && let Ok(rules) = client.cluster().list_rules(ListRulesRequest {}).await
        && rules.get_ref().partial
    {
        return Ok(Types::hidden_from(rules.into_inner().identity));
    }
    Types::new(types)
}

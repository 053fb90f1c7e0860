//! `afdg message describe`.

use super::{
    agent_field, commands, fetch, id_field,
    summary::{self, known, known_ms},
    timeline,
};
use crate::{
    admin::activity::span,
    arguments::{EndpointArgs, Format, OutputArgs},
    call::{Types, fetch_types},
    client::Client,
    output::{Output, Table, grouped, utc},
};
use afdg_proto::pb::admin::{
    DescribeMessageRequest, DescribeMessageResponse, MessageSummary, describe_message_request::Message,
};
use afdg_runtime::{Clock, SystemClock, process};
use clap::{ArgGroup, Args};
use serde_json::{Value, json};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg message describe 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33
  afdg message describe --agent bank.v1.Account/alice --idempotency-key order-17

Workflows keep their timelines: see 'afdg message history'. Other messages that have ended only have one while it is in \
the memory of their region's leader.")]
#[command(group(ArgGroup::new("which").args(["id", "idempotency_key"]).required(true)))]
pub struct DescribeArgs {
    /// Message id, as printed by 'afdg message list'
    id: Option<String>,
    /// Receiver of the message (TYPE/KEY); without it, all regions are searched
    #[arg(long)]
    agent: Option<String>,
    /// Idempotency key of the message, instead of its id
    #[arg(long, value_name = "KEY", requires = "agent")]
    idempotency_key: Option<String>,
    /// Identity that has used the key, such as jwt:ann [default: your own]
    #[arg(long, value_name = "IDENTITY", requires = "idempotency_key")]
    caller: Option<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: DescribeArgs, output: &mut Output) -> anyhow::Result<u8> {
    let agent = agent_field(args.agent.as_deref())?;
    let message = match args.idempotency_key {
        Some(key) => Message::IdempotencyKey(key),
        None => Message::MessageId(id_field(&args.id.unwrap_or_default())?),
    };
    let client = Client::connect(&args.endpoint).await?;
    let caller = args.caller.unwrap_or_default();
    let found =
        fetch(&client, DescribeMessageRequest { agent, message: Some(message), ended_ms: 0, caller }).await?;
    let types = fetch_types(&client).await?;
    match args.output.output {
        Format::Json => output.json(&as_json(&found, &types))?,
        Format::Table => print(&found, &types, SystemClock.now_ms(), output)?,
    }
    Ok(process::EXIT_OK)
}

pub fn print(
    found: &DescribeMessageResponse,
    types: &Types,
    now_ms: u64,
    output: &mut Output,
) -> anyhow::Result<()> {
    let message = found.message.clone().unwrap_or_default();
    output.table(&fields(found, &message, now_ms))?;
    let (request, response) = bodies(found, &message, types);
    for (name, bytes, json) in [("request", &found.request, request), ("response", &found.response, response)]
    {
        match (bytes, json) {
            (_, Some(json)) => output.line(format_args!("\n{name} {json:#}"))?,
            (Some(bytes), None) => {
                let bytes = grouped(bytes.len() as u64);
                output.line(format_args!("\nthe {name} has {bytes} bytes and can't be decoded"))?;
            }
            (None, None) => {}
        }
    }
    timeline::print(found, types, now_ms, output)?;
    for promise in &found.promises {
        let mut fields = Table::fields();
        fields.field("open promise", &promise.id);
        if let Some(label) = known(&promise.label) {
            fields.field("label", label);
        }
        output.section(&fields)?;
    }
    // Not wrapped, so that each command can be copied.
    for (purpose, command) in commands::of(found, &message) {
        output.line(format_args!("\nto {purpose}:\n  {command}"))?;
    }
    Ok(())
}

fn fields(found: &DescribeMessageResponse, message: &MessageSummary, now_ms: u64) -> Table {
    let since = known_ms(message.since_ms)
        .map(|since_ms| format!("{} ({} ago)", utc(since_ms), span(now_ms.saturating_sub(since_ms))));
    let (due_name, due) = summary::due(message).unzip();
    let text = |text: &str| known(text).map(str::to_owned);
    // If only the reply is left, neither the sender nor the kind of the message is known.
    let from = known(&message.method).map(|_| {
        let kind = if message.sent { "send" } else { "call" };
        format!("{}, as a {kind}", known(&message.sender).unwrap_or("a client"))
    });
    let rows = [
        ("message id", text(&message.message_id)),
        ("agent", text(summary::receiver(message))),
        ("method", text(&message.method)),
        ("state", text(summary::state_name(message.state()))),
        ("since", since),
        ("waits for", text(&message.waits_for)),
        (due_name.unwrap_or_default(), due),
        ("failed attempts", (message.attempts > 0).then(|| grouped(message.attempts.into()))),
        ("error", summary::error(&message.reason, &message.error)),
        ("name", text(&message.name)),
        ("from", from),
        ("caller", text(&found.caller)),
        ("code", (found.release > 0).then(|| format!("release {} of {}", found.release, found.app))),
        ("started", known_ms(found.started_ms).map(utc)),
    ];
    let mut fields = Table::fields();
    for (name, value) in rows {
        let Some(value) = value else { continue };
        match name {
            "error" => fields.error_field(name, &message.reason, &value),
            _ => fields.field(name, value),
        };
        if name == "state" {
            fields.tint_field(summary::tone(message.state()));
        }
    }
    fields
}

/// Returns the request and the response, if they are kept and the method still exists.
fn bodies(
    found: &DescribeMessageResponse,
    message: &MessageSummary,
    types: &Types,
) -> (Option<Value>, Option<Value>) {
    let agent = summary::receiver(message);
    let request = found.request.as_ref().and_then(|request| {
        let method = types.method(agent.split('/').next()?, &message.method).ok()?;
        serde_json::from_str(&method.decode_request(request).ok()?).ok()
    });
    let response = found
        .response
        .as_ref()
        .and_then(|response| timeline::response(types, agent, &message.method, response));
    (request, response)
}

pub fn as_json(found: &DescribeMessageResponse, types: &Types) -> Value {
    let message = found.message.clone().unwrap_or_default();
    let (request, response) = bodies(found, &message, types);
    let promises =
        found.promises.iter().map(|promise| json!({"id": promise.id, "label": known(&promise.label)}));
    let mut json = summary::as_json(&message);
    json["request"] = request.unwrap_or_default();
    json["response"] = response.unwrap_or_default();
    json["caller"] = json!(known(&found.caller));
    json["app"] = json!(known(&found.app));
    json["release"] = json!((found.release > 0).then_some(found.release));
    json["started_ms"] = json!(known_ms(found.started_ms));
    json["events"] = found.events.iter().map(|event| timeline::as_json(event, types)).collect();
    json["events_omitted"] = found.events_omitted.into();
    json["is_partial"] = found.is_partial.into();
    json["promises"] = promises.collect();
    json["letter"] = json!(known(&found.letter));
    json
}

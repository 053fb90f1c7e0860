//! `afdg agent history` and `afdg errors`: recent messages and their outcomes.

use super::{
    activity::span,
    listing::{Found, Listing, limit_of},
    pager::page_size_for,
};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    call::fetch_types,
    client::{Client, response_of_read},
    failure::{Usage, tell},
    output::{Output, Table, Tone, utc},
};
use afdg_proto::pb::admin::{GetActivityRequest, HandledMessage, ListHistoryRequest};
use afdg_runtime::process;
use afdg_types::AgentRef;
use clap::Args;
use serde_json::{Value, json};

/// Longer responses are cut in tables.
const RESPONSE_CHARS_MAX: usize = 200;

/// The limit of `GetActivity`.
const ERRORS_PER_PAGE_MAX: usize = 1_000;

/// Time limit for asking the catalog for crashes.
const CRASHES_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(2);

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg agent history bank.v1.Account/alice
  afdg agent history bank.v1.Account/alice -o json | jq '.messages[0]'

Shows the last 20 turns, and up to 5 reads and messages that got no turn. \
The limit history_messages_max of a type changes the number of turns; 0 turns the history off.

The region's leader keeps the history in memory, so it starts empty when the leader changes. \
Responses of reads, responses above 4 KiB and those of expired message ids are not shown.")]
pub struct HistoryArgs {
    /// Agent type and key, such as bank.v1.Account/alice
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg errors
  afdg errors --type bank.v1.Account --limit 100
  afdg errors -o json | jq -r '.errors[].reason' | sort | uniq -c

Includes refusals by handlers, and each failed attempt of a send. \
Each region's leader keeps 100 errors in memory, until the leader changes. \
Requests that never reach a region, such as denied ones, are not shown.

The exit code is 1 if a region does not respond.")]
pub struct ErrorsArgs {
    /// Only messages to agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Maximum number of errors; 0 lists all
    #[arg(long, default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn history(args: HistoryArgs, output: &mut Output) -> anyhow::Result<u8> {
    let agent: AgentRef = args.agent.parse().map_err(|error| Usage(format!("{error}")))?;
    let client = Client::connect(&args.endpoint).await?;
    let types = fetch_types(&client).await?;
    let agent_type = &types.named(agent.agent_type())?.name;
    let found = client.agents().list_history(ListHistoryRequest { agent: agent.to_string() }).await;
    let found = response_of_read(found, &client, format!("read the history of {agent}"))?;
    // A new version of the type may lack the method. The message is then shown without its response.
    let decode = |message: &HandledMessage| -> Option<Value> {
        let response = message.response.as_ref()?;
        let json = types.method(agent_type, &message.method).ok()?.decode_line(response).ok()?;
        serde_json::from_str(&json).ok()
    };
    let since = format!("{}, when the region's leader took over", utc(found.since_ms));
    match args.output.output {
        Format::Json => {
            let messages: Vec<_> = found.messages.iter().map(|message| as_json(message, decode(message))).collect();
            output.json(&json!({"messages": messages, "is_off": found.is_off, "since_ms": found.since_ms}))?;
        }
        Format::Table if found.is_off => output.prose(format_args!(
            "{agent_type} keeps no history, because its limit history_messages_max is 0; see 'afdg type limit --help'"
        ))?,
        Format::Table if found.messages.is_empty() => {
            output.prose(format_args!("no message to {agent} is remembered since {since}"))?;
        }
        Format::Table => {
            let table = Table::of(&found.messages).column("TIME", |message| utc(message.at_ms)).column("METHOD", method).column("FROM", |message| if message.sender.is_empty() { "client" } else { &message.sender }).column("#TOOK", |message| took(message.duration_us)).column("ID?", |message| &message.message_id).column("RESULT", |message| result(message, decode(message))).tinted(|message| Tone::bad_if(!message.reason.is_empty())).build();
output.table(&table)?;
            tell(format_args!("kept since {since}"));
            tell("only the latest messages are kept; see the type's limit history_messages_max");
        }
    }
    Ok(process::EXIT_OK)
}

pub async fn errors(args: ErrorsArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    super::check_names(&client, "", &args.agent_type, "").await?;
    let limit = limit_of(args.limit);
    let page_size = page_size_for(limit, ERRORS_PER_PAGE_MAX);
    let request =
        GetActivityRequest { r#type: args.agent_type.clone(), limit: page_size, ..Default::default() };
    let send = async |request| client.agents().get_activity(request).await;
    let (found, crashes) = tokio::join!(
        Found::fetch(&client, "list errors", request, limit, send),
        crashes(&client, &args.agent_type)
    );
    let mut found = found?;
    // Crashes displace other errors.
    found.has_more |= found.items.len() + crashes.len() > limit;
    found.items.truncate(limit.saturating_sub(crashes.len()));
    found.items.extend(crashes.into_iter().rev().take(limit));
    found.items.sort_by_key(|error| std::cmp::Reverse(error.at_ms));
    Listing::array(&errors_table, &|error| as_json(error, None))
        .in_field("errors")
        .when_empty("no recent errors; a region forgets its errors when its leader changes")
        .print(found, args.output.output, output)
}

fn errors_table(errors: &[HandledMessage]) -> Table {
    Table::of(errors)
        .column("TIME", |error| utc(error.at_ms))
        .column("AGENT", |error| &error.agent)
        .column("METHOD", method)
        .column("ERROR", |error| result(error, None))
        .build()
}

/// Returns the crashes of quarantined requests, oldest first. The catalog keeps them, because a crash ends the leadership
/// that would remember it. Returns none if the catalog does not respond.
async fn crashes(client: &Client, agent_type: &str) -> Vec<HandledMessage> {
    let status = tokio::time::timeout(CRASHES_TIME_MAX, super::topology::status(client)).await;
    let quarantines = status.into_iter().flatten().flat_map(|status| status.quarantines);
    let is_wanted = |agent: &str| agent_type.is_empty() || agent.split('/').next() == Some(agent_type);
    quarantines.filter(|found| is_wanted(&found.agent)).map(super::pause::as_error).collect()
}

fn method(message: &HandledMessage) -> String {
    if message.sent { format!("{} (send)", message.method) } else { message.method.clone() }
}

fn took(duration_us: u64) -> String {
    match duration_us {
        0 => "-".to_owned(),
        1..10_000 => format!("{:.2} ms", duration_us as f64 / 1_000.0),
        _ => span(duration_us / 1_000),
    }
}

fn result(message: &HandledMessage, response: Option<Value>) -> String {
    if !message.reason.is_empty() {
        return format!("{}: {}", message.reason, message.error);
    }
    if message.suspended {
        return "began to wait".to_owned();
    }
    response.as_ref().map_or_else(|| "ok".to_owned(), abridged)
}

/// Formats a response for a table's cell.
pub(super) fn abridged(response: &Value) -> String {
    // With spaces between the fields, at which a table can wrap.
    let json = format!("{response:#}").lines().map(str::trim).collect::<Vec<_>>().join(" ");
    match json.char_indices().nth(RESPONSE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &json[..end]),
        None => json,
    }
}

pub fn as_json(message: &HandledMessage, response: Option<Value>) -> Value {
    let has_failed = !message.reason.is_empty();
    json!({
        "agent": message.agent, "message_id": message.message_id, "method": message.method,
        "sender": (!message.sender.is_empty()).then_some(&message.sender), "sent": message.sent,
        "at_ms": message.at_ms, "duration_us": message.duration_us, "response": response,
        "reason": has_failed.then_some(&message.reason), "error": has_failed.then_some(&message.error),
        "suspended": message.suspended,
    })
}

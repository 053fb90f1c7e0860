//! `afdg limit`: the named limits for which actions wait.

use super::{
    activity::span,
    listing::{Found, Listing},
};
use crate::{
    arguments::{ActorArgs, EndpointArgs, Format, ListArgs, OutputArgs},
    client::{Client, response_of_change, response_of_read},
    output::{Output, Table, grouped, or_dash},
};
use afdg_proto::pb::admin::{
    DeleteLimitRequest, DescribeLimitRequest, DescribeLimitResponse, LimitedAction, ListLimitsRequest,
    NamedLimit, SetLimitRequest,
};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::iter::repeat;

#[derive(Args, Debug)]
pub struct LimitArgs {
    #[command(subcommand)]
    command: LimitCommand,
}

#[derive(Subcommand, Debug)]
enum LimitCommand {
    /// List limits with the numbers of running and waiting actions
    #[command(after_help = "Examples:
  afdg limit list

With -o json, prints one JSON object per line.")]
    List(ListArgs),
    /// Show a limit, its running actions and the front of its queue
    #[command(after_help = "Examples:
  afdg limit describe openai/acme")]
    Describe(Target),
    /// Create a limit, or change it
    #[command(after_help = "Examples:
  afdg limit set openai/acme --at-once 5 --per-second 10 --reason 'plan B'
  afdg limit set openai/acme --per-second 0 --reason 'no rate any more'

The numbers apply to the whole cluster, and 0 allows any number. Settings that
are not given stay as they are.")]
    Set {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        change: ActorArgs,
    },
    /// Delete a limit, so that its actions fail with LIMIT_NOT_SET
    #[command(after_help = "Examples:
  afdg limit delete openai/acme --reason 'contract has ended'")]
    Delete {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        change: ActorArgs,
    },
}

#[derive(Args, Debug)]
struct Target {
    /// Name of the limit, such as openai/acme
    #[arg(value_name = "LIMIT")]
    name: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct Settings {
    /// Attempts that may run at the same time
    #[arg(long, value_name = "NUMBER")]
    at_once: Option<u32>,
    /// Attempts that may begin in a second
    #[arg(long, value_name = "NUMBER")]
    per_second: Option<u32>,
    /// Attempts that may begin in a minute
    #[arg(long, value_name = "NUMBER")]
    per_minute: Option<u32>,
}

pub async fn run(args: LimitArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        LimitCommand::List(args) => {
            let found = fetch(&Client::connect(&args.endpoint).await?).await?;
            return Listing::lines(&table, &limit_json).print(found, args.output.output, output);
        }
        LimitCommand::Describe(target) => describe(target, output).await?,
        LimitCommand::Set { target, settings, change } => set(target, settings, change, output).await?,
        LimitCommand::Delete { target, change } => delete(target, change, output).await?,
    }
    Ok(process::EXIT_OK)
}

/// Returns all limits by name.
pub async fn fetch(client: &Client) -> anyhow::Result<Found<NamedLimit>> {
    let send = async |request| client.limits().list_limits(request).await;
    let mut found =
        Found::fetch(client, "list limits", ListLimitsRequest::default(), usize::MAX, send).await?;
    found.items.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

fn table(limits: &[NamedLimit]) -> Table {
    Table::of(limits)
        .column("LIMIT", |limit| &limit.name)
        .column("#RUNNING", |limit| grouped(limit.running.into()))
        .column("#WAITING", |limit| grouped(limit.waiting.into()))
        .column("#LONGEST WAIT", |limit| or_dash((limit.waiting > 0).then(|| span(limit.longest_wait_ms))))
        .column("ALLOWS", allowance)
        .build()
}

async fn describe(target: Target, output: &mut Output) -> anyhow::Result<()> {
    let client = Client::connect(&target.endpoint).await?;
    let found = client.limits().describe_limit(DescribeLimitRequest { name: target.name }).await;
    let DescribeLimitResponse { limit, running, waiting } =
        response_of_read(found, &client, "describe the limit")?;
    let limit = limit.unwrap_or_default();
    if target.output.output == Format::Json {
        let mut value = limit_json(&limit);
        value["first_running"] = running.iter().map(action_json).collect();
        value["first_waiting"] = waiting.iter().map(action_json).collect();
        return Ok(output.json(&value)?);
    }
    let mut fields = Table::fields();
    fields.field("limit", &limit.name).field("allows", allowance(&limit));
    fields.field("running", grouped(limit.running.into())).field("waiting", grouped(limit.waiting.into()));
    output.table(&fields)?;
    if running.is_empty() && waiting.is_empty() {
        return Ok(());
    }
    let actions = repeat("running").zip(&running).chain(repeat("waiting").zip(&waiting));
    let table = Table::of(actions)
        .column("STATE", |(state, _)| state)
        .column("#FOR", |(_, action)| span(action.elapsed_ms))
        .column("AGENT", |(_, action)| &action.agent)
        .column("ACTION", |(_, action)| &action.name)
        .column("MESSAGE?", |(_, action)| &action.message_id)
        .build();
    output.section(&table)?;
    if limit.running as usize > running.len() || limit.waiting as usize > waiting.len() {
        output.prose("only the oldest are shown; 'afdg message list --state running' has all")?;
    }
    Ok(())
}

async fn set(
    target: Target,
    settings: Settings,
    change: ActorArgs,
    output: &mut Output,
) -> anyhow::Result<()> {
    let Settings { at_once, per_second, per_minute } = settings;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&target.endpoint).await?;
    let request = SetLimitRequest { name: target.name, at_once, per_second, per_minute, actor, reason };
    let result = client.limits().set_limit(request).await;
    let limit = response_of_change(result, &client, "set the limit")?.limit.unwrap_or_default();
    Ok(match target.output.output {
        Format::Json => output.json(&settings_json(&limit)),
        Format::Table => output.prose(format_args!("{} allows {}", limit.name, allowance(&limit))),
    }?)
}

async fn delete(target: Target, change: ActorArgs, output: &mut Output) -> anyhow::Result<()> {
    let name = target.name;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&target.endpoint).await?;
    let request = DeleteLimitRequest { name: name.clone(), actor, reason };
    let result = client.limits().delete_limit(request).await;
    response_of_change(result, &client, "delete the limit")?;
    Ok(match target.output.output {
        Format::Json => output.json(&json!({"name": name, "deleted": true})),
        Format::Table => output.prose(format_args!("deleted the limit {name}")),
    }?)
}

/// Returns the settings in words, such as `5 at once, 10 per second`.
fn allowance(limit: &NamedLimit) -> String {
    let settings =
        [(limit.at_once, "at once"), (limit.per_second, "per second"), (limit.per_minute, "per minute")];
    let bounded = settings.into_iter().filter(|(count, _)| *count > 0);
    let words: Vec<_> = bounded.map(|(count, unit)| format!("{} {unit}", grouped(count.into()))).collect();
    if words.is_empty() { "any number".to_owned() } else { words.join(", ") }
}

fn settings_json(NamedLimit { name, at_once, per_second, per_minute, .. }: &NamedLimit) -> Value {
    json!({"name": name, "at_once": at_once, "per_second": per_second, "per_minute": per_minute})
}

fn limit_json(limit: &NamedLimit) -> Value {
    let mut value = settings_json(limit);
    value["running"] = limit.running.into();
    value["waiting"] = limit.waiting.into();
    value["longest_wait_ms"] = limit.longest_wait_ms.into();
    value
}

fn action_json(LimitedAction { agent, message_id, name, elapsed_ms }: &LimitedAction) -> Value {
    json!({"agent": agent, "message_id": message_id, "action": name, "elapsed_ms": elapsed_ms})
}

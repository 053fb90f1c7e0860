//! `afdg message history`.

use super::{agent_field, describe, fetch, list, summary};
use crate::{
    admin::listing::{Listing, limit_of, only_first},
    arguments::{EndpointArgs, Format, OutputArgs, past_time_ms},
    call::fetch_types,
    client::Client,
    failure::{tell, usage},
    output::{Output, Table, or_dash, utc},
};
use afdg_proto::pb::admin::{
    DescribeMessageRequest, ListFinishedMessagesRequest, MessageState, MessageSummary,
    describe_message_request::Message,
};
use afdg_runtime::{Clock, SystemClock};
use clap::{Args, ValueEnum};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg message history --agent tickets.v1.Booking/17 --since 2d --full
  afdg message history --type tickets.v1.Booking --result failed

A workflow is a message whose handler has used an action, a promise or a wait. Each type keeps them for a time, and \
up to a size: see workflow_history_s_max in 'afdg type describe'. 'afdg message list' shows those that have not ended.

If a region does not respond, the messages of the others are listed, and the exit code is 1. \
With -o json, prints one JSON object per line.")]
pub struct HistoryArgs {
    /// Only messages to agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Only messages to this agent (TYPE/KEY)
    #[arg(long)]
    agent: Option<String>,
    /// Only messages with this result
    #[arg(long, value_enum)]
    result: Option<Outcome>,
    /// Only messages that have ended since then: an age such as 2d, a date in UTC, or a time
    #[arg(long, value_name = "TIME", value_parser = past_time_ms)]
    since: Option<u64>,
    /// Only messages that have ended before then
    #[arg(long, value_name = "TIME", value_parser = past_time_ms)]
    until: Option<u64>,
    /// Show the request, the response and the timeline of each message
    #[arg(long)]
    full: bool,
    /// Maximum number of messages; 0 lists all
    #[arg(long, default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Outcome {
    Succeeded,
    Failed,
}

pub async fn run(args: HistoryArgs, output: &mut Output) -> anyhow::Result<u8> {
    let since_ms = args.since.unwrap_or(0);
    if let Some(until_ms) = args.until.filter(|until_ms| *until_ms <= since_ms) {
        return usage(format!("--until {} is not after --since {}", utc(until_ms), utc(since_ms)));
    }
    let request = ListFinishedMessagesRequest {
        r#type: args.agent_type,
        agent: agent_field(args.agent.as_deref())?,
        state: i32::from(match args.result {
            None => MessageState::Unspecified,
            Some(Outcome::Succeeded) => MessageState::Succeeded,
            Some(Outcome::Failed) => MessageState::Failed,
        }),
        since_ms,
        until_ms: args.until.unwrap_or(0),
        ..Default::default()
    };
    let limit = limit_of(args.limit);
    let client = Client::connect(&args.endpoint).await?;
    let send = async |request, page_size| {
        client.messages().list_finished_messages(ListFinishedMessagesRequest { page_size, ..request }).await
    };
    let found = list::fetch(&client, request.clone(), &request.agent, &request.r#type, limit, send).await?;
    if !args.full || found.items.is_empty() {
        return Listing::lines(&table, &summary::as_json).print(found, args.output.output, output);
    }
    print_full(&client, found.items, args.output.output, output).await?;
    if found.has_more {
        tell(only_first(limit));
    }
    found.gaps.check()
}

fn table(messages: &[MessageSummary]) -> Table {
    Table::of(messages)
        .column("ID", |message| or_dash(summary::known(&message.message_id)))
        .column("ENDED", |message| utc(message.since_ms))
        .column("RESULT", |message| summary::state_name(message.state()))
        .tinted(|message| summary::tone(message.state()))
        .column("DETAILS", |message| format!("{} {}", message.agent, list::details(message)))
        .build()
}

async fn print_full(
    client: &Client,
    messages: Vec<MessageSummary>,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<()> {
    let types = fetch_types(client).await?;
    for (position, message) in messages.into_iter().enumerate() {
        let MessageSummary { agent, message_id, since_ms: ended_ms, .. } = message;
        let message = Some(Message::MessageId(message_id));
        let found =
            fetch(client, DescribeMessageRequest { agent, message, ended_ms, ..Default::default() }).await?;
        match format {
            Format::Json => output.json_line(&describe::as_json(&found, &types))?,
            Format::Table => {
                if position > 0 {
                    output.line(format_args!("\n{}\n", "-".repeat(40)))?;
                }
                describe::print(&found, &types, SystemClock.now_ms(), output)?;
            }
        }
    }
    Ok(())
}

//! `afdg message list`.

use super::{
    agent_field,
    summary::{self, known},
};
use crate::{
    admin::{
        check_names,
        dead_letter::shortened,
        gaps::{Gaps, is_unknown_type, tell_more},
        listing::{limit_of, page_size_for},
    },
    arguments::{EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_read},
    output::{Output, Table, counted},
};
use afdg_client::internal::{Page, PageRequest, Pages};
use afdg_proto::pb::admin::{ListMessagesRequest, MessageState, MessageSummary};
use afdg_runtime::{Clock, SystemClock};
use clap::{Args, ValueEnum};
use tonic::{Response, Status};

/// The limit of `ListMessages`.
const PAGE_SIZE_MAX: usize = 1_000;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg message list --agent bank.v1.Account/alice
  afdg message list --type bank.v1.Account --state waiting,retrying

FOR is the time in the current state. 'afdg message describe ID' shows more. \
'afdg message history' and 'afdg dead-letter list' show messages that have ended.

If a region does not respond, the messages of the others are listed, and the exit code is 1. \
With -o json, prints one JSON object per line.")]
pub struct ListArgs {
    /// Only messages to agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Only messages to this agent (TYPE/KEY)
    #[arg(long)]
    agent: Option<String>,
    /// Only messages in these states, separated by commas
    #[arg(long = "state", value_name = "STATE", value_enum, value_delimiter = ',')]
    states: Vec<State>,
    /// Maximum number of messages; 0 lists all
    #[arg(long, default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum State {
    Queued,
    Running,
    Waiting,
    Delayed,
    Retrying,
    Stuck,
}

impl State {
    fn encoded(self) -> i32 {
        i32::from(match self {
            Self::Queued => MessageState::Queued,
            Self::Running => MessageState::Running,
            Self::Waiting => MessageState::Waiting,
            Self::Delayed => MessageState::Delayed,
            Self::Retrying => MessageState::Retrying,
            Self::Stuck => MessageState::Stuck,
        })
    }
}

pub async fn run(args: ListArgs, output: &mut Output) -> anyhow::Result<u8> {
    let request = ListMessagesRequest {
        r#type: args.agent_type,
        agent: agent_field(args.agent.as_deref())?,
        states: args.states.into_iter().map(State::encoded).collect(),
        ..Default::default()
    };
    let limit = limit_of(args.limit);
    let client = Client::connect(&args.endpoint).await?;
    let send = async |request, page_size| {
        client.messages().list_messages(ListMessagesRequest { page_size, ..request }).await
    };
    let names = (request.agent.as_str(), request.r#type.as_str());
    let (mut messages, gaps) = fetch(&client, request.clone(), names, limit, send).await?;
    let has_more = messages.len() > limit;
    messages.truncate(limit);
    print(&messages, args.output.output, output)?;
    if has_more {
        tell_more(limit);
    }
    gaps.check()
}

/// Returns the matching messages: all of them, or more than `limit`. `send` gets a request and its page size.
pub async fn fetch<Q: PageRequest<Page: Page<Item = MessageSummary>>>(
    client: &Client,
    request: Q,
    (agent, agent_type): (&str, &str),
    limit: usize,
    send: impl AsyncFn(Q, u32) -> Result<Response<Q::Page>, Status>,
) -> anyhow::Result<(Vec<MessageSummary>, Gaps)> {
    // Not a `Listing`: the service skips silent regions by itself, and fails for the one region of an agent.
    let mut pages = Pages::new(request);
    let mut gaps = Gaps::default();
    let send = async |request, wanted| {
        send(request, page_size_for(wanted, PAGE_SIZE_MAX)).await.map(Response::into_inner)
    };
    let mut messages = Vec::new();
    while messages.len() <= limit
        && let Some(page) = pages.next(|request| send(request, limit - messages.len())).await.transpose()
    {
        if page.as_ref().is_err_and(is_unknown_type) {
            check_names(client, agent, agent_type, "").await?;
        }
        let page = response_of_read(page.map(Response::new), client, "list messages")?;
        gaps.add(page.silent_regions());
        messages.extend(page.into_items());
    }
    Ok((messages, gaps))
}

pub fn print(messages: &[MessageSummary], format: Format, output: &mut Output) -> std::io::Result<()> {
    match format {
        Format::Json => messages.iter().try_for_each(|message| output.json_line(&summary::as_json(message))),
        Format::Table if messages.is_empty() => output.line("none found"),
        Format::Table => output.table(&table(messages, SystemClock.now_ms())),
    }
}

/// The columns are few and short, so that only the last one moves below its row at 80 columns.
pub fn table(messages: &[MessageSummary], now_ms: u64) -> Table {
    let mut table = Table::new(&["ID", "AGENT", "STATE", "#FOR", "DETAILS"]);
    for message in messages {
        table.row([
            known(&message.message_id).unwrap_or("-").to_owned(),
            message.agent.clone(),
            summary::state_name(message.state()).to_owned(),
            age(message.since_ms, now_ms),
            details(message),
        ]);
        table.tint("STATE", summary::tone(message.state()));
    }
    table
}

/// Formats the time since `since_ms` in one unit, such as `12m`.
fn age(since_ms: u64, now_ms: u64) -> String {
    match now_ms.saturating_sub(since_ms) / 1_000 {
        _ if since_ms == 0 => "-".to_owned(),
        seconds @ 0..60 => format!("{seconds}s"),
        seconds @ 60..3_600 => format!("{}m", seconds / 60),
        seconds @ 3_600..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

pub fn details(message: &MessageSummary) -> String {
    let parts = [
        known(&message.method).map(str::to_owned),
        known(&message.receiver).map(|receiver| format!("to {receiver}")),
        known(&message.name).map(|name| format!("named {name}")),
        known(&message.waits_for).map(str::to_owned),
        summary::due(message).map(|(name, time)| format!("{name} {time}")),
        (message.attempts > 0).then(|| counted(message.attempts.into(), "failed attempt")),
        summary::error(&message.reason, &shortened(&message.error)),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

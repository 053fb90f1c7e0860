//! `afdg message list`.

use super::{
    agent_field,
    summary::{self, known},
};
use crate::{
    admin::{
        check_names,
        dead_letter::shortened,
        gaps::{Gaps, is_unknown_type},
        listing::{Found, Listing, limit_of},
        pager::page_size_for,
    },
    arguments::{EndpointArgs, OutputArgs},
    client::{Client, response_of_read},
    output::{Output, Table, counted, or_dash},
};
use afdg_client::internal::{Page, PageRequest, Pages};
use afdg_proto::pb::admin::{ListMessagesRequest, MessageState, MessageSummary};
use afdg_runtime::{Clock, SystemClock};
use clap::{Args, ValueEnum};
use tonic::{Response, Status};

/// The limit of `ListMessages`.
const PAGE_SIZE_MAX: usize = 1_000;

pub const LISTING: Listing<MessageSummary> =
    Listing::lines(&|messages| table(messages, SystemClock.now_ms()), &summary::as_json);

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
    let found = fetch(&client, request.clone(), &request.agent, &request.r#type, limit, send).await?;
    LISTING.print(found, args.output.output, output)
}

/// Returns at most `limit` matching messages. `send` gets a request and its page size.
pub async fn fetch<Q: PageRequest<Page: Page<Item = MessageSummary>>>(
    client: &Client,
    request: Q,
    agent: &str,
    agent_type: &str,
    limit: usize,
    send: impl AsyncFn(Q, u32) -> Result<Response<Q::Page>, Status>,
) -> anyhow::Result<Found<MessageSummary>> {
    // Not a `Pager`: the service skips silent regions by itself, and fails for the one region of an agent.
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
    Ok(Found::first(messages, limit, gaps))
}

/// The columns are few and short, so that only the last one moves below its row at 80 columns.
pub fn table(messages: &[MessageSummary], now_ms: u64) -> Table {
    Table::of(messages)
        .column("ID", |message| or_dash(known(&message.message_id)))
        .column("AGENT", |message| &message.agent)
        .column("STATE", |message| summary::state_name(message.state()))
        .tinted(|message| summary::tone(message.state()))
        .column("#FOR", |message| age(message.since_ms, now_ms))
        .column("DETAILS", details)
        .build()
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

//! `afdg agent`: agents, their data and their activity.

use super::{
    activity, bulk_command, check_names, count,
    deletion::Selection,
    events, export, history, inspect,
    listing::{Found, limit_of, only_first},
    logs,
    pager::{Pager, page_size_for},
    pause::{self, AgentScope, PauseArgs, ResumeArgs},
    search,
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs, duration},
    client::{Client, response_of_change, response_of_read},
    failure::{Usage, tell},
    output::{Output, grouped},
};
use afdg_proto::pb::admin::{
    BlockedAgent, CancelMessagesRequest, DeleteAgentsRequest, ListAgentsRequest, ListBlockedAgentsRequest,
};
use afdg_runtime::process;
use afdg_types::{
    AgentRef,
    limits::{INSPECT_ITEMS_MAX, LIST_AGENTS_MAX, LIST_BLOCKED_AGENTS_MAX},
};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use std::{collections::BTreeSet, time::Duration};

#[derive(Args, Debug)]
pub struct AgentArgs {
    #[command(subcommand)]
    command: AgentCommand,
}

#[derive(Subcommand, Debug)]
enum AgentCommand {
    /// List agents that have data: all, by value, or the largest
    #[command(after_help = "Examples:
  afdg agent list --type bank.v1.Account
  afdg agent list --limit 0 > agents.txt
  afdg agent list --largest
  afdg agent list --type bank.v1.Account --where 'balance >= 10000'
  afdg agent list --where 'order.state = paid' --where 'order.total > 99'

OP is one of = != < <= > >=. VALUE is a number, true, false, null or a text, in double quotes if it has spaces. \
Of a list, the last item is compared. Agents without the field never match. 'afdg agent inspect' shows entities and fields.

--where and --largest read all agents, unless an index answers a condition; see 'afdg index'. If a region does not respond, the agents of the others are listed, and the exit code is 1.

With -o json, prints one JSON string per line; with --where or --largest, one object with the agent's values or size.")]
    List {
        /// Only agents of this type
        #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
        agent_type: String,
        #[command(flatten)]
        search: search::SearchArgs,
        /// Maximum number of agents; 0 lists all. With --largest, the default is 20
        #[arg(long, default_value_t = 1_000, default_value_if("largest", "true", "20"))]
        limit: usize,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Count the agents that have data, by type
    Count(count::CountArgs),
    /// Show an agent's region, activity and number of items
    #[command(after_help = inspect::DESCRIBE_HELP)]
    Describe(inspect::InspectArgs),
    /// Show an agent's last messages with their results
    History(history::HistoryArgs),
    /// Show the last lines that handlers have logged
    Logs(logs::LogsArgs),
    /// Show the events of an event-sourced agent, oldest first
    Events(events::EventsArgs),
    /// List agents that wait for calls to other agents, longest wait first
    #[command(after_help = "Examples:
  afdg agent blocked
  afdg agent blocked --type bank.v1.Account --min 5s --limit 10

The regions answer at different times, so some waits may have ended.
Calls from read-only methods are not shown. An agent that a transaction
holds waits for the method $transaction of its first agent.")]
    Blocked {
        /// Only agents of this type
        #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
        agent_type: String,
        /// Only agents that have waited for at least this time
        #[arg(long, default_value = "1s", value_parser = duration, allow_hyphen_values = true)]
        min: Duration,
        /// Maximum number of agents; 0 lists all
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Cancel an agent's current turn, or the messages that wait for it
    #[command(after_help = "A cancelled call fails with MESSAGE_CANCELLED; a cancelled send becomes a dead
letter. If the turn has called other agents, their changes remain.

Examples:
  afdg agent cancel bank.v1.Account/alice --dry-run
  afdg agent cancel bank.v1.Account/alice --reason 'it hangs'
  afdg agent cancel bank.v1.Account/alice --waiting --reason 'sent by mistake'")]
    Cancel(CancelArgs),
    /// Stop the handlers of an agent from running
    #[command(after_help = pause::PAUSE_HELP)]
    Pause(PauseArgs<AgentScope>),
    /// Let the handlers of a paused agent run again
    Resume(ResumeArgs<AgentScope>),
    /// Delete all data and schedules of agents
    #[command(after_help = "Deletion takes a turn, after the messages that wait for the agent. A later
message finds the agent without data.

Examples:
  afdg agent delete bank.v1.Account/alice --reason 'she has left'
  afdg agent delete --type bank.v1.Account --dry-run")]
    Delete(DeleteArgs),
    /// Show an agent's region, activity and data, with items as JSON
    #[command(after_help = inspect::INSPECT_HELP)]
    Inspect {
        /// Maximum number of items per entity, up to 1000
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=i64::from(INSPECT_ITEMS_MAX)))]
        items: u32,
        #[command(flatten)]
        args: inspect::InspectArgs,
    },
    /// Print the entities and schedules of agents as JSON lines
    Export(export::ExportArgs),
    /// Write exported agents into a grid
    Import(export::ImportArgs),
}

#[derive(Args, Debug)]
struct CancelArgs {
    /// Cancel the messages that wait for their turn, and not the current turn
    #[arg(long)]
    waiting: bool,
    /// Cancel only this message; can be repeated
    #[arg(long = "message", value_name = "ID", conflicts_with = "waiting")]
    messages: Vec<String>,
    #[command(flatten)]
    change: DryRunArgs,
    /// Agent type and key, such as bank.v1.Account/alice
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("which").args(["agents", "agent_type"]).required(true)))]
struct DeleteArgs {
    /// Agents, such as bank.v1.Account/alice
    #[arg(value_name = "TYPE/KEY")]
    agents: Vec<String>,
    /// All agents of this type
    #[arg(long = "type", value_name = "TYPE")]
    agent_type: Option<String>,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: AgentArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        AgentCommand::Count(args) => return count::run(args, output).await,
        AgentCommand::Export(args) => return export::export(args).await,
        AgentCommand::Import(args) => return export::import(args, output).await,
        AgentCommand::History(args) => return history::history(args, output).await,
        AgentCommand::Logs(args) => return logs::run(args, output).await,
        AgentCommand::Events(args) => return events::run(args, output).await,
        AgentCommand::List { agent_type, search, limit, endpoint, output: OutputArgs { output: format } } => {
            let client = Client::connect(&endpoint).await?;
            if search.is_given() {
                return search::run(&client, agent_type, search, limit, format, output).await;
            }
            return list(&client, &agent_type, limit, format, output).await;
        }
        AgentCommand::Blocked { agent_type, min, limit, endpoint, output: OutputArgs { output: format } } => {
            let client = Client::connect(&endpoint).await?;
            let waiting_ms_min = min.as_millis() as u64;
            let request =
                ListBlockedAgentsRequest { r#type: agent_type.clone(), waiting_ms_min, ..Default::default() };
            let found = blocked(&client, request, limit).await?;
            if found.items.is_empty() {
                check_names(&client, "", &agent_type, "").await?;
            }
            return activity::print_blocked(found, min, format, output);
        }
        AgentCommand::Cancel(args) => cancel(args, output).await?,
        AgentCommand::Pause(args) => return pause::pause(args, output).await,
        AgentCommand::Resume(args) => return pause::resume(args, output).await,
        AgentCommand::Delete(args) => return delete(args, output).await,
        AgentCommand::Describe(args) => inspect::run(args, None, output).await?,
        AgentCommand::Inspect { items, args } => inspect::run(args, Some(items), output).await?,
    }
    Ok(process::EXIT_OK)
}

async fn list(
    client: &Client,
    agent_type: &str,
    limit: usize,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let limit = limit_of(limit);
    let mut pager = Pager::new(ListAgentsRequest { r#type: agent_type.to_owned(), ..Default::default() });
    let send = async |request, wanted| {
        let page_size = page_size_for(wanted, LIST_AGENTS_MAX as usize);
        client.agents().list_agents(ListAgentsRequest { page_size, ..request }).await
    };
    let mut shown = 0;
    while let Some(page) = pager.next(|request| send(request, limit - shown)).await {
        let page = response_of_read(page, client, "list agents")?;
        let has_more = page.agents.len() > limit - shown;
        for agent in page.agents.iter().take(limit - shown) {
            match format {
                Format::Json => output.json_line(agent)?,
                Format::Table => output.line(crate::output::plain(agent))?,
            }
            shown += 1;
        }
        if shown == 0 && page.next_page_token.is_empty() {
            check_names(client, "", agent_type, "").await?;
        }
        if has_more && !output.is_closed() {
            tell(only_first(shown));
        }
        if has_more || output.is_closed() {
            break;
        }
    }
    pager.gaps.check()
}

/// Returns at most `limit` blocked agents; 0 means all.
async fn blocked(
    client: &Client,
    request: ListBlockedAgentsRequest,
    limit: usize,
) -> anyhow::Result<Found<BlockedAgent>> {
    let limit = limit_of(limit);
    let mut pager = Pager::new(request);
    let send = async |request, wanted: usize| {
        let limit = wanted.min(LIST_BLOCKED_AGENTS_MAX as usize) as u32;
        client.agents().list_blocked_agents(ListBlockedAgentsRequest { limit, ..request }).await
    };
    let mut found = Found::from(Vec::new());
    let mut names = BTreeSet::new();
    while found.items.len() < limit
        && let Some(page) = pager.next(|request| send(request, limit - found.items.len())).await
    {
        let page = response_of_read(page, client, "list blocked agents")?;
        // An agent can move to the next page between two requests.
        found.items.extend(page.agents.into_iter().filter(|found| names.insert(found.agent.clone())));
        found.has_more = page.more;
    }
    Ok(Found { gaps: pager.gaps, ..found })
}

async fn cancel(args: CancelArgs, output: &mut Output) -> anyhow::Result<()> {
    let CancelArgs { waiting, messages: message_ids, change, .. } = args;
    let agent: AgentRef = args.agent.parse().map_err(|error| Usage(format!("{error}")))?;
    let dry_run = change.dry_run;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let request =
        CancelMessagesRequest { agent: agent.to_string(), waiting, message_ids, dry_run, actor, reason };
    let done = client.agents().cancel_messages(request).await;
    let done = response_of_change(done, &client, format_args!("cancel messages to {agent}"))?;
    match args.output.output {
        Format::Json => {
            let messages: Vec<_> = done.messages.iter().map(activity::queued_as_json).collect();
            output.json(&json!({"messages": messages, "more": done.more}))?;
        }
        Format::Table if done.messages.is_empty() => output.line("nothing to cancel")?,
        Format::Table => {
            let title = if dry_run { "METHOD" } else { "CANCELLED" };
            output.table(&activity::messages_table(&done.messages, title))?
        }
    }
    if dry_run {
        tell(format_args!("{} would be cancelled", grouped(done.messages.len() as u64)));
    }
    if done.more {
        tell("more messages wait for the agent; repeat the command for them");
    }
    Ok(())
}

async fn delete(args: DeleteArgs, output: &mut Output) -> anyhow::Result<u8> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    for agent in &args.agents {
        agent.parse::<AgentRef>().map_err(|error| Usage(format!("{error}")))?;
    }
    let client = Client::connect(&args.endpoint).await?;
    let mut selection = match &args.agent_type {
        Some(agent_type) => Selection::of_type(&client, agent_type).await?,
        None => Selection::named(args.agents),
    };
    let command = if dry_run { None } else { Some(bulk_command(selection.count(&client).await?)) };
    let filter = args.agent_type.as_ref().map(|agent_type| format!("type {agent_type}")).unwrap_or_default();
    let template = DeleteAgentsRequest { agents: Vec::new(), actor, reason, filter, command };
    let mut deleted = 0;
    let mut failures = Vec::new();
    while let Some(agents) = selection.next_batch(&client).await? {
        if dry_run {
            agents.iter().try_for_each(|agent| match args.output.output {
                Format::Json => output.json_line(&json!({"agent": agent})),
                _ => output.line(crate::output::plain(agent)),
            })?;
            deleted += agents.len() as u64;
        } else if !agents.is_empty() {
            let request = DeleteAgentsRequest { agents, ..template.clone() };
            let done = client.agents().delete_agents(request).await;
            let done = response_of_change(done, &client, "delete agents")?;
            deleted += u64::from(done.deleted);
            failures.extend(done.failures);
        }
    }
    if let Some(agent_type) = args.agent_type.filter(|_| deleted == 0 && failures.is_empty()) {
        check_names(&client, "", &agent_type, "").await?;
    }
    match args.output.output {
        _ if dry_run => tell(format_args!("{} would be deleted", grouped(deleted))),
        Format::Json => output.json(&json!({
            "deleted": deleted,
            "failures": failures.iter().map(|failed| json!({"agent": failed.agent, "error": failed.error})).collect::<Vec<_>>(),
        }))?,
        Format::Table => output.line(format_args!("{} deleted", grouped(deleted)))?,
    }
    for failed in &failures {
        tell(format_args!("{} may not be deleted: {}", failed.agent, failed.error));
    }
    Ok(if failures.is_empty() { process::EXIT_OK } else { process::EXIT_FAILED })
}

//! `afdg type`: agent types and their limits.

use super::{
    listing::Listing,
    node_names::numbered,
    pause::{self, PauseArgs, ResumeArgs, TypeScope},
    schedule,
    settings::{changed, print_settings, setting_json, settings_table, sorted_changes},
    type_check,
};
use crate::{
    arguments::{ActorArgs, EndpointArgs, Format, ListArgs, OutputArgs},
    call::{fetch_types, method_summaries, reentrancy},
    client::{Client, response_of_change, response_of_read},
    failure::usage,
    output::{Output, Table},
};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{
    self, AgentType, ListAgentsRequest, ListAgentsResponse, RemoveTypeRequest, ScheduleFilter,
    SetTypeLimitsRequest, Setting,
};
use afdg_runtime::process;
use afdg_types::TypeLimit;
use clap::{Args, Subcommand};
use serde_json::json;

#[derive(Args, Debug)]
pub struct TypeArgs {
    #[command(subcommand)]
    command: TypeCommand,
}

#[derive(Subcommand, Debug)]
enum TypeCommand {
    /// List agent types and their methods
    List(ListArgs),
    /// Show the limits, methods and message fields of an agent type
    #[command(after_help = "Example:\n  afdg type describe bank.v1.Account")]
    Describe {
        /// Name of the agent type, such as bank.v1.Account
        #[arg(value_name = "TYPE")]
        name: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Change limits of an agent type on all nodes
    #[command(
        after_help = "Examples:\n  afdg type limit bank.v1.Account turns_per_second_max=500 --reason overload\n  \
                      afdg type limit bank.v1.Account turns_per_second_max=default --reason resolved\n  \
                      afdg type limit bank.v1.Account history_messages_max=0 --reason 'no history'\n\n\
                      'afdg type describe TYPE' shows all limits with their meanings and ranges."
    )]
    Limit(LimitArgs),
    /// Stop the handlers of an agent type from running
    #[command(after_help = pause::PAUSE_HELP)]
    Pause(PauseArgs<TypeScope>),
    /// Let the handlers of a paused agent type run again
    Resume(ResumeArgs<TypeScope>),
    /// Check that a new program fits the grid's callers and stored data
    Check(type_check::CheckArgs),
    /// Remove an agent type that no node hosts any more
    #[command(after_help = "Delete its agents first: afdg agent delete --type TYPE")]
    Remove {
        /// Name of the agent type, such as bank.v1.Account
        #[arg(value_name = "TYPE")]
        name: String,
        #[command(flatten)]
        actor: ActorArgs,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
}

#[derive(Args, Debug)]
struct LimitArgs {
    /// Name of the agent type, such as bank.v1.Account
    #[arg(value_name = "TYPE")]
    name: String,
    /// Limit and its new value; 'default' resets the limit
    #[arg(value_name = "LIMIT=VALUE", required = true, value_parser = |text: &str| changed(text, TypeLimit::check))]
    settings: Vec<(String, Option<u64>)>,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: TypeArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        TypeCommand::List(args) => {
            let types = fetch_types(&Client::connect(&args.endpoint).await?).await?;
            Listing::array(&table, &as_json).print(types.all().to_vec(), args.output.output, output)?;
        }
        TypeCommand::Describe { name, endpoint, output: OutputArgs { output: format } } => {
            let types = fetch_types(&Client::connect(&endpoint).await?).await?;
            let found = types.named(&name)?;
            match format {
                Format::Json => output.json(&as_json(found))?,
                Format::Table => describe(found, output)?,
            }
        }
        TypeCommand::Check(args) => return type_check::run(args, output).await,
        TypeCommand::Pause(args) => return pause::pause(args, output).await,
        TypeCommand::Resume(args) => return pause::resume(args, output).await,
        TypeCommand::Limit(args) => limit(args, output).await?,
        TypeCommand::Remove { name, actor, endpoint } => {
            remove(name, actor, &Client::connect(&endpoint).await?, output).await?;
        }
    }
    Ok(process::EXIT_OK)
}

async fn limit(args: LimitArgs, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = args.actor.checked()?;
    let (set, reset) = sorted_changes(args.settings)?;
    let request = SetTypeLimitsRequest { r#type: args.name.clone(), set, reset, actor, reason };
    let client = Client::connect(&args.endpoint).await?;
    fetch_types(&client).await?.named(&args.name)?;
    let done = client.cluster().set_type_limits(request).await;
    let limits = response_of_change(done, &client, format_args!("change limits of {}", args.name))?.limits;
    print_settings(settings_of(&limits), LEGEND, args.output.output, output)
}

async fn remove(name: String, actor: ActorArgs, client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = actor.checked()?;
    let filter = ScheduleFilter { r#type: name.clone(), ..ScheduleFilter::default() };
    let list =
        async |request| response_of_read(client.agents().list_agents(request).await, client, "list agents");
    if has_agents(&name, list).await? || !schedule::fetch(client, filter, 1).await?.without_gaps()?.is_empty()
    {
        return usage(format!(
            "agents of {name} have data or schedules; delete them first: afdg agent delete --type {name}"
        ));
    }
    let request = RemoveTypeRequest { r#type: name.clone(), actor, reason };
    let done = client.cluster().remove_type(request).await;
    response_of_change(done, client, format_args!("remove {name}"))?;
    Ok(output.line(format_args!("{name} removed"))?)
}

/// Returns `true` if an agent of the type has data. `list` fetches a page.
async fn has_agents(
    agent_type: &str,
    list: impl AsyncFn(ListAgentsRequest) -> anyhow::Result<ListAgentsResponse>,
) -> anyhow::Result<bool> {
    let mut pages =
        Pages::new(ListAgentsRequest { r#type: agent_type.to_owned(), page_size: 1, ..Default::default() });
    while let Some(page) = pages.next(|request| list(request)).await? {
        if !page.agents.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Explains the `*` in the table of limits. It marks a limit that an operator has set, even if the value
/// equals the current default, because the limit keeps this value if a new program has another default.
const LEGEND: &str = "* set by 'afdg type limit'; LIMIT=default resets it";

/// Converts limits to settings, since both are shown in the same way.
fn settings_of(limits: &[admin::TypeLimit]) -> Vec<Setting> {
    let shown = limits.iter().cloned().map(|limit| {
        let admin::TypeLimit { name, value, default, min, max, meaning, set } = limit;
        Setting { name, value, default, min, max, meaning, set }
    });
    shown.collect()
}

fn table(types: &[AgentType]) -> Table {
    Table::of(types)
        .column("TYPE", |agent_type| &agent_type.name)
        .column("VERSIONS", versions)
        .column("METHODS", |agent_type| {
            Vec::from_iter(agent_type.methods.iter().map(|method| &*method.name)).join(", ")
        })
        .build()
}

fn versions(agent_type: &AgentType) -> String {
    let numbers = agent_type.versions.iter().map(|version| version.number.to_string());
    let release =
        (agent_type.release > 0).then(|| format!("release {} of {}", agent_type.release, agent_type.app));
    Vec::from_iter(numbers.chain(release)).join(", ")
}

/// Prints the type's name, version, limits and methods.
fn describe(agent_type: &AgentType, output: &mut Output) -> anyhow::Result<()> {
    let mut fields = Table::fields();
    fields.field("type", &agent_type.name).field("schema hash", &agent_type.version);
    if agent_type.release > 0 {
        fields.field("code", format_args!("release {} of {}", agent_type.release, agent_type.app));
    }
    for version in &agent_type.versions {
        let mut nodes = version.nodes.clone();
        nodes.sort_by_cached_key(|name| numbered(name));
        fields.field(&format!("version {}", version.number), format_args!("on {}", nodes.join(", ")));
    }
    if let Some(reentrancy) = reentrancy(agent_type)? {
        fields.field("reentrant", reentrancy);
    }
    output.table(&fields)?;
    output.line(format_args!("\nlimits ({LEGEND})"))?;
    output.table(&settings_table(&settings_of(&agent_type.limits)))?;
    for method in method_summaries(agent_type)? {
        let read_only = if method.read_only { "   read-only" } else { "" };
        output.line(format_args!("\n{}{read_only}", method.name))?;
        let mut fields = Table::fields();
        fields.field("  request", method.request).field("  response", method.response);
        output.table(&fields)?;
    }
    Ok(())
}

fn as_json(agent_type: &AgentType) -> serde_json::Value {
    let methods: Vec<_> = agent_type
        .methods
        .iter()
        .map(|method| {
            json!({"name": method.name, "read_only": method.read_only, "request": method.request,
                   "response": method.response})
        })
        .collect();
    let limits: Vec<_> = settings_of(&agent_type.limits).iter().map(setting_json).collect();
    let versions: Vec<_> = agent_type
        .versions
        .iter()
        .map(|version| json!({"number": version.number, "nodes": version.nodes}))
        .collect();
    let reentrant = reentrancy(agent_type).ok().flatten();
    json!({"name": agent_type.name, "version": agent_type.version, "versions": versions, "app": agent_type.app, "release": agent_type.release, "reentrant": reentrant, "methods": methods,
           "limits": limits})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_agent_after_an_empty_page_is_found() {
        for last_agents in [vec!["t.T/a".to_owned()], Vec::new()] {
            let list = async |request: ListAgentsRequest| {
                Ok(match request.page_token.as_str() {
                    "" => ListAgentsResponse { agents: Vec::new(), next_page_token: "last".to_owned() },
                    _ => ListAgentsResponse { agents: last_agents.clone(), next_page_token: String::new() },
                })
            };
            assert_eq!(has_agents("t.T", list).await.unwrap(), !last_agents.is_empty());
        }
    }
}

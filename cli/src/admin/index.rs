//! `afdg index`: indexes of agents by a value of their data.

use super::{
    check_names,
    gaps::Gaps,
    listing::{Found, Listing},
    waiting::{NoWaitArgs, Waiting},
};
use crate::{
    arguments::{ActorArgs, EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_change, response_of_read},
    failure::tell_prose,
    output::{Output, Table, Tone, counted},
};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{
    CreateIndexRequest, DropIndexRequest, Index, ListIndexesRequest, SearchAgentsRequest,
    SearchAgentsResponse,
};
use afdg_runtime::process;
use anyhow::Context;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tonic::Response;

/// The search for an agent with the indexed value ends after this many pages, or after a page that reaches this many agents.
const SAMPLE_PAGES_MAX: usize = 16;
const SAMPLE_AGENTS_TARGET: u64 = 1_000;

#[derive(Args, Debug)]
#[command(after_help = "An index lets 'afdg agent list --where' and scatters find agents without reading
all of them. It changes in the same commit as the agents' data.")]
pub struct IndexArgs {
    #[command(subcommand)]
    command: IndexCommand,
}

#[derive(Subcommand, Debug)]
enum IndexCommand {
    /// Create an index, and wait until it is built
    #[command(
        mut_arg("reason", |reason| reason.required(false).default_value("new index")),
        after_help = "Examples:
  afdg index create order.v1.Order order.status
  afdg index create bank.v1.Account balance --no-wait

Agents keep working during the build, and searches scan until it is complete.
Repeating the command waits for the same index."
    )]
    Create {
        #[command(flatten)]
        wait: NoWaitArgs,
        #[command(flatten)]
        target: Target,
    },
    /// List indexes with the state of their builds
    #[command(after_help = "Examples:
  afdg index list
  afdg index list --type order.v1.Order -o json

With -o json, prints one JSON object per line.")]
    List {
        /// Only indexes of this agent type
        #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
        agent_type: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Delete an index that its type does not declare
    #[command(after_help = "Examples:
  afdg index drop order.v1.Order order.status --reason 'no longer searched'")]
    Drop(Target),
}

#[derive(Args, Debug)]
struct Target {
    /// Name of the agent type
    #[arg(value_name = "TYPE")]
    agent_type: String,
    /// The value, as in --where: an entity, and fields of its last item
    #[arg(value_name = "ENTITY[.field]")]
    path: String,
    #[command(flatten)]
    change: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: IndexArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        IndexCommand::Create { wait, target } => create(target, wait, output).await?,
        IndexCommand::List { agent_type, endpoint, output: OutputArgs { output: format } } => {
            let client = Client::connect(&endpoint).await?;
            check_names(&client, "", &agent_type, "").await?;
            let indexes = fetch(&client, &agent_type).await?;
            let mut gaps = Gaps::default();
            indexes.iter().for_each(|index| gaps.add(&index.silent_regions));
            return Listing::lines(&table, &as_json).print(Found { gaps, ..indexes.into() }, format, output);
        }
        IndexCommand::Drop(target) => drop_index(target, output).await?,
    }
    Ok(process::EXIT_OK)
}

/// Returns the indexes of a type, or all if `agent_type` is empty.
pub async fn fetch(client: &Client, agent_type: &str) -> anyhow::Result<Vec<Index>> {
    let listed = client.indexes().list_indexes(ListIndexesRequest { r#type: agent_type.to_owned() }).await;
    Ok(response_of_read(listed, client, "list indexes")?.indexes)
}

async fn create(target: Target, wait: NoWaitArgs, output: &mut Output) -> anyhow::Result<()> {
    let Target { agent_type, path, change, endpoint, output: OutputArgs { output: format } } = target;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    check_names(&client, "", &agent_type, "").await?;
    let request = CreateIndexRequest { r#type: agent_type.clone(), path, actor, reason };
    let created = client.indexes().create_index(request).await;
    let path = response_of_change(created, &client, "create the index")?.path;
    let index = await_build(&client, &agent_type, &path, wait).await.context("the index was created")?;
    match format {
        Format::Json => output.json(&as_json(&index))?,
        Format::Table => {
            let state = if is_built(&index) { "ready" } else { "being built; see 'afdg index list'" };
            output.prose(format_args!("the index of {agent_type} on {path} is {state}"))?;
        }
    }
    if let Some(warning) = missing_value_warning(&path, &sample(&client, &agent_type, &path).await) {
        tell_prose(warning);
    }
    Ok(())
}

/// Returns the first pages of a search for agents with a value at `path`. Returns none if the search fails.
async fn sample(client: &Client, agent_type: &str, path: &str) -> Vec<SearchAgentsResponse> {
    let r#type = agent_type.to_owned();
    let conditions = vec![format!("{path} != null")];
    let mut search =
        Pages::new(SearchAgentsRequest { r#type, conditions, page_size: 1, ..Default::default() });
    let fetch = async |request| client.agents().search_agents(request).await.map(Response::into_inner);
    let mut pages = Vec::new();
    let mut checked = 0;
    while pages.len() < SAMPLE_PAGES_MAX && checked < SAMPLE_AGENTS_TARGET {
        let Ok(page) = search.next(fetch).await else { return Vec::new() };
        let Some(page) = page else { break };
        checked += page.agents_checked;
        let is_last = page.agents_comparable > 0 || !page.silent_regions.is_empty();
        pages.push(page);
        if is_last {
            break;
        }
    }
    pages
}

fn missing_value_warning(path: &str, pages: &[SearchAgentsResponse]) -> Option<String> {
    let checked: u64 = pages.iter().map(|page| page.agents_checked).sum();
    (checked > 0 && pages.iter().all(|page| page.agents_comparable == 0)).then(|| {
        format!(
            "warning: {path} was not found in a sample of {}; 'afdg agent inspect TYPE/KEY' shows the entities and \
             fields of an agent, and 'afdg index drop' deletes a mistyped index",
            counted(checked, "agent")
        )
    })
}

async fn await_build(
    client: &Client,
    agent_type: &str,
    path: &str,
    wait: NoWaitArgs,
) -> anyhow::Result<Index> {
    let mut waiting = Waiting::begin(wait.timeout);
    loop {
        let Some(indexes) = waiting.tolerate(fetch(client, agent_type).await).await? else { continue };
        let index = indexes.into_iter().find(|index| index.path == path);
        let index = index.context("it was dropped meanwhile; see 'afdg audit list'")?;
        if wait.no_wait || is_built(&index) {
            return Ok(index);
        }
        let mut state = vec![format!("built in {} of {} regions", index.regions_built, index.regions)];
        state.extend(Gaps { silent: index.silent_regions }.describe());
        waiting.pause(&state.join("; ")).await?;
    }
}

async fn drop_index(target: Target, output: &mut Output) -> anyhow::Result<()> {
    let Target { agent_type, path, change, endpoint, output: OutputArgs { output: format } } = target;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    check_names(&client, "", &agent_type, "").await?;
    let request = DropIndexRequest { r#type: agent_type.clone(), path: path.clone(), actor, reason };
    let dropped = client.indexes().drop_index(request).await;
    response_of_change(dropped, &client, "drop the index")?;
    match format {
        Format::Json => output.json(&json!({"type": agent_type, "path": path, "state": "dropped"}))?,
        Format::Table => output.prose(format_args!("the index of {agent_type} on {path} is dropped"))?,
    }
    Ok(())
}

fn table(indexes: &[Index]) -> Table {
    Table::of(indexes)
        .column("TYPE", |index| &index.r#type)
        .column("PATH", |index| &index.path)
        .column("STATE", state_of)
        .tinted(|index| if is_built(index) { Tone::Good } else { Tone::Warning })
        .column("#REGIONS", |index| format!("{}/{}", index.regions_built, index.regions))
        .column("DECLARED", |index| if index.is_declared { "yes" } else { "no" })
        .build()
}

fn is_built(index: &Index) -> bool {
    index.silent_regions.is_empty() && index.regions_built >= index.regions.max(1)
}

fn state_of(index: &Index) -> &'static str {
    if is_built(index) {
        "ready"
    } else if index.silent_regions.is_empty() {
        "building"
    } else {
        "unknown"
    }
}

fn as_json(index: &Index) -> Value {
    json!({
        "type": index.r#type, "path": index.path, "state": state_of(index), "is_declared": index.is_declared,
        "regions_built": index.regions_built, "regions": index.regions, "silent_regions": index.silent_regions,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_ready_only_if_all_regions_say_so() {
        let state = |regions_built, regions, silent_regions| {
            state_of(&Index { regions_built, regions, silent_regions, ..Default::default() })
        };
        assert_eq!(state(3, 3, vec![]), "ready");
        assert_eq!([state(2, 3, vec![]), state(0, 0, vec![])], ["building"; 2]);
        assert_eq!(state(2, 2, vec![3]), "unknown");
    }

    #[test]
    fn a_path_is_suspect_if_there_are_agents_and_none_has_it() {
        let page = |agents_checked, agents_comparable| SearchAgentsResponse {
            agents_checked,
            agents_comparable,
            ..Default::default()
        };
        let warning = missing_value_warning("totl", &[page(2, 0), page(3, 0)]).unwrap();
        assert!(warning.contains("totl was not found in a sample of 5 agents"), "{warning}");
        assert_eq!(missing_value_warning("total", &[page(2, 0), page(1, 1)]), None);
        assert_eq!(missing_value_warning("total", &[page(0, 0)]), None);
    }
}

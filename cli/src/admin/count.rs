//! `afdg agent count`: the number of agents of each type.

use super::{check_names, pager::Pager};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_read},
    output::{Output, Table, grouped},
};
use afdg_proto::pb::admin::ListAgentsRequest;
use afdg_runtime::process;
use afdg_types::limits::LIST_AGENTS_MAX;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Args, Debug)]
#[command(after_help = "Reads the key of each agent that has data, so the time grows with their number.
Agents that are created or deleted meanwhile may or may not be counted.

Example:
  afdg agent count --type bank.v1.Account -o json | jq .total")]
pub struct CountArgs {
    /// Only agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: CountArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    let request = ListAgentsRequest {
        r#type: args.agent_type.clone(),
        page_size: LIST_AGENTS_MAX,
        ..Default::default()
    };
    let mut pager = Pager::new(request);
    let mut types = BTreeMap::<String, u64>::new();
    while let Some(page) = pager.next(async |request| client.agents().list_agents(request).await).await {
        for agent in response_of_read(page, &client, "count agents")?.agents {
            *types.entry(agent.split('/').next().unwrap_or_default().to_owned()).or_default() += 1;
        }
    }
    // A number that lacks regions would be wrong.
    pager.gaps.check()?;
    if types.is_empty() {
        check_names(&client, "", &args.agent_type, "").await?;
    }
    let total: u64 = types.values().sum();
    match args.output.output {
        Format::Json => output.json(&json!({"total": total, "types": types}))?,
        Format::Table => {
            let rows = types.iter().map(|(name, count)| (name.as_str(), *count)).chain([("total", total)]);
            let table = Table::of(rows)
                .column("TYPE", |(name, _)| name)
                .column("#AGENTS", |(_, count)| grouped(count))
                .build();
            output.table(&table)?;
        }
    }
    Ok(process::EXIT_OK)
}

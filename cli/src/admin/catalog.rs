//! `afdg catalog`: the servers that store the cluster's nodes, regions and settings.

use super::{
    listing::Listing,
    members::{Progress, UnlessDownArgs, WaitArgs, wait},
    topology,
};
use crate::{
    arguments::{ActorArgs, EndpointArgs, ListArgs},
    client::{Client, response_of_change},
    output::{Output, Table, Tone, or_dash},
};
use afdg_proto::pb::admin::{CatalogServer, RemoveCatalogServerRequest};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use serde_json::json;
use std::num::NonZero;

#[derive(Args, Debug)]
pub struct CatalogArgs {
    #[command(subcommand)]
    command: CatalogCommand,
}

#[derive(Subcommand, Debug)]
enum CatalogCommand {
    /// List the catalog servers
    List(ListArgs),
    /// Remove catalog servers, so that they can be stopped
    #[command(after_help = "Examples:
  afdg catalog remove 5 --reason 'fewer machines' --wait
  afdg catalog remove --above 3 --reason 'fewer machines' --wait

To add a catalog server, start it: see docs/operate/scaling.md. A removed server
joins again if it is started again.")]
    Remove(RemoveArgs),
}

#[derive(Args, Debug)]
struct RemoveArgs {
    /// Id of the server
    #[arg(required_unless_present = "above")]
    server: Option<u64>,
    /// Remove all servers with a higher id than this one, if there are any
    #[arg(long, value_name = "ID", conflicts_with = "server")]
    above: Option<u64>,
    #[command(flatten)]
    unless_down: UnlessDownArgs,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub async fn run(args: CatalogArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        CatalogCommand::List(args) => {
            let servers = topology::status(&Client::connect(&args.endpoint).await?).await?.catalog;
            Listing::array(&table, &as_json).print(servers, args.output.output, output)?;
        }
        CatalogCommand::Remove(args) => remove(args, output).await?,
    }
    Ok(process::EXIT_OK)
}

async fn remove(args: RemoveArgs, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = args.actor.checked()?;
    let asking = async {
        let client = Client::connect(&args.endpoint).await?;
        Ok((topology::status(&client).await?.catalog, client))
    };
    let Some((known, client)) = args.unless_down.tolerate(asking.await)? else { return Ok(()) };
    let removed: Vec<u64> = match (args.server, args.above) {
        (Some(server), _) => vec![server],
        (None, above) => known.iter().map(|server| server.id).filter(|id| Some(*id) > above).collect(),
    };
    for server in &removed {
        let request =
            RemoveCatalogServerRequest { server: *server, actor: actor.clone(), reason: reason.clone() };
        let done = client.cluster().remove_catalog_server(request).await;
        response_of_change(done, &client, format_args!("remove catalog server {server}"))?;
        output.line(format_args!("removing catalog server {server}"))?;
    }
    if removed.is_empty() {
        output.line("there is no such catalog server")?;
    }
    if removed.is_empty() || !args.wait.is_wanted() {
        return Ok(());
    }
    let look = || async {
        let members = topology::status(&client).await?.catalog;
        let left = members.iter().filter(|server| removed.contains(&server.id)).count();
        Ok(if left == 0 {
            Progress::Done
        } else {
            Progress::GoesOn(format!("{left} servers are still members"))
        })
    };
    wait("the removal", args.wait.timeout(), output, look).await?;
    Ok(output.line("done")?)
}

/// Returns a table of the catalog's servers.
pub fn table(servers: &[CatalogServer]) -> Table {
    Table::of(servers)
        .column("CATALOG", |server| server.id)
        .column("ADDRESS", |server| &server.address)
        .column("ROLE", |server| &server.state)
        .tinted(|server| Tone::bad_if(server.state == "silent"))
        .column("#APPLIED", |server| or_dash(NonZero::new(server.applied_index)))
        .build()
}

pub fn as_json(server: &CatalogServer) -> serde_json::Value {
    let applied_index = (server.applied_index > 0).then_some(server.applied_index);
    json!({"id": server.id, "address": server.address, "leader": server.leader, "state": server.state,
           "applied_index": applied_index, "clock_ahead_ms": server.clock_ahead_ms})
}

//! `afdg cluster`: the servers, cluster settings and the format version.

use super::{
    purge::{self, PurgeArgs},
    rule, servers,
    settings::{Change, changed, print_settings, sorted_changes},
    shifts, topology,
};
use crate::{
    arguments::{ActorArgs, DryRunArgs, EndpointArgs, Format, ListArgs, OutputArgs},
    client::{Client, response_of_change, response_of_read},
    output::Output,
};
use afdg_proto::pb::admin::{ListSettingsRequest, SetSettingsRequest, UpgradeClusterRequest};
use afdg_runtime::process;
use afdg_types::ClusterSetting;
use clap::{Args, Subcommand};
use serde_json::json;

#[derive(Args, Debug)]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand, Debug)]
enum ClusterCommand {
    /// List all servers with their versions and workers
    Servers(ListArgs),
    /// List all cluster settings with their meanings
    Settings(ListArgs),
    /// Change cluster settings on all servers
    #[command(
        after_help = "Examples:\n  afdg cluster set ids_kept_s=172800 --reason 'callers retry for two days'\n  \
                            afdg cluster set ids_kept_s=default --reason 'callers retry for one day'"
    )]
    Set(SetArgs),
    /// Remove the bytes of deleted data from the files of all nodes now
    #[command(after_help = "Without this command, they leave the files within a week. Each node rewrites
all its rows while calls continue, and needs free space of about twice their
size. If the command is interrupted, run it again.

Examples:
  afdg agent delete shop.v1.Customer/17 --reason 'she has left'
  afdg cluster purge --reason 'she has asked for it'")]
    Purge(PurgeArgs),
    /// Turn on the features of a new version of AFDG, once all servers run it
    #[command(after_help = "This raises the cluster's format version. Afterwards, servers can't be rolled
back to an earlier version of AFDG.

Examples:
  afdg cluster upgrade --dry-run
  afdg cluster upgrade --reason 'stable for a week'")]
    Upgrade(UpgradeArgs),
}

#[derive(Args, Debug)]
struct UpgradeArgs {
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
struct SetArgs {
    /// Setting and its new value; 'default' resets the setting
    #[arg(value_name = "NAME=VALUE", required = true, value_parser = |text: &str| changed(text, ClusterSetting::check))]
    settings: Vec<Change>,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Explains the `*` in the table of settings.
const LEGEND: &str = "* set by 'afdg cluster set'; NAME=default resets it";

pub async fn run(args: ClusterArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        ClusterCommand::Settings(args) => {
            let client = Client::connect(&args.endpoint).await?;
            let listed = client.cluster().list_settings(ListSettingsRequest {}).await;
            let settings = response_of_read(listed, &client, "list the cluster settings")?.settings;
            print_settings(settings, LEGEND, args.output.output, output)?;
        }
        ClusterCommand::Servers(args) => return servers::run(args, output).await,
        ClusterCommand::Purge(args) => return purge::run(args, output).await,
        ClusterCommand::Upgrade(args) => return upgrade(args, output).await,
        ClusterCommand::Set(args) => {
            let (actor, reason) = args.actor.checked()?;
            let (set, reset) = sorted_changes(args.settings)?;
            let client = Client::connect(&args.endpoint).await?;
            let done = client.cluster().set_settings(SetSettingsRequest { set, reset, actor, reason }).await;
            let settings = response_of_change(done, &client, "change the cluster settings")?.settings;
            print_settings(settings, LEGEND, args.output.output, output)?;
        }
    }
    Ok(process::EXIT_OK)
}

async fn upgrade(args: UpgradeArgs, output: &mut Output) -> anyhow::Result<u8> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let done = client.cluster().upgrade_cluster(UpgradeClusterRequest { dry_run, actor, reason }).await;
    let done = response_of_change(done, &client, "upgrade the cluster")?;
    let before = done.format_version_before;
    let after = done.format_version_after;
    match args.output.output {
        Format::Json => output.json(&json!({"before": before, "after": after, "dry_run": dry_run}))?,
        Format::Table if before == after => {
            output.line(format_args!("The format version is {after} already."))?
        }
        Format::Table => {
            let verb = if dry_run { "Would raise" } else { "Raised" };
            output.line(format_args!("{verb} the format version from {before} to {after}."))?;
            if let Some(openness) = rule::openness(&client, if dry_run { before } else { after }).await {
                output.prose(format_args!("The grid is {openness}. See 'afdg rule --help'."))?;
            }
            // The advice is optional, so a failure to read the status does not fail the command.
            if let Some(surplus) =
                topology::status(&client).await.ok().as_ref().and_then(shifts::surplus_of_regions)
            {
                output.prose(format_args!("{surplus}. {}", shifts::MERGE_ADVICE))?;
            }
        }
    }
    Ok(process::EXIT_OK)
}

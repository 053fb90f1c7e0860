//! `afdg restore`: restores a backup into a new cluster.

use super::{
    backup::{LocationArgs, load, warn_if_partial},
    rule,
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::Client,
    failure::tell_prose,
    output::{Output, grouped},
};
use afdg_backup::{Actor, Manifest, RestoreOptions, Restored};
use afdg_proto::rules::rules_from_wire;
use afdg_runtime::process;
use anyhow::Context;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
#[command(after_help = "The cluster must run and have no data. It may have any number of nodes and
regions. It refuses messages until the restore has finished. If the command is
interrupted, run it again.

Examples:
  afdg restore s3://bucket/grid --dry-run
  afdg restore s3://bucket/grid --reason 'the data centre has burnt down'")]
pub struct RestoreArgs {
    #[command(flatten)]
    location: LocationArgs,
    /// Id of the backup [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Don't add the backup's access rules to the cluster
    #[arg(long)]
    skip_rules: bool,
    /// Continue although the cluster lacks agent types of the backup; messages to them fail
    #[arg(long)]
    allow_missing_types: bool,
    /// Continue although the backup lacks regions; their agents and partitions start empty
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: RestoreArgs, output: &mut Output) -> anyhow::Result<u8> {
    let RestoreArgs { skip_rules, allow_missing_types, allow_partial, .. } = args;
    let (dry_run, (actor, reason)) = (args.change.dry_run, args.change.checked()?);
    let options = RestoreOptions {
        actor: Actor { actor, reason },
        dry_run,
        skip_rules,
        allow_missing_types,
        allow_partial,
    };
    let repository = args.location.open()?;
    let manifest = load(&repository, args.backup).await?;
    let client = Client::connect(&args.endpoint).await?;
    if !skip_rules {
        note_open_rules(&client, &manifest).await?;
    }
    let grid = client.for_backups();
    let (id, rows) = (&manifest.id, manifest.rows());
    let restored = afdg_backup::restore(&grid, &repository, &manifest, &options).await;
    let was_restored = restored.with_context(|| format!("can't restore {id}"))? == Restored::Before;
    warn_if_partial(&manifest);
    match args.output.output {
        Format::Json => output
            .json(&json!({"id": id, "rows": rows, "dry_run": dry_run, "was_restored": was_restored,
 "missing_regions": manifest.missing_regions()}))?,
        Format::Table if was_restored => {
            output.line(format_args!("{id} was restored before; nothing was changed."))?
        }
        Format::Table => {
            let verb = if dry_run { "Would restore" } else { "Restored" };
            output.line(format_args!("{verb} {id} with {} rows.", grouped(rows)))?;
        }
    }
    Ok(process::EXIT_OK)
}

/// Says what becomes of the backup's rules that open a grid to callers without credentials.
async fn note_open_rules(client: &Client, manifest: &Manifest) -> anyhow::Result<()> {
    let backed_up = rules_from_wire(manifest.snapshot.rules.clone());
    for (_, open) in backed_up.iter().filter(|(_, rule)| rule.opens_grid()) {
        let fate = match rule::list(client).await?.rules.is_empty() {
            true => "keeps this grid open to everyone",
            false => "is not restored, because it opens a grid to everyone",
        };
        tell_prose(format_args!("warning: the backup's rule '{open}' {fate}"));
    }
    Ok(())
}

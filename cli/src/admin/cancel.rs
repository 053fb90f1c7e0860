//! `afdg region cancel`: stops the move, split or merge of a region.

use super::topology;
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::{CallFailure, Client, response_of},
    output::Output,
};
use afdg_proto::pb::admin::CancelRegionChangesRequest;
use afdg_types::Feature;
use anyhow::ensure;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct CancelArgs {
    /// Id of the region
    region: u64,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: CancelArgs, output: &mut Output) -> anyhow::Result<()> {
    let (region, dry_run, (actor, reason)) = (args.region, args.change.dry_run, args.change.checked()?);
    let client = Client::connect(&args.endpoint).await?;
    // Servers of an earlier version could not explain their refusal.
    let (version, needed) =
        (topology::status(&client).await?.format_version, Feature::Cancellations.version());
    ensure!(
        version >= needed,
        "cancelling needs format version {needed}, and the cluster has {version}: update all servers, then run \
         'afdg cluster upgrade'"
    );
    let request = CancelRegionChangesRequest { region, dry_run, actor, reason };
    let done = client.cluster().cancel_region_changes(request).await;
    let done = done.map_err(|status| CallFailure::of_change(&status));
    let cancelled =
        response_of(done, &client, format_args!("cancel the changes of region {region}"))?.cancelled;
    if args.output.output == Format::Json {
        return Ok(output.json(&json!({"region": region, "dry_run": dry_run, "cancelled": cancelled}))?);
    }
    for change in cancelled {
        output.prose(format_args!("{change} {} cancelled", if dry_run { "would be" } else { "is" }))?;
    }
    Ok(())
}

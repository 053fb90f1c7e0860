//! `afdg region cancel`: stops the move, split or merge of a region.

use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_change},
    output::Output,
};
use afdg_proto::pb::admin::CancelRegionChangesRequest;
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
    let region = args.region;
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let request = CancelRegionChangesRequest { region, dry_run, actor, reason };
    let done = client.cluster().cancel_region_changes(request).await;
    let cancelled =
        response_of_change(done, &client, format_args!("cancel the changes of region {region}"))?.cancelled;
    if args.output.output == Format::Json {
        return Ok(output.json(&json!({"region": region, "dry_run": dry_run, "cancelled": cancelled}))?);
    }
    for change in cancelled {
        output.prose(format_args!("{change} {} cancelled", if dry_run { "would be" } else { "is" }))?;
    }
    Ok(())
}

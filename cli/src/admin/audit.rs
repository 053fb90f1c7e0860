//! `afdg audit`: the audit log of changes by operators.

use super::listing::{Found, Listing};
use crate::{
    arguments::{EndpointArgs, OutputArgs},
    client::Client,
    output::{Output, Table, utc},
};
use afdg_proto::pb::admin::{AuditRecord, ListAuditRequest};
use clap::{Args, Subcommand};
use serde_json::json;

const LISTING: Listing<AuditRecord> = Listing::array(&table, &as_json)
    .when_cut(|shown| format!("only the latest {shown} are shown; raise --limit to list more"));

#[derive(Args, Debug)]
pub struct AuditArgs {
    #[command(subcommand)]
    command: AuditCommand,
}

#[derive(Subcommand, Debug)]
enum AuditCommand {
    /// List the latest changes, newest first
    #[command(after_help = "The catalog keeps records for 90 days. Catalog servers also write each
record to their logs.")]
    List {
        /// Maximum number of records
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
}

pub async fn run(args: AuditArgs, output: &mut Output) -> anyhow::Result<u8> {
    let AuditCommand::List { limit, endpoint, output: OutputArgs { output: format } } = args.command;
    let client = Client::connect(&endpoint).await?;
    // One more shows whether there are more.
    let request = ListAuditRequest { limit: limit.saturating_add(1), page_token: String::new() };
    let send = async |request| client.cluster().list_audit(request).await;
    LISTING.print(
        Found::fetch(&client, "read the audit log", request, limit as usize, send).await?,
        format,
        output,
    )
}

fn table(records: &[AuditRecord]) -> Table {
    Table::of(records)
        .column("#INDEX", |record| record.index)
        .column("TIME (UTC)", |record| utc(record.at_ms))
        .column("ACTOR", |record| &record.actor)
        .column("ACTION", |record| &record.action)
        .column("REASON", |record| &record.reason)
        .build()
}

fn as_json(record: &AuditRecord) -> serde_json::Value {
    json!({
        "index": record.index, "at_ms": record.at_ms, "at": utc(record.at_ms), "actor": record.actor,
        "action": record.action, "reason": record.reason,
    })
}

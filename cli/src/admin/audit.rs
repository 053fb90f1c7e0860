//! `afdg audit`: the audit log of changes by operators.

use super::listing::Listing;
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_read},
    failure::tell,
    output::{Output, Table, utc},
};
use afdg_proto::pb::admin::{AuditRecord, ListAuditRequest};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use serde_json::json;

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
    let limit = limit as usize;
    let send = async |request| client.cluster().list_audit(request).await;
    let records = Listing::new(request).items(limit, send).await;
    let mut records = response_of_read(records, &client, "read the audit log")?;
    let has_more = records.len() > limit;
    records.truncate(limit);
    match format {
        Format::Json => output.json(&records.iter().map(as_json).collect::<Vec<_>>())?,
        Format::Table => {
            let mut table = Table::new(&["#INDEX", "TIME (UTC)", "ACTOR", "ACTION", "REASON"]);
            for record in records {
                let at = utc(record.at_ms);
                table.row([record.index.to_string(), at, record.actor, record.action, record.reason]);
            }
            output.table(&table)?;
        }
    }
    if has_more {
        tell(format_args!("only the latest {limit} are shown; raise --limit to list more"));
    }
    Ok(process::EXIT_OK)
}

fn as_json(record: &AuditRecord) -> serde_json::Value {
    json!({
        "index": record.index, "at_ms": record.at_ms, "at": utc(record.at_ms), "actor": record.actor,
        "action": record.action, "reason": record.reason,
    })
}

//! `afdg topic export`: writes each record once to a folder or bucket. ADR 0044 has the reasons.
//!
//! Records wait in the topic, not in memory: a partition is read only when its next object is due.
//!
//! | file | content |
//! | --- | --- |
//! | `exporter` | watches the topic, and waits out failures |
//! | `partitions` | runs one writer per partition |
//! | `writer` | decides when a partition's next object is due, and reads and writes it |
//! | `lines` | the JSON of a record |
//! | `report` | output and warnings |

mod exporter;
mod lines;
mod partitions;
mod report;
mod writer;

use crate::{
    arguments::{self, EndpointArgs, OutputArgs},
    client::Client,
    failure::Usage,
    output::Output,
};
use afdg_backup::archive::{Archive, ArchiveError};
use afdg_runtime::process::TerminationSignals;
use clap::Args;
use exporter::Exporter;
use report::Report;
use std::{future::pending, time::Duration};

#[derive(Args, Debug)]
#[command(after_help = "The objects are LOCATION/NAME-ID/PARTITION/START.jsonl, with the lines of
'afdg topic read -o json'. Each export continues after the last object, also
after a crash or while another one runs. So keep each partition's last object.

Examples:
  afdg topic export orders --to archive/
  afdg topic export orders --to s3://bucket/archive --follow

For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For other
stores with the same API, set AWS_ENDPOINT too.")]
pub struct ExportArgs {
    /// Name of the topic
    topic: String,
    /// Where to write: a folder, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "LOCATION")]
    to: String,
    /// Export new records until Ctrl-C, and wait out failures of the grid or the store
    #[arg(short, long)]
    follow: bool,
    /// Longest wait of a new record before its object is written
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = arguments::duration)]
    write_within: Duration,
    /// Continue with a warning if records were deleted before they were exported
    #[arg(long)]
    skip_deleted: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: ExportArgs, output: &mut Output) -> anyhow::Result<()> {
    let signals = args.follow.then(TerminationSignals::listen).transpose()?;
    let archive = Archive::open(&args.to).map_err(usage_if_invalid)?;
    let client = Client::connect(&args.endpoint).await?;
    let report = Report::new(&args, output);
    let exporter = Exporter::new(&args, &client, &archive, &report).await?;
    let stop_at_signal = async {
        if let Some(signals) = signals {
            signals.first().await;
            report.note("writing the remaining records; a second signal stops at once, and loses nothing");
            exporter.stop();
        }
        pending().await
    };
    tokio::select! {
        result = Box::pin(partitions::run(&exporter)) => result?,
        () = stop_at_signal => {}
    }
    Ok(report.summary()?)
}

fn usage_if_invalid(error: ArchiveError) -> anyhow::Error {
    match error {
        ArchiveError::Invalid(what) => Usage(what).into(),
        other => other.into(),
    }
}

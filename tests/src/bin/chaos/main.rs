//! Chaos test: clients call a grid of real processes (three catalog servers, four region nodes and two
//! extensions) while processes are killed and frozen, networks cut, clocks changed, disks filled and lost, and
//! replicas moved. Every call is recorded. At the end, the history of each agent must be linearizable.
//!
//! ```text
//! cargo run --release -p afdg-tests --bin chaos -- --minutes 10 --seed 1
//! ```
//!
//! If this program runs as root, or users may create namespaces, the whole run takes place in separate
//! namespaces ([`enclosure`]). Otherwise, faults that need namespaces are left out and reported.
//!
//! Exit codes: 0 without a violation, 1 with one, and 2 if the run has no result.

mod arguments;
mod backups;
mod caller;
mod check;
mod enclosure;
mod history;
mod nemesis;
mod network;
mod node;
mod probes;
mod report;
mod rights;
mod run;
mod shim;
mod small_disk;
mod workload;

use afdg_tests::afdg;
use arguments::Arguments;
use clap::Parser;
use enclosure::Place;
use std::{io::Write, process::ExitCode};

const EXIT_VIOLATION: u8 = 1;
/// The run could not start, or was interrupted before its checks.
const EXIT_NO_RESULT: u8 = 2;

#[tokio::main]
async fn main() -> ExitCode {
    // The grid's region nodes are processes of this program too.
    if node::is_region_node() {
        return node::run().await;
    }
    match Box::pin(chaos()).await {
        Ok(code) => code,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            ExitCode::from(EXIT_NO_RESULT)
        }
    }
}

async fn chaos() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let afdg = afdg::find(arguments.afdg.as_deref())?;
    let place = match enclosure::enter().await? {
        Place::Ended(status) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            return Ok(ExitCode::from(code.unwrap_or(EXIT_NO_RESULT)));
        }
        place => place,
    };
    tokio::select! {
        report = run::run(&arguments, &afdg, &place) => {
            let report = report?;
            std::io::stdout().write_all(report.to_string().as_bytes())?;
            for page in report.write_pages(&arguments.report)? {
                writeln!(std::io::stdout(), "see {}", page.display())?;
            }
            Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::from(EXIT_VIOLATION) })
        }
        told = enclosure::told_to_end(&place) => {
            told?;
            anyhow::bail!("the run was interrupted, so nothing was checked")
        }
    }
}

//! Chaos test: clients call a grid of real processes (three catalog servers, four region nodes and two
//! extensions) while processes are killed and frozen, networks cut, clocks changed, disks filled and lost, and
//! replicas moved. Meanwhile, regions are split and merged. Every call is recorded. At the end, the history of each
//! agent must be linearizable, records and workflows must have taken effect once, and an index must match the data.
//!
//! ```text
//! cargo run --release -p afdg-tests -- chaos --minutes 10 --seed 1
//! ```
//!
//! If this program runs as root, or users may create namespaces, the whole run takes place in separate
//! namespaces ([`enclosure`]). Otherwise, faults that need namespaces are left out and reported. So are those that need
//! a missing `ip`, `iptables` or `cc`, and the agents in Python if no interpreter has the SDK.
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
mod probes;
mod progress;
mod report;
mod rights;
mod run;
mod shim;
mod small_disk;
mod workload;

pub use arguments::Arguments;

use afdg_tests::afdg;
use enclosure::Place;
use std::{io::Write, process::ExitCode};

const EXIT_VIOLATION: u8 = 1;
/// The run could not start, or was interrupted before its checks.
const EXIT_NO_RESULT: u8 = 2;

pub async fn main(arguments: Arguments) -> ExitCode {
    match Box::pin(chaos(arguments)).await {
        Ok(code) => code,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            ExitCode::from(EXIT_NO_RESULT)
        }
    }
}

async fn chaos(arguments: Arguments) -> anyhow::Result<ExitCode> {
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

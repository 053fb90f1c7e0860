//! `afdg test-grid`: the grid in memory behind the tests of the SDKs for Python and TypeScript.

use crate::failure::{Usage, usage};
use afdg_process::environment;
use afdg_runtime::process;
use afdg_worker::test_grid::{TestOptions, serve};
use clap::Args;
use std::{io::IsTerminal, path::PathBuf};
use tokio::signal::unix::{SignalKind, signal};

/// Shows the lines of handlers, and the grid's warnings.
const LOG_FILTER_DEFAULT: &str = "warn,handler=info";

#[derive(Args, Debug)]
pub struct TestGridArgs {
    /// Run each turn twice, and report differences
    #[arg(long)]
    twice: bool,
    /// Folder with the .proto files of the test's agents
    #[arg(long, value_name = "DIR")]
    proto: Option<PathBuf>,
}

pub async fn run(args: TestGridArgs) -> anyhow::Result<u8> {
    if std::io::stdin().is_terminal() {
        return usage("only tests start this command; use TestGrid in Python, or testGrid in TypeScript");
    }
    // Ctrl-C in the test's debugger reaches the whole process group. The grid ends with its input instead.
    let _ignored = signal(SignalKind::interrupt())?;
    let filter = std::env::var(environment::LOG).ok().filter(|filter| !filter.is_empty());
    process::init_tracing(filter.as_deref().unwrap_or(LOG_FILTER_DEFAULT), false).map_err(Usage)?;
    let options = TestOptions { twice: args.twice, proto: args.proto };
    let is_valid = serve(tokio::io::stdin(), tokio::io::stdout(), options).await?;
    Ok(if is_valid { process::EXIT_OK } else { process::EXIT_USAGE })
}

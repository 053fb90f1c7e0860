//! `afdg dev`: a development grid with the agents of files, or with the examples. Authors' programs run the same code.

use crate::server::agents::ExampleArgs;
use afdg_runtime::process;
use clap::Args;
use std::path::PathBuf;

const EXAMPLE_CALL: &str = r#"bank.v1.Account/alice Deposit '{"cents":500}'"#;

#[derive(Args, Debug)]
#[command(after_help = "With files, the grid hosts their agents. It writes their .proto files, and
reloads the code when a source file in their folders changes.

Without files, it hosts the example agents: counter.v1.Counter,
counter.v1.Fanout, bank.v1.Account, shop.v1.Customer, order.v1.Order,
order.v1.Product, order.v1.Account and order.v1.Inbox. For a project with your
own agents, see `afdg new`.

Examples:
  afdg dev
  afdg dev wallet.py shop.ts                               # your own agents
  afdg dev --data ./grid                                   # keep the data
  afdg dev --example retail                                # with subscriptions
  afdg dev --http-listen 127.0.0.1:7470                    # JSON over HTTP
  afdg dev --listen 127.0.0.1:0 --ready-file ready.json    # for scripts

ctrl-c or SIGTERM stops the grid. Its last line on standard error is then
'stopped (SIGINT)' or 'stopped (SIGTERM)'.")]
pub struct DevArgs {
    /// Files with agents in Python or TypeScript
    #[arg(value_name = "FILE", group = afdg_program::dev::DevArgs::HTTP_PORT)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    grid: afdg_program::dev::DevArgs,
    #[command(flatten)]
    agents: ExampleArgs,
}

pub async fn run(args: DevArgs) -> anyhow::Result<u8> {
    let grid = args.grid.with_files(args.files);
    let agents = args.agents.host(grid.has_files());
    afdg_program::dev::run(grid, agents, Some(EXAMPLE_CALL)).await?;
    Ok(process::EXIT_OK)
}

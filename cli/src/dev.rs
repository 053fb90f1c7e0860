//! `afdg dev`: a development grid with the example agents. Authors' programs run the same code with their agents.

use crate::server::agents::ExampleArgs;
use afdg_runtime::process;
use clap::Args;

const EXAMPLE_CALL: &str = r#"bank.v1.Account/alice Deposit '{"cents":500}'"#;

#[derive(Args, Debug)]
#[command(after_help = "The grid hosts the example agents: counter.v1.Counter, counter.v1.Fanout,
bank.v1.Account, shop.v1.Customer, order.v1.Order, order.v1.Product,
order.v1.Account and order.v1.Inbox. For your own agents, see `afdg new`.

Examples:
  afdg dev
  afdg dev --data ./grid                                   # keep the data
  afdg dev --example retail                                # with subscriptions
  afdg dev --http-listen 127.0.0.1:7470                    # JSON over HTTP
  afdg dev --listen 127.0.0.1:0 --ready-file ready.json    # for scripts

ctrl-c or SIGTERM stops the grid. Its last line on standard error is then
'stopped (SIGINT)' or 'stopped (SIGTERM)'.")]
pub struct DevArgs {
    #[command(flatten)]
    grid: afdg_program::dev::DevArgs,
    #[command(flatten)]
    agents: ExampleArgs,
}

pub async fn run(args: DevArgs) -> anyhow::Result<u8> {
    afdg_program::dev::run(args.grid, args.agents.host(), Some(EXAMPLE_CALL)).await?;
    Ok(process::EXIT_OK)
}

//! `afdg stuck-turn`: stuck turns, which have called other agents and can't finish.

use super::dead_letter::{Kind, ListArgs, SettleArgs, list, settle, show};
use crate::{
    arguments::{EndpointArgs, OutputArgs},
    client::Client,
    output::Output,
};
use afdg_proto::pb::admin::settle_dead_letters_request::Action;
use clap::{Args, Subcommand};

#[derive(Args, Debug)]
pub struct StuckTurnArgs {
    #[command(subcommand)]
    command: StuckTurnCommand,
}

#[derive(Subcommand, Debug)]
enum StuckTurnCommand {
    /// List stuck turns
    #[command(after_help = "Examples:
  afdg stuck-turn list --type bank.v1.Account
  afdg stuck-turn list -o json

With -o json, prints one JSON object per line.")]
    List {
        /// Maximum number of stuck turns; 0 lists all
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        args: ListArgs,
    },
    /// Show a stuck turn with its calls and its request as JSON
    #[command(
        after_help = "Example:\n  afdg stuck-turn show 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33@bank.v1.Account/bob"
    )]
    Show {
        /// Name, as printed by 'afdg stuck-turn list'
        name: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Run stuck turns again; their calls have no second effect
    #[command(after_help = "Stuck turns also run again whenever their region gets another leader.

Example:
  afdg stuck-turn retry --type bank.v1.Account --reason 'the new program runs'")]
    Retry(SettleArgs),
    /// End stuck turns with an error; the effects of their calls remain
    #[command(after_help = "Before you abandon a turn, undo the effects of its calls. 'show' lists them.

Example:
  afdg stuck-turn abandon --agent bank.v1.Account/alice --reason 'refunded'")]
    Abandon(SettleArgs),
}

pub async fn run(args: StuckTurnArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        StuckTurnCommand::List { limit, args } => list(args, limit, Kind::StuckTurn, output).await,
        StuckTurnCommand::Show { name, endpoint, output: OutputArgs { output: format } } => {
            let client = Client::connect(&endpoint).await?;
            show(&client, Kind::StuckTurn, &name, format, output).await
        }
        StuckTurnCommand::Retry(args) => settle(args, Kind::StuckTurn, Action::Retry, output).await,
        StuckTurnCommand::Abandon(args) => settle(args, Kind::StuckTurn, Action::Drop, output).await,
    }
}

//! `afdg subscription`: the subscriptions of agent types to topics.

mod change;
mod order;
mod rebuild;
mod show;

use crate::{
    arguments::{EndpointArgs, OutputArgs},
    client::{Client, response_of_read},
    output::Output,
};
use afdg_proto::pb::admin::{ListSubscriptionsRequest, Subscription};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use tonic::IntoRequest;

#[derive(Args, Debug)]
#[command(after_help = "A subscription delivers the records of a topic to the agents of one type. The
type declares it with the option (afdg.subscribe).")]
pub struct SubscriptionArgs {
    #[command(subcommand)]
    command: SubscriptionCommand,
}

#[derive(Subcommand, Debug)]
enum SubscriptionCommand {
    /// List subscriptions with their state and lag
    #[command(after_help = "Examples:
  afdg subscription list
  afdg subscription list --topic orders -o json

LAG counts the records that are not delivered yet. PENDING counts delivered
records that wait for their turn, or for a retry.

With -o json, prints one JSON object per line.")]
    List(show::ListArgs),
    /// Show a subscription's methods, and its position in each partition
    #[command(after_help = "Examples:
  afdg subscription describe shop.v1.Spending orders

With -o json, prints one JSON object per line.")]
    Describe(Target),
    /// Stop delivering records to a type
    #[command(after_help = "Examples:
  afdg subscription pause shop.v1.Spending --reason 'a bug in OnPaid'

Returns once no record is delivered any more. Pending records still get their
turns; 'afdg type pause' stops those too.")]
    Pause(change::PauseArgs),
    /// Let paused subscriptions continue
    #[command(after_help = "Examples:
  afdg subscription resume shop.v1.Spending --reason 'the bug is fixed'")]
    Resume(change::PauseArgs),
    /// Move a paused subscription, to repeat or skip records
    #[command(after_help = "Examples:
  afdg subscription seek shop.v1.Spending orders --to 2h --dry-run
  afdg subscription seek shop.v1.Spending --to end --reason 'test data'
  afdg subscription seek shop.v1.Spending --partition 2 --to 118 --reason typo

Pause the subscription first, and resume it afterwards. Records that are
delivered again take effect again. To free a partition whose unread records
were deleted, move only that one: --partition NUMBER --to beginning.")]
    Seek(change::SeekArgs),
    /// Delete all data of a type, and deliver its topics again
    #[command(after_help = "Examples:
  afdg subscription rebuild shop.v1.Spending --dry-run
  afdg subscription rebuild shop.v1.Spending --reason 'new totals' --yes

The topics must still have all their records. Publishers can continue. If the
command is interrupted while the state is 'rebuilding', repeat it.")]
    Rebuild(rebuild::RebuildArgs),
    /// Delete a subscription that its type no longer declares
    #[command(after_help = "Examples:
  afdg subscription delete shop.v1.Spending refunds --reason 'no longer used'")]
    Delete(change::DeleteArgs),
}

#[derive(Args, Debug)]
struct Target {
    /// Name of the agent type
    #[arg(value_name = "TYPE")]
    agent_type: String,
    /// Name of the topic [default: those of the type]
    #[arg(default_value = "", hide_default_value = true)]
    topic: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: SubscriptionArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        SubscriptionCommand::List(args) => show::list(args, output).await,
        SubscriptionCommand::Describe(target) => show::describe(target, output).await,
        SubscriptionCommand::Pause(args) => change::pause(args, true, output).await,
        SubscriptionCommand::Resume(args) => change::pause(args, false, output).await,
        SubscriptionCommand::Seek(args) => change::seek(args, output).await,
        SubscriptionCommand::Rebuild(args) => Box::pin(rebuild::run(args, output)).await,
        SubscriptionCommand::Delete(args) => change::delete(args, output).await,
    }?;
    Ok(process::EXIT_OK)
}

pub async fn fetch(
    client: &Client,
    request: impl IntoRequest<ListSubscriptionsRequest>,
) -> anyhow::Result<Vec<Subscription>> {
    let listed = client.subscriptions().list_subscriptions(request).await;
    Ok(response_of_read(listed, client, "list subscriptions")?.subscriptions)
}

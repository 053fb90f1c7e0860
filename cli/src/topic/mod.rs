//! `afdg topic`: topics and their records.

mod define;
mod export;
mod limits;
mod lines;
mod options;
mod printer;
mod publish;
mod read;
mod registry;
mod retry;
mod screening;
mod show;

pub use limits::parse_size;
pub use options::of as options_of;
pub use registry::{RegistryArgs, decoded_key, fetch_schemas};
pub use retry::retry;
pub use show::{as_json, fetch};

use crate::{arguments::ListArgs, output::Output};
use afdg_runtime::process;
use clap::{Args, Subcommand};

#[derive(Args, Debug)]
#[command(after_help = r#"A topic is a replicated log of records, divided into partitions. Reading
removes nothing.

Examples:
  afdg topic create orders
  afdg topic publish orders --key o1 '{"cents":500}'
  afdg topic read orders --from 10m --max 20
  afdg topic export orders --to s3://bucket/archive --follow
  afdg topic update orders --retain 30d --reason 'monthly report'"#)]
pub struct TopicArgs {
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Subcommand, Debug)]
enum TopicCommand {
    /// Create a topic
    Create(define::CreateArgs),
    /// List topics with their limits
    List(ListArgs),
    /// Show the offsets and sizes of a topic's partitions
    Describe(show::DescribeArgs),
    /// Change the limits and options of a topic, or add partitions
    Update(define::UpdateArgs),
    /// Publish records from arguments or lines of standard input
    Publish(publish::PublishArgs),
    /// Print the records of a topic, or the items of an agent's entity
    Read(read::ReadArgs),
    /// Write each record once to a folder or to S3, as JSON lines
    Export(export::ExportArgs),
    /// Delete a topic with all its records
    Delete(define::DeleteArgs),
}

pub async fn run(args: TopicArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        TopicCommand::Create(args) => define::create(args, output).await,
        TopicCommand::List(args) => show::list(args, output).await,
        TopicCommand::Describe(args) => show::describe(args, output).await,
        TopicCommand::Update(args) => define::update(args, output).await,
        TopicCommand::Publish(args) => publish::run(args, output).await,
        TopicCommand::Read(args) => read::run(args, output).await,
        TopicCommand::Export(args) => export::run(args, output).await,
        TopicCommand::Delete(args) => define::delete(args, output).await,
    }?;
    Ok(process::EXIT_OK)
}

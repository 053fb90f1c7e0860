//! `afdg message`: unfinished messages, finished workflows, and the timeline of one message.

mod commands;
mod describe;
mod history;
mod list;
mod retry;
mod save;
mod summary;
mod timeline;

use crate::{
    client::{Client, response_of_read},
    failure::Usage,
    output::Output,
};
use afdg_proto::pb::admin::{DescribeMessageRequest, DescribeMessageResponse};
use afdg_types::{AgentRef, MessageId};
use clap::{Args, Subcommand};

pub(super) use commands::shell_word;

#[derive(Args, Debug)]
pub struct MessageArgs {
    #[command(subcommand)]
    command: MessageCommand,
}

#[derive(Subcommand, Debug)]
enum MessageCommand {
    /// List unfinished messages, and what they wait for
    List(list::ListArgs),
    /// List finished workflows, newest first
    History(history::HistoryArgs),
    /// Show a message's state, request and timeline
    Describe(describe::DescribeArgs),
    /// Retry a failed send now, instead of after its backoff
    Retry(retry::RetryArgs),
    /// Print a waiting workflow, for a test that replays it with new code
    Save(save::SaveArgs),
}

pub async fn run(args: MessageArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        MessageCommand::List(args) => list::run(args, output).await,
        MessageCommand::History(args) => history::run(args, output).await,
        MessageCommand::Save(args) => save::run(args, output).await,
        MessageCommand::Describe(args) => describe::run(args, output).await,
        MessageCommand::Retry(args) => retry::run(args, output).await,
    }
}

/// Checks an optional agent of the command line, and returns it as a request's field.
pub(super) fn agent_field(agent: Option<&str>) -> anyhow::Result<String> {
    let Some(agent) = agent else { return Ok(String::new()) };
    Ok(agent.parse::<AgentRef>().map_err(|error| Usage(error.to_string()))?.to_string())
}

/// Checks a message id of the command line, and returns it as the grid writes it.
pub(super) fn id_field(id: &str) -> anyhow::Result<String> {
    let wrong = |_| {
        let id = id.escape_debug();
        Usage(format!("'{id}' is not a message id; copy all 36 characters from 'afdg message list'"))
    };
    Ok(id.parse::<MessageId>().map_err(wrong)?.to_string())
}

/// Returns one message. Without an agent, all regions are searched.
async fn fetch(client: &Client, request: DescribeMessageRequest) -> anyhow::Result<DescribeMessageResponse> {
    let found = client.messages().describe_message(request).await;
    response_of_read(found, client, "find the message")
}

#[cfg(test)]
mod tests;

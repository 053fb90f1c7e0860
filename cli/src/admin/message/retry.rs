//! `afdg message retry`.

use super::{agent_field, commands::shell_word, fetch, id_field, list, summary::state_name};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_change},
    failure::{tell, usage},
    output::Output,
};
use afdg_proto::pb::admin::{
    DescribeMessageRequest, MessageState, RetryMessageRequest, describe_message_request::Message,
};
use afdg_runtime::process;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
#[command(
    after_help = "Applies to messages in the state 'retrying'. If the attempt fails, it counts like any other. \
For other states, see 'afdg dead-letter retry' and 'afdg stuck-turn retry'.

Example:
  afdg message retry 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33 --reason 'bug fixed'"
)]
pub struct RetryArgs {
    /// Message id, as printed by 'afdg message list'
    id: String,
    /// Receiver of the message (TYPE/KEY); without it, all regions are searched
    #[arg(long)]
    agent: Option<String>,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: RetryArgs, output: &mut Output) -> anyhow::Result<u8> {
    let message_id = id_field(&args.id)?;
    let agent = agent_field(args.agent.as_deref())?;
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let message = Some(Message::MessageId(message_id.clone()));
    let found = fetch(&client, DescribeMessageRequest { agent, message, ..Default::default() }).await?;
    let message = found.message.unwrap_or_default();
    if let Some(refusal) = refusal(message.state(), &found.letter) {
        return usage(refusal);
    }
    if !message.action.is_empty() {
        let action = message.action.escape_debug();
        return usage(format!("its action '{action}' follows its own retry policy; nothing was done"));
    }
    if dry_run {
        list::LISTING.print(vec![message], args.output.output, output)?;
        tell("1 would be retried");
        return Ok(process::EXIT_OK);
    }
    let request = RetryMessageRequest { agent: message.agent, message_id, actor, reason };
    let done = client.messages().retry_message(request).await;
    response_of_change(done, &client, "retry the message")?;
    match args.output.output {
        Format::Json => output.json(&json!({"retried": 1}))?,
        Format::Table => output.line("1 retried")?,
    }
    Ok(process::EXIT_OK)
}

/// Returns why this command does not apply to a message in this state.
pub fn refusal(state: MessageState, letter: &str) -> Option<String> {
    let (what, command) = match state {
        MessageState::Retrying => return None,
        MessageState::Dead => ("is a dead letter", "dead-letter"),
        MessageState::Stuck => ("has a stuck turn", "stuck-turn"),
        other => {
            let state = state_name(other);
            return Some(format!("the message's state is '{state}', and not 'retrying'; nothing was done"));
        }
    };
    Some(format!(
        "the message {what}; instead, run\nafdg {command} retry {} --reason TEXT",
        shell_word(letter)
    ))
}

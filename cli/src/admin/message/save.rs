//! `afdg message save`.

use super::{agent_field, id_field};
use crate::{
    arguments::EndpointArgs,
    client::{Client, response_of_read},
    output::Output,
};
use afdg_proto::pb::admin::SaveMessageRequest;
use afdg_runtime::process;
use clap::Args;

#[derive(Args, Debug)]
#[command(after_help = "TestGrid's 'replay' takes the text, and fails if the code could not continue the \
workflow. The text contains the request, and all data and results that the handler has got. It is not encrypted.

Example:
  afdg message save 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33 > booking.workflow")]
pub struct SaveArgs {
    /// Message id, as printed by 'afdg message list'
    id: String,
    /// Receiver of the message (TYPE/KEY); without it, all regions are searched
    #[arg(long)]
    agent: Option<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub async fn run(args: SaveArgs, output: &mut Output) -> anyhow::Result<u8> {
    let request =
        SaveMessageRequest { message_id: id_field(&args.id)?, agent: agent_field(args.agent.as_deref())? };
    let client = Client::connect(&args.endpoint).await?;
    let saved = client.messages().save_message(request).await;
    let saved = response_of_read(saved, &client, "save the message")?;
    saved.text.lines().try_for_each(|line| output.line(line))?;
    Ok(process::EXIT_OK)
}

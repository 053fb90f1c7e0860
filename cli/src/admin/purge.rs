//! `afdg cluster purge`: removes deleted data from the nodes' files.

use crate::{
    arguments::{ActorArgs, EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_read},
    failure::tell,
    output::Output,
};
use afdg_proto::pb::admin::{NotPurged, PurgeDeletedRequest};
use afdg_runtime::process;
use clap::Args;
use serde_json::json;
use std::io::IsTerminal;

#[derive(Args, Debug)]
pub struct PurgeArgs {
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: PurgeArgs, output: &mut Output) -> anyhow::Result<u8> {
    let (actor, reason) = args.actor.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let failures = purge(&client, PurgeDeletedRequest { actor, reason, ..Default::default() }).await?;
    match args.output.output {
        Format::Json => {
            let failures =
                failures.iter().map(|failure| json!({"node": failure.node, "error": failure.error}));
            output.json(&json!({"failures": Vec::from_iter(failures)}))?;
        }
        Format::Table if failures.is_empty() => {
            output.line("Deleted data has left the files of all nodes.")?
        }
        Format::Table => {
            for NotPurged { node, error } in &failures {
                output.prose(format_args!("{node} may still have deleted data: {error}."))?;
            }
        }
    }
    Ok(if failures.is_empty() { process::EXIT_OK } else { process::EXIT_FAILED })
}

/// Waits until the purge has ended. Returns the nodes on which it has failed.
async fn purge(client: &Client, mut request: PurgeDeletedRequest) -> anyhow::Result<Vec<NotPurged>> {
    let mut shown = String::new();
    loop {
        let answer = client.agents().purge_deleted(request.clone()).await;
        let answer = response_of_read(answer, client, "purge deleted data")?;
        if answer.token.is_empty() {
            return Ok(answer.failures);
        }
        if answer.progress != shown && std::io::stderr().is_terminal() {
            tell(format_args!("{}", answer.progress));
        }
        (request.token, shown) = (answer.token, answer.progress);
    }
}

//! `afdg call` of a server-streaming method: prints each message as one line of JSON.

use super::{CallArgs, transcode::Method};
use crate::{
    client::{CallFailure, Purpose, transport_for},
    context::Target,
    failure::{tell, usage},
    output::Output,
};
use afdg_client::internal::{Endpoints, RawStream, Retries, ShowToken, StreamEvent};
use afdg_runtime::process;
use afdg_types::AgentRef;
use std::{os::fd::AsFd, sync::Arc};
use tokio::{io::Interest, net::unix::pipe::Sender};

/// Prints messages until the stream ends or the reader closes the pipe.
pub async fn run(
    args: CallArgs,
    agent: AgentRef,
    method: &Method,
    request: Vec<u8>,
    output: &mut Output,
) -> anyhow::Result<u8> {
    if args.idempotency_key.is_some() || args.max_staleness.is_some() {
        let name = method.name();
        return usage(format!("{name} streams its responses; omit --idempotency-key and --max-staleness"));
    }
    let Target { endpoint, identity, .. } = Target::of(&args.endpoint)?;
    let token = ShowToken::new(identity.token.as_deref())?;
    let endpoints = Arc::new(Endpoints::new(vec![transport_for(&endpoint, &identity)?], token)?);
    let retries = Retries { counts_from_first_failure: true, ..Retries::within(args.timeout) };
    let stream = RawStream::new(endpoints, retries, agent, method.name().to_owned(), request.into());
    tokio::select! {
        printed = print_all(stream, method, args.cursor, output) => printed?,
        () = stdout_closed() => {}
    }
    Ok(process::EXIT_OK)
}

async fn print_all(
    mut stream: RawStream,
    method: &Method,
    mut cursor: Option<String>,
    output: &mut Output,
) -> anyhow::Result<()> {
    while !output.is_closed() {
        let event = stream.next(cursor.as_deref()).await;
        match event.map_err(|failure| CallFailure::of_attempts(failure, Purpose::Read))? {
            StreamEvent::Message(response) => {
                output.line(method.decode_line(&response)?)?;
                cursor = method.cursor_of(&response).or(cursor);
            }
            StreamEvent::Interrupted(error) => match &cursor {
                Some(cursor) => {
                    tell(format_args!("continuing the stream after the cursor {cursor}: {error}"))
                }
                None => tell(format_args!("starting the stream again: {error}")),
            },
            StreamEvent::End => break,
        }
    }
    Ok(())
}

/// Returns when the reader of standard output has closed the pipe, so that `afdg call ... | head -1` does not wait for a
/// second message. Never returns for an output that can't be polled, such as a file.
async fn stdout_closed() {
    // The checked constructor would make the pipe non-blocking for all of its writers.
    let stdout = std::io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked);
    if let Ok(stdout) = stdout
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

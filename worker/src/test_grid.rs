//! Serves a [`TestGrid`] to a test in another language, which also acts as its worker.
//!
//! The section "Tests" of `protocol.md` defines the messages. Nothing here has a timeout, because a test may stand in a
//! debugger for any time.

mod commands;
mod events;
mod streams;
#[cfg(test)]
mod tests;
mod topics;

use self::commands::Session;
use crate::{
    WorkerError,
    attached::{Attached, attach, host},
    errors::write_error,
    link::Link,
};
use afdg_agent::testing::TestGrid;
use afdg_worker_api::{Api, Hello, Protos, Strictness, generate::generate};
use bytes::Bytes;
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};

/// The flags of `afdg test-grid`.
#[derive(Clone, Debug, Default)]
pub struct TestOptions {
    /// Runs each turn twice, and reports differences.
    pub twice: bool,
    /// The folder with the program's `.proto` files. Those that are missing or outdated are generated in memory.
    pub proto: Option<PathBuf>,
}

/// Serves one test until `input` closes. Returns `false` if the test's agents are invalid, which the test has been told.
///
/// # Errors
///
/// Fails if the test does not begin with a valid `hello`.
pub async fn serve(
    input: impl AsyncRead + Send + Unpin + 'static,
    output: impl AsyncWrite + Send + Unpin + 'static,
    options: TestOptions,
) -> Result<bool, WorkerError> {
    let Attached { hello, commands, link } = attach(input, output).await?;
    let session = open(hello, &link, &options);
    link.send(|out| {
        match &session {
            Ok(_) => out.list(1).text("ready"),
            Err(text) => out.list(2).text("failed").text(text),
        };
    });
    let is_valid = session.is_ok();
    match session {
        Ok(session) => answer(session, commands, &link).await,
        Err(_) => link.flushed().await,
    }
    Ok(is_valid)
}

/// Creates the grid, or returns advice for the author.
fn open(hello: Hello, link: &Arc<Link>, options: &TestOptions) -> Result<Session, String> {
    // No folder has the empty path, and a missing folder counts as empty.
    let folder = options.proto.as_deref().unwrap_or(Path::new(""));
    let generated = generate(&[&hello], folder).map_err(|error| error.to_string())?;
    let protos = Protos::load_with(folder, &generated).map_err(|error| error.to_string())?;
    let api = Api::bind(hello, &protos, Strictness::Test).map_err(|error| error.to_string())?;
    let grid = TestGrid::try_with_host(host(Arc::clone(link), api.clone(), options.twice))?;
    Ok(Session::new(grid, api, protos))
}

/// Runs the commands one at a time. Returns when the input closes, even if a command would never end.
async fn answer(mut session: Session, mut commands: mpsc::UnboundedReceiver<Bytes>, link: &Link) {
    let mut queued = VecDeque::new();
    loop {
        let command = match queued.pop_front() {
            Some(command) => command,
            None => match commands.recv().await {
                Some(command) => command,
                None => return link.flushed().await,
            },
        };
        let mut running = pin!(session.run(&command));
        let result = loop {
            tokio::select! {
                biased;
                result = &mut running => break result,
                next = commands.recv() => match next {
                    Some(next) => queued.push_back(next),
                    None => return,
                },
            }
        };
        link.send(|out| {
            out.list(2).text("reply").list(2).bool(result.is_ok());
            match &result {
                Ok(value) => _ = out.raw(&value.0),
                Err(error) => write_error(out, error),
            }
        });
    }
}

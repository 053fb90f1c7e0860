//! A development grid in a separate process, which has its own CPU time and memory.

use super::{Process, UNTIL_STDIN_CLOSES};
use rustix::process::Signal;
use serde::Deserialize;
use std::{ffi::OsString, io, path::Path, time::Duration};
use tempfile::TempDir;

const START_LIMIT: Duration = Duration::from_secs(120);
const STOP_LIMIT: Duration = Duration::from_secs(40);
/// Interval at which the ready file is checked.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const READY_FILE: &str = "ready.json";

/// A process of `afdg dev`. Killed on drop.
pub struct ChildGrid {
    process: Process,
    pid: u32,
    endpoint: String,
    /// Contains the ready file and the log.
    _folder: TempDir,
}

#[derive(Deserialize)]
struct Ready {
    endpoint: String,
}

impl ChildGrid {
    /// Starts `afdg dev` with further `arguments`, and waits until calls succeed.
    pub async fn start(afdg: &Path, arguments: &[&str]) -> io::Result<Self> {
        let folder = afdg_runtime::temporary_folder("afdg-child-")?;
        let own = ["dev", "--listen", "127.0.0.1:0", UNTIL_STDIN_CLOSES, "--ready-file", READY_FILE];
        let arguments = own.iter().chain(arguments).map(OsString::from);
        let mut process =
            Process::new(folder.path(), "grid", [afdg.into()].into_iter().chain(arguments).collect());
        // The grid keeps its data in a temporary folder.
        process.set_environment(vec![("TMPDIR".to_owned(), folder.path().into())]);
        process.start()?;
        let pid = process.id().unwrap_or_default();
        let file = folder.path().join(READY_FILE);
        let ready = tokio::time::timeout(START_LIMIT, ready(&mut process, &file)).await;
        match ready.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(Ready { endpoint }) => Ok(Self { process, pid, endpoint, _folder: folder }),
            Err(error) => Err(io::Error::other(format!(
                "the development grid did not get ready: {error}; last lines of its log:\n{}",
                process.last_lines(20)
            ))),
        }
    }

    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Stops the grid and deletes its data. Fails unless the grid exits in time, and with status 0.
    pub async fn stop(mut self) -> io::Result<()> {
        self.process.signal(Signal::TERM)?;
        match self.process.ended(STOP_LIMIT).await? {
            status if status.success() => Ok(()),
            status => Err(io::Error::other(format!("the development grid ended with {status}"))),
        }
    }
}

async fn ready(process: &mut Process, file: &Path) -> io::Result<Ready> {
    loop {
        process.check_runs()?;
        match std::fs::read(file) {
            Ok(text) => return Ok(serde_json::from_slice(&text)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => tokio::time::sleep(LOOK_EVERY).await,
            Err(error) => return Err(error),
        }
    }
}

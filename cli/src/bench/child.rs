//! A development grid in a separate process, which has its own CPU time.

use afdg_program::dev::Ready;
use anyhow::{Context, bail};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Time limit for the grid's start.
const START_MS_MAX: u64 = 120_000;
/// Time limit for the grid's regular exit.
const STOP_MS_MAX: u64 = 20_000;
/// Interval at which the ready file is checked.
const LOOK_MS: u64 = 50;

pub struct ChildGrid {
    child: Child,
    pid: u32,
    endpoint: String,
    /// Contains the ready file and the log. Deleted on drop.
    _folder: TempDir,
}

impl ChildGrid {
    pub async fn start(regions: u16) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("afdg-bench-").tempdir()?;
        let ready_file = folder.path().join("ready.json");
        let log_file = folder.path().join("log");
        let mut child = Command::new(std::env::current_exe()?)
            .args(["dev", "--listen", "127.0.0.1:0", "--until-stdin-closes", "--ready-file"])
            .arg(&ready_file)
            .args(["--regions", &regions.to_string()])
            // Closed when this process ends, for whatever reason. The grid then stops and deletes its data.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log_file)?)
            .spawn()
            .context("can't start a development grid")?;
        let pid = child.id().context("the development grid exited immediately")?;
        match tokio::time::timeout(Duration::from_millis(START_MS_MAX), ready(&mut child, &ready_file)).await
        {
            Ok(Ok(ready)) => Ok(Self { child, pid, endpoint: ready.endpoint, _folder: folder }),
            Ok(Err(error)) => Err(error.context(last_lines(&log_file))),
            Err(_) => bail!("the development grid was not ready in time; {}", last_lines(&log_file)),
        }
    }

    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Stops the grid, which deletes its data. Kills it if it does not exit in time.
    pub async fn stop(mut self) {
        drop(self.child.stdin.take());
        let ended = tokio::time::timeout(Duration::from_millis(STOP_MS_MAX), self.child.wait()).await;
        if ended.is_err() {
            crate::failure::tell("the development grid does not exit and is killed");
            // Fails if the grid has exited in the meantime.
            let _ = self.child.kill().await;
        }
    }
}

async fn ready(child: &mut Child, file: &PathBuf) -> anyhow::Result<Ready> {
    loop {
        if let Some(status) = child.try_wait()? {
            bail!("the development grid exited before it was ready: {status}");
        }
        match std::fs::read(file) {
            Ok(text) => return serde_json::from_slice(&text).context("can't read the ready file"),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).context("can't read the ready file"),
        }
        tokio::time::sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

/// Returns the last lines of a log, for an error.
pub fn last_lines(log_file: &Path) -> String {
    const LINES: usize = 20;
    let log = std::fs::read_to_string(log_file).unwrap_or_default();
    let lines: Vec<_> = log.lines().collect();
    format!("last lines of its log:\n{}", lines[lines.len().saturating_sub(LINES)..].join("\n"))
}

//! One process of the binary.

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    ffi::OsString,
    fs::OpenOptions,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};
use tokio::time::Instant;

/// Interval at which the end of a process is polled.
const LOOK_EVERY: Duration = Duration::from_millis(10);

pub struct Process {
    /// The program and its arguments.
    command: Vec<OsString>,
    environment: Vec<(String, OsString)>,
    folder: PathBuf,
    log: PathBuf,
    /// `None` before the start, and once the process is known to have exited.
    child: Option<Child>,
}

impl Process {
    /// Creates a process that runs in `folder` and prints to `NAME.log` there.
    pub fn new(folder: &Path, name: &str, command: Vec<OsString>) -> Self {
        let log = folder.join(format!("{name}.log"));
        Self { command, environment: Vec::new(), folder: folder.to_owned(), log, child: None }
    }

    /// Sets the environment for the next start.
    pub fn set_environment(&mut self, environment: Vec<(String, OsString)>) {
        self.environment = environment;
    }

    /// Sets one variable for the next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.into()));
    }

    pub fn start(&mut self) -> anyhow::Result<()> {
        if self.is_running() {
            bail!("the process is already running");
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let (program, arguments) = self.command.split_first().context("the command is empty")?;
        let mut command = Command::new(program);
        // Environment variables of the test's caller would override the configuration file.
        command.env_clear().envs(self.environment.iter().cloned()).current_dir(&self.folder);
        command.args(arguments);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("{} can't be started", program.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Returns `true` if the process was started and is not known to have exited.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Returns an error if the process has exited by itself.
    pub fn check_runs(&mut self) -> anyhow::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            self.child = None;
            bail!("the process has exited unexpectedly: {status}");
        }
        Ok(())
    }

    pub fn signal(&mut self, signal: Signal) -> anyhow::Result<()> {
        let child = self.child.as_ref().context("the process is not running")?;
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("the process has no id")?;
        // An exited child keeps its process id until it is reaped, so the signal can't reach another process.
        kill_process(pid, signal).with_context(|| format!("signal {signal:?}"))
    }

    /// Waits until a killed process has exited.
    pub fn reap(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.wait()?;
        }
        Ok(())
    }

    pub async fn ended(&mut self, limit: Duration) -> anyhow::Result<ExitStatus> {
        let give_up = Instant::now() + limit;
        let child = self.child.as_mut().context("the process is not running")?;
        loop {
            if let Some(status) = child.try_wait()? {
                self.child = None;
                return Ok(status);
            }
            if Instant::now() > give_up {
                bail!("the process has not exited within {limit:?}");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Returns everything that the process has printed. Invalid UTF-8 is replaced.
    pub fn log(&self) -> String {
        std::fs::read(&self.log).map(|log| String::from_utf8_lossy(&log).into_owned()).unwrap_or_default()
    }
}

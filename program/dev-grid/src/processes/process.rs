//! One process, with its log.

use rustix::process::{Pid, Signal, kill_process};
use std::{
    ffi::OsString,
    fs::OpenOptions,
    io,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};
use tokio::time::Instant;

/// Interval at which the end of a process is polled.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// With this argument, a server stops when the process that started it ends, for whatever reason.
pub const UNTIL_STDIN_CLOSES: &str = "--until-stdin-closes";

/// Killed on drop.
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

    pub fn start(&mut self) -> io::Result<()> {
        if self.is_running() {
            return Err(io::Error::other("the process is already running"));
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let (program, arguments) =
            self.command.split_first().ok_or_else(|| io::Error::other("the command is empty"))?;
        let mut command = Command::new(program);
        // Environment variables of the caller would override the configuration file.
        command.env_clear().envs(self.environment.iter().cloned()).current_dir(&self.folder);
        command.args(arguments);
        let reads_stdin = arguments.iter().any(|argument| argument == UNTIL_STDIN_CLOSES);
        command.stdin(if reads_stdin { Stdio::piped() } else { Stdio::null() });
        command.stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("{} can't be started: {error}", program.display()))
        })?;
        self.child = Some(child);
        Ok(())
    }

    /// Returns `true` if the process was started and is not known to have exited.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the id of a running process.
    pub fn id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns an error if the process has exited by itself.
    pub fn check_runs(&mut self) -> io::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            self.child = None;
            return Err(io::Error::other(format!("the process has exited unexpectedly: {status}")));
        }
        Ok(())
    }

    pub fn signal(&mut self, signal: Signal) -> io::Result<()> {
        let child = self.child.as_ref().ok_or_else(not_running)?;
        // An exited child keeps its process id until it is reaped, so the signal can't reach another process.
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    /// Waits until a killed process has exited.
    pub fn reap(&mut self) -> io::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.wait()?;
        }
        Ok(())
    }

    pub async fn ended(&mut self, limit: Duration) -> io::Result<ExitStatus> {
        let give_up = Instant::now() + limit;
        let child = self.child.as_mut().ok_or_else(not_running)?;
        loop {
            if let Some(status) = child.try_wait()? {
                self.child = None;
                return Ok(status);
            }
            if Instant::now() > give_up {
                return Err(io::Error::other(format!("the process has not exited within {limit:?}")));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Returns everything that the process has printed. Invalid UTF-8 is replaced.
    pub fn log(&self) -> String {
        std::fs::read(&self.log).map(|log| String::from_utf8_lossy(&log).into_owned()).unwrap_or_default()
    }

    /// Returns the end of [`Self::log`], for an error.
    pub fn last_lines(&self, count: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only for a process that doesn't run.
        let _ = self.signal(Signal::KILL);
        let _ = self.reap();
    }
}

fn not_running() -> io::Error {
    io::Error::other("the process is not running")
}

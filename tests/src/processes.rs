//! A grid of real processes of the `afdg` binary on the loopback interface: catalog servers, region nodes and
//! extensions. Each has a configuration file and a folder, and can be killed, frozen and restarted by name.
//!
//! The names are `catalog-1`, `node-1`, `extension-1` and so on. The output of the processes is written to
//! files. If a test ends before [`Processes::finish`], or fails in it, the last lines of these files are
//! printed. All processes are killed when the grid is dropped.

pub use afdg_dev_grid::processes::{Options, Place, READY_LIMIT, Server};

use crate::{stacks, usage};
use afdg_dev_grid::processes::{Process, ProcessGrid};
use anyhow::{Context, bail};
use rustix::process::Signal;
use std::{
    collections::BTreeMap,
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::sync::{Mutex, MutexGuard};

/// Time limit for a server to exit after SIGTERM. The longest drain, that of an extension, takes 30 s.
const STOP_LIMIT: Duration = Duration::from_secs(40);

/// Held by a running grid, because concurrent grids would disturb each other's timing.
static ALONE: Mutex<()> = Mutex::const_new(());

pub struct Processes {
    binary: PathBuf,
    grid: ProcessGrid,
    began: Instant,
    ended_well: bool,
    _alone: Option<MutexGuard<'static, ()>>,
}

impl Processes {
    /// Starts all servers and waits until calls succeed. If another grid runs, waits for its end first.
    pub async fn start(binary: impl Into<PathBuf>, options: Options) -> anyhow::Result<Self> {
        let alone = ALONE.lock().await;
        let mut grid = Self::start_beside_others(binary, options).await?;
        grid._alone = Some(alone);
        Ok(grid)
    }

    /// Starts all servers and waits until calls succeed. Doesn't wait for the end of other grids.
    pub async fn start_beside_others(binary: impl Into<PathBuf>, options: Options) -> anyhow::Result<Self> {
        let mut grid = Self::prepare(binary, options).await?;
        grid.start_all()?;
        grid.wait_until_ready().await?;
        Ok(grid)
    }

    /// Creates a grid on free ports of the loopback interface, without starting its servers.
    pub async fn prepare(binary: impl Into<PathBuf>, options: Options) -> anyhow::Result<Self> {
        let binary = binary.into();
        let grid = ProcessGrid::prepare(&binary, &options, &[]).await?;
        Ok(Self::of(binary, grid))
    }

    /// Creates a grid without starting its servers. `places` contains a place for each of them.
    pub fn new(
        binary: PathBuf,
        options: Options,
        folder: TempDir,
        places: &BTreeMap<String, Place>,
    ) -> anyhow::Result<Self> {
        Ok(Self::of(binary, ProcessGrid::new(&options, folder, places)?))
    }

    fn of(binary: PathBuf, grid: ProcessGrid) -> Self {
        Self { binary, grid, began: Instant::now(), ended_well: false, _alone: None }
    }

    /// Returns the names of all servers: catalog servers, then extensions, then region nodes.
    pub fn names(&self) -> Vec<String> {
        self.grid.processes().keys().cloned().collect()
    }

    /// Returns the names of all servers of one kind: `catalog`, `node` or `extension`.
    pub fn names_of(&self, kind: &str) -> Vec<String> {
        self.grid.processes_of(kind).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the names of all processes that were started and are not known to have exited.
    pub fn names_that_run(&self) -> Vec<String> {
        self.grid
            .processes()
            .iter()
            .filter(|(_, process)| process.is_running())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the process ids of [`Processes::names_that_run`].
    pub fn running_ids(&self) -> Vec<u32> {
        self.grid.processes().values().filter_map(Process::id).collect()
    }

    /// Returns the process id of a running server.
    pub fn id_of(&self, name: &str) -> Option<u32> {
        self.grid.processes().get(name)?.id()
    }

    /// Returns the process ids of a region node's Python workers.
    pub fn workers_of(&self, name: &str) -> Vec<u32> {
        self.id_of(name).map(usage::workers_of).unwrap_or_default()
    }

    /// Writes the stacks of each running server and of its workers to `NAME.txt` in `folder`.
    pub async fn save_stacks(&self, folder: &Path) -> anyhow::Result<()> {
        std::fs::create_dir_all(folder)?;
        for name in self.names_that_run() {
            let mut text = String::new();
            for pid in self.id_of(&name).into_iter().chain(self.workers_of(&name)) {
                text += &stacks::of(pid).await;
            }
            std::fs::write(folder.join(format!("{name}.txt")), text)?;
        }
        self.tell(format_args!("the stacks of all servers are in {}", folder.display()));
        Ok(())
    }

    /// Sets the environment of a process, from its next start on.
    pub fn set_environment(
        &mut self,
        name: &str,
        environment: Vec<(String, OsString)>,
    ) -> anyhow::Result<()> {
        self.process(name)?.set_environment(environment);
        Ok(())
    }

    /// Sets one environment variable of a process, from its next start on.
    pub fn set_variable(&mut self, name: &str, variable: &str, value: &str) -> anyhow::Result<()> {
        self.process(name)?.set_variable(variable, value);
        Ok(())
    }

    /// Returns the URL of every extension, `http://host:port`, for clients.
    pub fn endpoints(&self) -> Vec<String> {
        self.grid.endpoints()
    }

    /// Returns the URL of a running extension.
    pub fn endpoint(&self) -> anyhow::Result<String> {
        Ok(self.grid.endpoint()?.to_owned())
    }

    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Returns the folder that contains `NAME.toml`, `NAME.log` and the data `NAME/` of every server.
    pub fn folder(&self) -> &Path {
        self.grid.folder()
    }

    /// Returns everything that a server has printed since the grid began.
    pub fn log(&self, name: &str) -> String {
        self.grid.processes().get(name).map(Process::log).unwrap_or_default()
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub fn kill(&mut self, name: &str) -> anyhow::Result<()> {
        self.kill_together(&[name.to_owned()])
    }

    /// Sends SIGKILL to several processes at once, and then waits until all of them have exited.
    pub fn kill_together(&mut self, names: &[String]) -> anyhow::Result<()> {
        for name in names {
            self.signal(name, Signal::KILL)?;
        }
        for name in names {
            self.process(name)?.reap()?;
        }
        Ok(())
    }

    /// Sends SIGSTOP: the process stops running, but keeps its sockets.
    pub fn freeze(&mut self, name: &str) -> anyhow::Result<()> {
        self.signal(name, Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn thaw(&mut self, name: &str) -> anyhow::Result<()> {
        self.signal(name, Signal::CONT)
    }

    /// Sends SIGTERM. Doesn't wait until the process has exited.
    pub fn terminate(&mut self, name: &str) -> anyhow::Result<()> {
        self.signal(name, Signal::TERM)
    }

    /// Waits until a process exits by itself, for at most `limit`. Returns its status.
    pub async fn ended(&mut self, name: &str, limit: Duration) -> anyhow::Result<ExitStatus> {
        let status = self.process(name)?.ended(limit).await?;
        self.tell(format_args!("{name} has ended: {status}"));
        Ok(status)
    }

    /// Restarts a server with its existing data.
    pub fn restart(&mut self, name: &str) -> anyhow::Result<()> {
        self.tell(format_args!("start {name}"));
        Ok(self.process(name)?.start()?)
    }

    /// Starts the binary with other arguments, as an additional process named `name`.
    pub fn run(&mut self, name: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let command = [self.binary.clone().into()].into_iter().chain(arguments.iter().map(OsString::from));
        self.grid.add(name, command.collect());
        self.restart(name)
    }

    /// Runs the binary with other arguments, for at most `limit`. Returns its status and output.
    pub async fn run_to_end(
        &mut self,
        arguments: &[&str],
        limit: Duration,
    ) -> anyhow::Result<(ExitStatus, String)> {
        const NAME: &str = "once";
        self.run(NAME, arguments)?;
        let status = self.ended(NAME, limit).await?;
        let printed = self.log(NAME);
        self.grid.remove(NAME)?;
        Ok((status, printed))
    }

    /// Starts all processes that are not running.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        self.tell("start all");
        Ok(self.grid.start_all()?)
    }

    /// Waits until an agent in every region answers and the grid reports no problem. Fails if a process
    /// exits.
    pub async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        self.grid.wait_until_ready().await?;
        self.tell("the grid is ready");
        self.check_all_run()
    }

    /// [`Processes::wait_until_ready`] for a grid whose declarations exist. Confirming them would take seconds.
    pub async fn wait_until_recovered(&mut self) -> anyhow::Result<()> {
        self.grid.wait_until_serving().await?;
        self.tell("the grid is ready");
        self.check_all_run()
    }

    /// Waits until a running server has printed `text`. Includes everything printed since the grid began.
    pub async fn until_printed(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        let give_up = Instant::now() + READY_LIMIT;
        while !self.log(name).contains(text) {
            self.check_runs(name)?;
            if Instant::now() > give_up {
                bail!("{name} has not printed '{text}' within {READY_LIMIT:?}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Returns an error if a process has exited by itself.
    pub fn check_runs(&mut self, name: &str) -> anyhow::Result<()> {
        self.process(name)?.check_runs().with_context(|| name.to_owned())
    }

    /// Returns an error if any process has exited by itself.
    pub fn check_all_run(&mut self) -> anyhow::Result<()> {
        self.names().iter().try_for_each(|name| self.check_runs(name))
    }

    /// Ends a successful test: sends SIGTERM to all running processes, which must exit with status 0 in time.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.check_all_run()?;
        let running = self.names_that_run();
        for name in &running {
            self.terminate(name)?;
        }
        for name in &running {
            let status = self.ended(name, STOP_LIMIT).await.with_context(|| format!("stopping {name}"))?;
            if status.code() != Some(0) {
                bail!("{name} exited with {status} after SIGTERM");
            }
        }
        self.finish()
    }

    /// Ends a successful test. Fails if a process has exited by itself or logged an error. Kills all
    /// processes.
    pub fn finish(mut self) -> anyhow::Result<()> {
        self.check_all_run()?;
        for name in self.names() {
            let log = self.log(&name);
            if let Some(line) = log.lines().find(|line| is_error(line)) {
                bail!("{name} logged an error: {line}");
            }
        }
        self.ended_well = true;
        Ok(())
    }

    /// Ends the grid without checking the logs. Kills all processes.
    pub fn end(mut self) {
        self.ended_well = true;
    }

    /// Prints a message with the time since the grid began, for the output of failed tests.
    pub fn tell(&self, what: impl std::fmt::Display) {
        eprintln!("[{:7.3} s] {what}", self.began.elapsed().as_secs_f64());
    }

    fn signal(&mut self, name: &str, signal: Signal) -> anyhow::Result<()> {
        self.tell(format_args!("{signal:?} to {name}"));
        Ok(self.process(name)?.signal(signal)?)
    }

    fn process(&mut self, name: &str) -> anyhow::Result<&mut Process> {
        Ok(self.grid.process(name)?)
    }
}

/// Returns `true` if a line of a log reports an error or a panic.
fn is_error(line: &str) -> bool {
    line.contains(" ERROR ") || line.contains("panicked at")
}

impl Drop for Processes {
    fn drop(&mut self) {
        if !self.ended_well {
            eprintln!("{}", self.grid.last_lines(40));
        }
    }
}

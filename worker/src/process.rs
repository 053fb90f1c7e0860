//! Starts and ends the process of one worker.

use crate::{dotenv, errors::WorkerError, family::Family, link::Frames, log};
use afdg_process::environment;
use afdg_worker_api::Hello;
use futures::FutureExt;
use rustix::process::{Pid, Signal, WaitOptions};
use std::{
    ffi::OsString,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf, pipe},
    },
    process::{Child, Command},
    task::JoinHandle,
    time::Instant,
};

/// Time in which a worker must have loaded its program.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time in which a worker that has closed its socket may exit by itself, and in which its last output arrives.
const EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// Time in which a worker must have run its stop hooks.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the processes that a worker has started are found and measured.
const SURVEY_EVERY: Duration = Duration::from_millis(250);
/// Sets have the same order in all workers, output is not delayed, and numerical libraries don't take all cores.
const DEFAULT_VARIABLES: [(&str, &str); 3] =
    [("PYTHONHASHSEED", "0"), ("PYTHONUNBUFFERED", "1"), ("OMP_NUM_THREADS", "1")];
const SHELL: &str = "/bin/sh";
/// Kills its process group when its input closes, which happens however the node ends. A worker can't do that itself while a
/// handler loops, and `PR_SET_PDEATHSIG` would neither reach its children nor survive the end of a thread.
const WATCHDOG: &str = "trap '' HUP INT TERM; read -r line; kill -s KILL 0";

/// Loads a file in a worker, and returns its description.
pub async fn describe(file: &Path) -> Result<Hello, WorkerError> {
    let Started { mut process, hello, .. } = start(file, false).await?;
    process.kill().await;
    Ok(hello)
}

/// A worker that has loaded its program.
pub(crate) struct Started {
    pub process: Process,
    pub hello: Hello,
    pub input: Frames<OwnedReadHalf>,
    pub output: OwnedWriteHalf,
}

pub(crate) async fn start(file: &Path, runs_hooks: bool) -> Result<Started, WorkerError> {
    let failed = |why: String| WorkerError::Start { file: file.to_owned(), why };
    let command = command(file, runs_hooks).map_err(failed)?;
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let spawned = Process::spawn(command);
    let (mut process, socket) =
        spawned.map_err(|error| failed(format!("{program} can't be run: {error}")))?;
    let (input, output) = socket.into_split();
    let mut input = Frames::new(input);
    let why = match tokio::time::timeout(START_TIMEOUT, input.hello()).await {
        Ok(Ok(hello)) => return Ok(Started { process, hello, input, output }),
        Ok(Err(why)) => why,
        Err(_) => format!("it has not loaded within {} s", START_TIMEOUT.as_secs()),
    };
    let exit = process.exit_soon().await;
    process.kill().await;
    let lines = process.last_lines().await;
    Err(failed(match exit.filter(|_| why == crate::link::CLOSED) {
        Some(_) if lines.contains("No module named 'afdg") => format!(
            "{program} lacks the package afdg; install it there, or name another interpreter in AFDG_PYTHON"
        ),
        Some(exit) => format!("its worker has ended ({exit})\n{lines}").trim_end().to_owned(),
        None => why,
    }))
}

/// Returns the command of a worker for this file, or the reason why there is none.
fn command(file: &Path, runs_hooks: bool) -> Result<Command, String> {
    std::fs::File::open(file).map_err(|error| error.to_string())?;
    let file = std::path::absolute(file).map_err(|error| error.to_string())?;
    let folder = file.parent().unwrap_or(Path::new("/"));
    let mut command = match file.extension().and_then(|extension| extension.to_str()) {
        Some("py") => {
            let mut command = Command::new(program_in("AFDG_PYTHON").unwrap_or_else(|| python(folder)));
            // Without `-P`, a `types.py` in the folder would replace the standard library's.
            command.args(["-P", "-m", "afdg._worker"]);
            command
        }
        Some("ts" | "mts" | "cts" | "js" | "mjs" | "cjs") => {
            let mut scripts =
                folder.ancestors().map(|folder| folder.join("node_modules/afdg/dist/worker.js"));
            let script = scripts.find(|script| script.exists());
            let script = script.ok_or("its project lacks the package afdg; install it there with npm")?;
            let mut command = with_socket_moved(program_in("AFDG_NODE").unwrap_or_else(|| "node".into()));
            command.arg("--enable-source-maps").arg(script);
            command
        }
        _ => return Err("the name of a file with agents ends in .py, .ts or .js".to_owned()),
    };
    command.arg(&file).current_dir(folder);
    command.args((!runs_hooks).then_some("--no-hooks"));
    command.envs(DEFAULT_VARIABLES.into_iter().filter(|(name, _)| variable(name).is_none()));
    command.envs(dotenv::above(folder)?);
    for name in environment::SECRETS {
        command.env_remove(name);
    }
    Ok(command)
}

/// Returns a command that gets the socket as descriptor 3. Node can't move it itself, and its children would read frames
/// from an inherited standard input.
fn with_socket_moved(program: PathBuf) -> Command {
    if !Path::new(SHELL).exists() {
        return Command::new(program);
    }
    let mut command = Command::new(SHELL);
    command.args(["-c", r#"exec "$@" 3<&0 </dev/null"#, "afdg"]).arg(program).env("AFDG_SOCKET_FD", "3");
    command
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the program that a variable names. A relative path starts at this process's folder, not at the worker's.
fn program_in(name: &str) -> Option<PathBuf> {
    let program = PathBuf::from(variable(name)?);
    if program.components().count() > 1 { std::path::absolute(program).ok() } else { Some(program) }
}

/// Returns the interpreter of the environment that has installed this program, of the active one, or of the project.
fn python(folder: &Path) -> PathBuf {
    let own = std::env::current_exe().ok().and_then(|program| Some(program.parent()?.parent()?.to_owned()));
    let own = own.filter(|root| root.join("pyvenv.cfg").exists() || root.join("conda-meta").exists());
    let roots = [own, variable("VIRTUAL_ENV").map(PathBuf::from), Some(folder.join(".venv"))];
    let mut interpreters = roots.into_iter().flatten().map(|root| root.join("bin/python"));
    interpreters.find(|python| python.exists()).unwrap_or_else(|| "python3".into())
}

/// A worker's process group. Dropping it kills the group.
pub(crate) struct Process {
    child: Child,
    /// Leads the group, so that the group's id is not reused before this is reaped. An image may lack a shell for it.
    watchdog: Option<Child>,
    pid: u32,
    /// `None` once the group is killed.
    group: Option<Pid>,
    family: Family,
    /// Returns the updated family with its memory.
    survey: Option<JoinHandle<(Family, u64)>>,
    surveyed_at: Instant,
    /// The results of the last two surveys. A child that is about to start its program seems to have all memory of its parent.
    family_bytes: [u64; 2],
    /// Logs the output, and returns its last lines.
    output: JoinHandle<String>,
}

impl Process {
    fn spawn(mut command: Command) -> io::Result<(Self, UnixStream)> {
        let watchdog = Command::new(SHELL)
            .args(["-c", WATCHDOG, "afdg-watchdog"])
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .ok();
        let leader = watchdog.as_ref().and_then(Child::id);
        let ((socket, theirs), (lines, printed)) = (std::os::unix::net::UnixStream::pair()?, io::pipe()?);
        socket.set_nonblocking(true)?;
        let (socket, lines) = (UnixStream::from_std(socket)?, pipe::Receiver::from_owned_fd(lines.into())?);
        command.stdin(OwnedFd::from(theirs)).stdout(printed.try_clone()?).stderr(printed);
        let child = command.process_group(leader.unwrap_or(0) as i32).spawn()?;
        let pid = child.id().unwrap_or(0);
        let output = tokio::spawn(log::output(pid, lines));
        let group = Pid::from_raw(leader.unwrap_or(pid) as i32);
        let (family, surveyed_at) = (Family::new(pid, leader.unwrap_or(pid)), Instant::now());
        let (survey, family_bytes) = Default::default();
        Ok((Self { child, watchdog, pid, group, family, survey, surveyed_at, family_bytes, output }, socket))
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the memory of the worker and of the processes that it has started, or 0 on systems without `/proc`. Regular calls
    /// also reap its orphans.
    pub fn memory_bytes(&mut self) -> u64 {
        if let Some(surveyed) = self.survey.as_mut().and_then(FutureExt::now_or_never) {
            self.survey = None;
            if let Ok((family, bytes)) = surveyed {
                (self.family, self.family_bytes) = (family, [self.family_bytes[1], bytes]);
            }
        }
        if self.survey.is_none() && self.surveyed_at.elapsed() >= SURVEY_EVERY {
            let mut family = self.family.clone();
            self.surveyed_at = Instant::now();
            self.survey = Some(tokio::task::spawn_blocking(move || {
                family.update();
                let bytes = family.memory_bytes();
                (family, bytes)
            }));
        }
        self.family.worker_bytes().max(self.family_bytes[0].min(self.family_bytes[1]))
    }

    /// Waits until the worker exits, and describes how.
    pub async fn exit(&mut self) -> String {
        self.child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string())
    }

    /// [`Process::exit`] for a worker that seems to be exiting.
    pub async fn exit_soon(&mut self) -> Option<String> {
        tokio::time::timeout(EXIT_TIMEOUT, self.exit()).await.ok()
    }

    /// Gives a worker whose socket is closed the time for its stop hooks.
    pub async fn await_stop_hooks(&mut self) {
        if tokio::time::timeout(STOP_TIMEOUT, self.exit()).await.is_err() {
            let seconds = STOP_TIMEOUT.as_secs();
            tracing::warn!(worker = self.pid, "the stop hooks of a worker have not ended within {seconds} s");
        }
        // Their last lines may still be in the pipe.
        self.kill().await;
        self.last_lines().await;
    }

    /// Kills the worker and its children, and waits for their end.
    pub async fn kill(&mut self) {
        let Some(group) = self.signal() else { return };
        self.exit().await;
        if let Some(watchdog) = &mut self.watchdog {
            let _ = watchdog.wait().await;
        }
        // As the first process of a container, the node inherits the worker's children.
        if rustix::process::getpid().is_init() {
            tokio::time::sleep(EXIT_TIMEOUT).await;
            while let Ok(Some(_)) = rustix::process::waitpgid(group, WaitOptions::NOHANG) {}
            if self.family.has_members() {
                self.family.update();
            }
        }
    }

    fn signal(&mut self) -> Option<Pid> {
        let group = self.group.take()?;
        let _ = rustix::process::kill_process_group(group, Signal::KILL);
        // The worker may have left its group.
        let _ = self.child.start_kill();
        self.family.kill();
        Some(group)
    }

    async fn last_lines(&mut self) -> String {
        tokio::time::timeout(EXIT_TIMEOUT, &mut self.output)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal();
    }
}

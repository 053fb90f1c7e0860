//! Starts and ends the process of one worker.

use crate::{
    budget::Share, dotenv, errors::WorkerError, family::Family, link::Frames, log, options::WorkerOptions,
    release::ReleaseSetup,
};
use afdg_process::environment;
use afdg_runtime::handler_log::ReleaseLog;
use afdg_worker_api::Hello;
use futures::FutureExt;
use rustix::process::{Pid, Signal, WaitOptions};
use std::{
    collections::{BTreeMap, BTreeSet},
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
/// The same time for a release, as a multiple of the time for which a worker may hang. The default is equal.
const RELEASE_START_HANGS: u32 = 12;
/// Interval at which the memory of a release is measured while it loads. A program fills some 50 MiB in this time.
const MEASURE_EVERY: Duration = Duration::from_millis(20);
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
    let options = WorkerOptions { runs_hooks: false, ..WorkerOptions::new(Vec::new()) };
    describe_as(file, &options, Kind::Own).await
}

/// Like [`describe`], for a file that is about to be deployed: with the `env` and the memory of its app. Secrets that this
/// machine lacks are empty.
pub async fn rehearse(
    file: &Path,
    (env, secrets): (&BTreeMap<String, String>, &BTreeSet<String>),
    memory_mib: u64,
) -> Result<Hello, WorkerError> {
    let options = WorkerOptions { runs_hooks: false, memory_mib, ..WorkerOptions::new(Vec::new()) };
    describe_as(file, &options, Kind::Rehearsal { env, secrets }).await
}

async fn describe_as(file: &Path, options: &WorkerOptions, kind: Kind<'_>) -> Result<Hello, WorkerError> {
    let Started { mut process, hello, .. } = start(file, options, kind).await?;
    process.kill().await;
    Ok(hello)
}

/// What a worker runs.
#[derive(Clone, Copy)]
pub(crate) enum Kind<'a> {
    /// A file of this program.
    Own,
    Release(&'a ReleaseSetup),
    Rehearsal {
        env: &'a BTreeMap<String, String>,
        secrets: &'a BTreeSet<String>,
    },
}

impl<'a> Kind<'a> {
    fn release(self) -> Option<&'a ReleaseSetup> {
        if let Self::Release(release) = self { Some(release) } else { None }
    }
}

/// A worker that has loaded its program.
pub(crate) struct Started {
    pub process: Process,
    pub hello: Hello,
    pub input: Frames<OwnedReadHalf>,
    pub output: OwnedWriteHalf,
}

pub(crate) async fn start(
    file: &Path,
    options: &WorkerOptions,
    kind: Kind<'_>,
) -> Result<Started, WorkerError> {
    let (release, is_of_app) = (kind.release(), !matches!(kind, Kind::Own));
    let failed = |why: String| WorkerError::Start { file: file.to_owned(), why };
    let command = command(file, options.runs_hooks, kind).map_err(failed)?;
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let log = release.map(|release| release.log.clone());
    let spawned = Process::spawn(command, log.clone());
    let (mut process, socket) =
        spawned.map_err(|error| failed(format!("{program} can't be run: {error}")))?;
    let (input, output) = socket.into_split();
    let mut input = Frames::new(input);
    input.release = log;
    process.share =
        release.map(|release| release.budget.share(options.memory_mib, release.is_on_trial.clone()));
    let timeout = release.map_or(START_TIMEOUT, |_| options.hang * RELEASE_START_HANGS);
    let loaded = tokio::select! {
        hello = input.hello() => hello,
        () = tokio::time::sleep(timeout) => Err(format!("it has not loaded within {} s", timeout.as_secs())),
        why = process.await_excess(options.memory_mib), if is_of_app => Err(why),
    };
    let why = match loaded {
        Ok(hello) => return Ok(Started { process, hello, input, output }),
        Err(why) => why,
    };
    if is_of_app && why != crate::link::CLOSED {
        // It may still be allocating.
        process.kill().await;
    }
    let exit = process.exit_soon().await;
    process.kill().await;
    let lines = process.last_lines().await;
    Err(failed(match exit.filter(|_| why == crate::link::CLOSED) {
        Some(_) if lines.contains("No module named 'afdg") => format!(
            "{program} lacks the package afdg; install it there, or name another interpreter in AFDG_PYTHON"
        ),
        Some(exit) => format!("its worker has ended ({exit})\n{lines}").trim_end().to_owned(),
        None if is_of_app => format!("{why}\n{lines}").trim_end().to_owned(),
        None => why,
    }))
}

/// Returns the command of a worker for this file, or the reason why there is none.
fn command(file: &Path, runs_hooks: bool, kind: Kind<'_>) -> Result<Command, String> {
    std::fs::File::open(file).map_err(|error| error.to_string())?;
    let file = std::path::absolute(file).map_err(|error| error.to_string())?;
    let folder = file.parent().unwrap_or(Path::new("/"));
    let interpreter = kind.release().map(|release| release.interpreter.clone());
    let extension = file.extension().and_then(|extension| extension.to_str());
    let mut command = match extension {
        Some("py") => {
            let mut command = Command::new(interpreter.unwrap_or_else(|| interpreters(folder).0));
            // Without `-P`, a `types.py` in the folder would replace the standard library's.
            command.args(["-P", "-m", "afdg._worker"]);
            command
        }
        Some("ts" | "mts" | "cts" | "js" | "mjs" | "cjs") => {
            let mut scripts =
                folder.ancestors().map(|folder| folder.join("node_modules/afdg/dist/worker.js"));
            let script = scripts.find(|script| script.exists());
            let script = script.ok_or("its project lacks the package afdg; install it there with npm")?;
            let mut command = with_socket_moved(interpreter.unwrap_or_else(|| interpreters(folder).1));
            command.arg("--enable-source-maps").arg(script);
            command
        }
        _ => return Err("the name of a file with agents ends in .py, .ts or .js".to_owned()),
    };
    command.arg(&file).current_dir(folder);
    command.args((!runs_hooks).then_some("--no-hooks"));
    if let Kind::Release(release) = kind {
        if extension == Some("py") {
            command.arg("--site").arg(&release.site);
        }
        let own = command
            .as_std()
            .get_envs()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
        let own: Vec<_> = own.collect();
        command.env_clear().envs(DEFAULT_VARIABLES).envs(release.environment()).envs(own);
        return Ok(command);
    }
    command.envs(DEFAULT_VARIABLES.into_iter().filter(|(name, _)| variable(name).is_none()));
    if let Kind::Rehearsal { secrets, .. } = kind {
        command.envs(secrets.iter().filter(|name| variable(name).is_none()).map(|name| (name, "")));
    }
    command.envs(dotenv::above(folder)?);
    if let Kind::Rehearsal { env, .. } = kind {
        command.envs(env);
    }
    for name in environment::SECRETS {
        command.env_remove(name);
    }
    Ok(command)
}

/// Returns the Python and the Node that would run the files of this folder.
pub fn interpreters(folder: &Path) -> (PathBuf, PathBuf) {
    let python = program_in("AFDG_PYTHON").unwrap_or_else(|| python(folder));
    (python, program_in("AFDG_NODE").unwrap_or_else(|| "node".into()))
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
    /// Only the worker of a release has one.
    share: Option<Share>,
}

impl Process {
    fn spawn(mut command: Command, release: Option<ReleaseLog>) -> io::Result<(Self, UnixStream)> {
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
        let output = tokio::spawn(log::output(pid, lines, release));
        let group = Pid::from_raw(leader.unwrap_or(pid) as i32);
        let (family, surveyed_at) = (Family::new(pid, leader.unwrap_or(pid)), Instant::now());
        let (survey, family_bytes, share) = Default::default();
        Ok((
            Self { child, watchdog, pid, group, family, survey, surveyed_at, family_bytes, output, share },
            socket,
        ))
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

    /// Records the worker's memory in the budget for apps, and returns `false` if the worker has to be killed for it.
    pub fn fits_budget(&self, bytes: u64) -> bool {
        self.share.as_ref().is_none_or(|share| share.update(bytes))
    }

    /// Waits until a release that loads takes too much memory, and returns the reason for ending it.
    async fn await_excess(&mut self, mib_max: u64) -> String {
        loop {
            tokio::time::sleep(MEASURE_EVERY).await;
            let bytes = self.memory_bytes();
            if bytes >> 20 >= mib_max {
                return format!(
                    "it takes more than {mib_max} MiB of memory while it loads; see 'memory_mib' in afdg.toml"
                );
            } else if !self.fits_budget(bytes) {
                return "the node's memory for apps is used up; see its setting 'app_memory_mib'".to_owned();
            }
        }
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

//! The life of a server process: logging, signals, exit codes.

use crate::handler_log::{self, Style};
use std::{io::IsTerminal, process::ExitCode};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing_subscriber::util::SubscriberInitExt;

/// Success.
pub const EXIT_OK: u8 = 0;
/// The command ran and its result is a failure, such as a failed check or a refused call.
pub const EXIT_FAILED: u8 = 1;
/// The command line, a file or a configuration value is invalid. Nothing was done.
pub const EXIT_USAGE: u8 = 2;
/// A server could not start or continue.
pub const EXIT_SERVER_FAILED: u8 = 3;
/// A second signal ended the process before its drain was complete.
pub const EXIT_KILLED_IN_DRAIN: u8 = 4;

/// Starts logging to standard error, as text or as one JSON object per line. `filter` has the form
/// `info,afdg_router=debug`. The directive `afdg_handlers=info` sets the default level of handlers' lines.
pub fn init_tracing(filter: &str, json: bool) -> Result<(), String> {
    // Colour codes are only useful in a terminal.
    let style = if json { Style::Json } else { Style::Text { has_colours: std::io::stderr().is_terminal() } };
    handler_log::subscriber(filter, style, std::io::stderr)?.try_init().map_err(|error| error.to_string())
}

/// Creates the runtime of a process, and disables transparent huge pages, which triple the memory of a small server.
///
/// The runtime has one worker thread for each CPU. If the process `hosts_agents`, it has one thread more, since one is never lent to
/// agents' code, which may block it. The environment variable `TOKIO_WORKER_THREADS` overrides the number.
pub fn runtime(hosts_agents: bool) -> std::io::Result<tokio::runtime::Runtime> {
    runtime_builder(hosts_agents).build()
}

/// Like [`runtime`], but leaves the last step to the caller.
#[doc(hidden)] // For `afdg-process`.
pub fn runtime_builder(hosts_agents: bool) -> tokio::runtime::Builder {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "transparent huge pages can't be disabled");
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        builder.worker_threads(cpus + usize::from(hosts_agents));
    }
    builder.enable_all();
    builder
}

/// Waits for the first SIGTERM, SIGINT or SIGHUP (sent when the terminal closes). From then on, another
/// SIGTERM or SIGINT exits the process immediately.
pub async fn termination() -> std::io::Result<()> {
    termination_by().await.map(drop)
}

/// Like [`termination`], but returns the signal's name.
pub async fn termination_by() -> std::io::Result<&'static str> {
    Ok(TerminationSignals::listen()?.first().await)
}

/// The signals that ask a process to end, caught from [`TerminationSignals::listen`] on. Process 1 of a
/// container ignores signals for which it has no handler.
pub struct TerminationSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl TerminationSignals {
    pub fn listen() -> std::io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        let interrupt = signal(SignalKind::interrupt())?;
        Ok(Self { terminate, interrupt, hangup: signal(SignalKind::hangup())? })
    }

    /// Waits for the first signal and returns its name. From then on, another SIGTERM or SIGINT exits the
    /// process immediately.
    pub async fn first(self) -> &'static str {
        let Self { mut terminate, mut interrupt, mut hangup } = self;
        let signal = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            _ = hangup.recv() => "SIGHUP",
        };
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            tracing::warn!("a second signal: stopping at once");
            std::process::exit(i32::from(EXIT_KILLED_IN_DRAIN));
        });
        signal
    }
}

/// Converts one of the constants above into an [`ExitCode`].
pub fn exit(code: u8) -> ExitCode {
    ExitCode::from(code)
}

//! The end of a server process, by a signal or a failure.

use crate::ProcessError;
use afdg_runtime::process;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::task::JoinHandle;

/// Time limit for the drain of a server that has failed. The drain may never finish: a failed disk can block
/// writes for ever.
const FAILED_DRAIN_LIMIT: Duration = Duration::from_secs(20);

/// Waits for the end of a server process. Created before the server starts.
pub struct End {
    signal: JoinHandle<&'static str>,
    is_starting: Arc<AtomicBool>,
}

impl End {
    /// Starts to handle signals. Until [`End::wait`] is called, a signal exits the process immediately: a
    /// start may take a minute, because of a long log or an unreachable catalog, and the server has nothing
    /// to hand over yet.
    pub fn listen() -> Result<Self, ProcessError> {
        let signals = process::TerminationSignals::listen().map_err(ProcessError::server)?;
        let is_starting = Arc::new(AtomicBool::new(true));
        let starting = Arc::clone(&is_starting);
        let signal = tokio::spawn(async move {
            let signal = signals.first().await;
            if starting.load(SeqCst) {
                tracing::info!(signal, "stopping before the server has started");
                std::process::exit(i32::from(process::EXIT_OK));
            }
            signal
        });
        Ok(Self { signal, is_starting })
    }

    /// Runs a step of the start that has to clean up after a signal, such as one that starts child processes. A signal
    /// drops `step` instead of exiting the process. The result is then `None`, and the caller must exit.
    pub async fn unless_signalled<T>(mut self, step: impl Future<Output = T>) -> Option<(Self, T)> {
        self.is_starting.store(false, SeqCst);
        let output = tokio::select! {
            signal = &mut self.signal => {
                tracing::info!(signal = signal.ok(), "stopping before the server has started");
                return None;
            }
            output = step => output,
        };
        self.is_starting.store(true, SeqCst);
        Some((self, output))
    }

    /// Waits for a signal or for `failed`, which resolves if the server can't continue. Returns `Ok` after a
    /// signal. In both cases the caller then drains the server.
    pub async fn wait(self, failed: impl Future<Output = String>) -> Result<(), ProcessError> {
        self.is_starting.store(false, SeqCst);
        tokio::select! {
            signal = self.signal => {
                let signal = signal.map_err(ProcessError::server)?;
                tracing::info!(signal, "stopping");
                Ok(())
            }
            why = failed => {
                exit_after(FAILED_DRAIN_LIMIT);
                Err(ProcessError::Server(why))
            }
        }
    }
}

/// Exits the process after `limit`, if it is still running. Uses a separate thread, since the runtime's
/// threads may be blocked.
fn exit_after(limit: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(limit);
        tracing::error!(?limit, "the drain takes too long");
        std::process::exit(i32::from(process::EXIT_SERVER_FAILED));
    });
}

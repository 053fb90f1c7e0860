//! Runs the test in separate namespaces (network, mounts and processes), so that the kernel cleans up however
//! the run ends. When the first process inside exits, the kernel kills all others and removes every
//! interface, firewall rule and mount.
//!
//! The original process stays outside and waits for the inner one. To end the run, it closes the inner
//! process's standard input. The kernel does the same if the outer process is killed.

use crate::chaos::rights;
use anyhow::Context;
use std::{
    io::Read,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};
use tokio::signal::unix::{SignalKind, signal};

const INSIDE: &str = "AFDG_CHAOS_INSIDE";
/// Time limit for the inner process to exit after it is asked to.
const END_LIMIT: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub enum Place {
    /// In separate namespaces.
    Inside,
    /// In the machine's namespaces, because this process may not create its own.
    Unenclosed { why: String },
    /// The run took place in an inner process, which has exited with this status.
    Ended(ExitStatus),
}

/// Runs this program again in separate namespaces and waits for it. Returns immediately if this process is
/// already in such namespaces, or can't create them.
pub async fn enter() -> anyhow::Result<Place> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(Place::Inside);
    }
    let (unshare, namespaces) = match rights::own_namespaces() {
        Ok(found) => found,
        Err(error) => return Ok(Place::Unenclosed { why: format!("{error:#}") }),
    };
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut command = Command::new(unshare);
    command.args(namespaces).arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    command.env(INSIDE, "1").stdin(Stdio::piped());
    let mut inside = command.spawn().context("the run can't be started")?;
    tokio::select! {
        ended = ended(&mut inside) => return Ok(Place::Ended(ended?)),
        _ = interrupted.recv() => {}
        _ = terminated.recv() => {}
    }
    drop(inside.stdin.take());
    match tokio::time::timeout(END_LIMIT, ended(&mut inside)).await {
        Ok(ended) => Ok(Place::Ended(ended?)),
        Err(_) => {
            inside.kill()?;
            Ok(Place::Ended(inside.wait()?))
        }
    }
}

async fn ended(child: &mut Child) -> anyhow::Result<ExitStatus> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits until a signal or the outer process asks this run to end.
pub async fn told_to_end(place: &Place) -> anyhow::Result<()> {
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let (gone, mut outside) = tokio::sync::mpsc::channel::<()>(1);
    if matches!(place, Place::Inside) {
        std::thread::spawn(move || {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            drop(gone);
        });
    } else {
        // Without an outer process, keep the channel open forever.
        std::mem::forget(gone);
    }
    tokio::select! {
        _ = interrupted.recv() => {}
        _ = terminated.recv() => {}
        _ = outside.recv() => {}
    }
    Ok(())
}

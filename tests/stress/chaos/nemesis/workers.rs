//! Faults of the region nodes' workers.

use afdg_test_waiting::until;
use afdg_tests::processes::Processes;
use anyhow::ensure;
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};
use std::time::Duration;
use tokio::net::TcpStream;

/// A worker is frozen for this long before it is killed, so that it owes turns an answer.
const COLLECT_TURNS: Duration = Duration::from_millis(300);

/// Waits until a node listens, which it does after its first worker has started. A node that loses this worker earlier
/// refuses to start. Just after a quick restart, the grid looks ready although the node is not.
pub async fn until_started(node: &str, address: &str) -> anyhow::Result<()> {
    until(&format!("{node} listens"), async || Ok(TcpStream::connect(address).await.is_ok())).await
}

pub async fn kill(grid: &Processes, nodes: &[String]) -> anyhow::Result<()> {
    freeze(grid, nodes)?;
    tokio::time::sleep(COLLECT_TURNS).await;
    signal(grid, nodes, Signal::KILL).map(drop)
}

pub fn freeze(grid: &Processes, nodes: &[String]) -> anyhow::Result<()> {
    ensure!(signal(grid, nodes, Signal::STOP)? > 0, "{} have no worker", nodes.join(", "));
    Ok(())
}

pub fn thaw(grid: &Processes, nodes: &[String]) -> anyhow::Result<()> {
    signal(grid, nodes, Signal::CONT).map(drop)
}

/// Signals the workers that the nodes have now, and returns their number.
fn signal(grid: &Processes, nodes: &[String], signal: Signal) -> anyhow::Result<usize> {
    let workers: Vec<u32> = nodes.iter().flat_map(|node| grid.workers_of(node)).collect();
    grid.tell(format_args!("{signal:?} to the workers {workers:?}"));
    for pid in workers.iter().filter_map(|pid| Pid::from_raw(*pid as i32)) {
        match kill_process(pid, signal) {
            // A node ends the workers that it no longer needs.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(workers.len())
}

//! The failover during a demo. When half of the messages are recorded, the region node that leads most
//! regions is stopped, and later started again. No message may be lost or counted twice.

use crate::failure::tell;
use afdg_dev_grid::DevGrid;
use afdg_program::dev;
use anyhow::Context;
use serde::Serialize;
use std::fmt;
use tokio::sync::watch;

/// The node is started again after a further 1/`WITHOUT_PART` of all messages.
const WITHOUT_PART: u64 = 10;

/// Which node was stopped, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failover {
    pub node: String,
    /// Number of regions that the node led when it was stopped.
    pub regions_led: usize,
    pub stopped_at_message: u64,
    pub started_again_at_message: Option<u64>,
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grouped = crate::output::grouped;
        write!(
            f,
            "{}, leader of {} regions, at message {}; ",
            self.node,
            self.regions_led,
            grouped(self.stopped_at_message),
        )?;
        match self.started_again_at_message {
            Some(at) => write!(f, "started again at message {}", grouped(at)),
            None => f.write_str("it could not be started again"),
        }
    }
}

/// Waits until half of `rows` are recorded, then stops the node that leads most regions and starts it again.
/// Returns `None` if `grid` is `None`, or if the node can't be stopped, which is printed.
pub async fn half_way(
    grid: Option<&mut DevGrid>,
    rows: u64,
    mut recorded: watch::Receiver<u64>,
) -> Option<Failover> {
    let grid = grid?;
    reached(&mut recorded, rows / 2).await;
    let done = stop_and_start(grid, rows, recorded).await;
    done.inspect_err(|error| tell(format_args!("can't stop a leader: {error:#}"))).ok()
}

async fn stop_and_start(
    grid: &mut DevGrid,
    rows: u64,
    mut recorded: watch::Receiver<u64>,
) -> anyhow::Result<Failover> {
    let (node, regions_led) = grid.busiest_node().context("no region node is running")?;
    let stopped_at_message = *recorded.borrow();
    grid.stop_node(&node).await.map_err(dev::failure)?;
    reached(&mut recorded, (stopped_at_message + rows / WITHOUT_PART).min(rows)).await;
    let at = *recorded.borrow();
    let started_again_at_message = match grid.start_node(&node).await {
        Ok(()) => Some(at),
        Err(error) => {
            tell(format_args!("can't start {node} again: {error:#}"));
            None
        }
    };
    Ok(Failover { node, regions_led, stopped_at_message, started_again_at_message })
}

/// Waits until `count` messages are recorded, or until all messages have been sent.
async fn reached(recorded: &mut watch::Receiver<u64>, count: u64) {
    // An error means that the sender was dropped: no more messages will be recorded.
    let _ = recorded.wait_for(|recorded| *recorded >= count).await;
}

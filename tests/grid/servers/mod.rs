//! Servers that join and leave, whose address changes, whose clock is wrong, or whose data is old: calls go on, and
//! the grid reports the problem.

mod addresses;
mod clocks;
mod members;
mod old_data;
mod stale_reads;

use afdg_dev_grid::DevGrid;
use afdg_example_counter::v1::{AddRequest, Count};
use afdg_proto::pb::admin::{GetStatusRequest, GetStatusResponse, cluster_client::ClusterClient};
use afdg_tests::{client::Client, eventually};
use anyhow::{Result, ensure};

/// Enough agents to have one in every region of a small grid.
const COUNTERS: usize = 24;

/// Adds to counters in all regions, each within a deadline of 10 s.
async fn add_everywhere(client: &Client) -> Result<()> {
    for number in 0..COUNTERS {
        let request = AddRequest { counter: format!("c{number}"), delta: 1 };
        client.call::<_, Count>("/counter.v1.Counter/Add", request).await?;
    }
    Ok(())
}

/// Waits until the grid's status meets a condition, and returns the status.
async fn until_status(
    grid: &DevGrid,
    what: &str,
    holds: impl Fn(&GetStatusResponse) -> bool,
) -> Result<GetStatusResponse> {
    let mut cluster = ClusterClient::connect(grid.endpoint()).await?;
    eventually(async || {
        let status = cluster.get_status(GetStatusRequest {}).await?.into_inner();
        ensure!(holds(&status), "never: {what}; {status:?}");
        Ok(status)
    })
    .await
}

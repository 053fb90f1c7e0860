//! SIGTERM: a region node hands over its leadership before it exits.

use crate::processes::grid;
use afdg_tests::{cluster::Cluster, load::Load};
use anyhow::Result;
use std::time::Duration;

/// Time limit for a region node's exit: 5 s to hand over leadership and 5 s for its tasks.
const END_LIMIT: Duration = Duration::from_secs(10);
/// Longest pause of calls during a handover. Shorter than the 1.4 s after which replicas would elect a new
/// leader without a handover.
const HAND_OVER_GAP_MAX: Duration = Duration::from_millis(1_200);

#[tokio::test(flavor = "multi_thread")]
async fn a_region_node_that_is_told_to_end_fails_no_call() -> Result<()> {
    let mut grid = grid().await?;
    let cluster = Cluster::new(&grid.endpoints()[0])?;
    let load = Load::start(&grid.endpoints(), &cluster.regions().await?)?;
    for name in grid.names_of("node") {
        cluster.let_lead_all(&name).await?;
        load.go_on(5).await?;
        load.forget_gaps();
        grid.terminate(&name)?;
        let status = grid.ended(&name, END_LIMIT).await?;
        load.go_on(5).await?;
        assert_eq!(status.code(), Some(0), "{name} ended with {status}");
        load.check_gap(HAND_OVER_GAP_MAX, &format!("{name} was told to end"))?;
        grid.restart(&name)?;
        grid.wait_until_ready().await?;
    }
    assert_eq!(load.repeats(), 0, "clients had to repeat calls that the grid should have");
    load.finish().await?.check(20).await?;
    // Stops all servers at the same time, so the last node can't hand over its leadership.
    grid.stop().await
}

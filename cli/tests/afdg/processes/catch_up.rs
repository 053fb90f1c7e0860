//! A region node that has missed entries which the other nodes have already deleted from their logs.

use crate::processes::AFDG;
use afdg_tests::{
    cluster::Cluster,
    load::Load,
    processes::{Options, Processes},
};
use anyhow::{Result, ensure};

/// So small that every check triggers a checkpoint.
const REGION_DIRTY_BYTES: u64 = 4 * 1024;
/// Calls of each client while the node is down. Enough for several checkpoints, so that the entries which the
/// node lacks are deleted.
const MISSED: usize = 60;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_what_was_purged_catches_up_by_snapshot() -> Result<()> {
    let options = Options { region_dirty_bytes: Some(REGION_DIRTY_BYTES), ..Options::small() };
    let mut grid = Processes::start(AFDG, options).await?;
    let cluster = Cluster::new(&grid.endpoints()[0])?;
    let regions = cluster.regions().await?;
    let load = Load::start(&grid.endpoints(), &regions)?;
    load.go_on(5).await?;

    grid.kill("node-2")?;
    load.go_on(MISSED).await?;
    grid.restart("node-2")?;
    grid.wait_until_ready().await?;
    // The node can lead only once it has all acknowledged entries.
    cluster.let_lead_all("node-2").await?;
    let installed = grid.log("node-2").matches("a peer's snapshot took the place").count();
    ensure!(
        installed >= regions.len(),
        "{installed} of {} regions were caught up by snapshot",
        regions.len()
    );
    load.go_on(5).await?;

    // The snapshot must be on the node's disk.
    grid.kill("node-2")?;
    load.go_on(2).await?;
    grid.restart("node-2")?;
    grid.wait_until_ready().await?;
    cluster.let_lead_all("node-2").await?;
    load.go_on(5).await?;
    load.finish().await?.check(20).await?;
    grid.finish()
}

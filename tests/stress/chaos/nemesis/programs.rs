//! The programs that servers run. Each restart may be an update or a rollback.
//!
//! Until the cluster is upgraded, servers have the current or the previous format version. Region nodes host one or both
//! versions of the account.

use crate::node::ACCOUNT_VERSIONS;
use afdg_proto::pb::admin::{UpgradeClusterRequest, cluster_client::ClusterClient};
use afdg_tests::{PATIENCE, client::Client, processes::Processes};
use afdg_types::limits::FORMAT_VERSION;
use anyhow::ensure;
use rand::{RngExt, rngs::StdRng};
use std::time::Duration;
use tokio::time::Instant;

const FORMAT: &str = "AFDG_TEST_FORMAT_VERSION";

/// Selects the programs for the first start. Every second server has the previous format version.
pub fn mix_formats(grid: &mut Processes) -> anyhow::Result<()> {
    grid.names()
        .iter()
        .step_by(2)
        .try_for_each(|name| grid.set_variable(name, FORMAT, &(FORMAT_VERSION - 1).to_string()))
}

/// Selects the programs for the next start.
pub fn draw(grid: &mut Processes, is_upgraded: bool, random: &mut StdRng) -> anyhow::Result<()> {
    for name in grid.names() {
        let format = FORMAT_VERSION - u32::from(!is_upgraded && random.random());
        grid.set_variable(&name, FORMAT, &format.to_string())?;
        grid.set_variable(&name, ACCOUNT_VERSIONS, ["1", "12", "2"][random.random_range(0..3)])?;
    }
    Ok(())
}

/// Selects the same program for the next start of all region nodes. The catalog plans shifts of its own only then.
pub fn unify(grid: &mut Processes) -> anyhow::Result<()> {
    grid.names().iter().try_for_each(|name| grid.set_variable(name, ACCOUNT_VERSIONS, "12"))
}

/// Restarts the servers one by one with the current format version, and raises that of the cluster.
pub async fn upgrade(grid: &mut Processes, random: &mut StdRng) -> anyhow::Result<()> {
    draw(grid, true, random)?;
    for name in [grid.names_of("catalog"), grid.names_of("node")].concat() {
        grid.terminate(&name)?;
        grid.ended(&name, PATIENCE).await?;
        grid.restart(&name)?;
        grid.wait_until_recovered().await?;
    }
    let mut cluster = ClusterClient::new(Client::lazy(&grid.endpoint()?)?.channel());
    let request =
        UpgradeClusterRequest { dry_run: false, actor: "chaos".to_owned(), reason: "a test".to_owned() };
    let give_up = Instant::now() + PATIENCE;
    loop {
        match cluster.upgrade_cluster(request.clone()).await {
            Ok(upgraded) => {
                grid.tell(format_args!("{:?}", upgraded.get_ref()));
                return Ok(());
            }
            Err(status) => ensure!(Instant::now() < give_up, "the cluster can't be upgraded: {status}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

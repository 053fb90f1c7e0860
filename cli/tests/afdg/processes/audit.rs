//! Commands that change many agents leave one audit record each, which the catalog's log repeats. Records outlast bursts.

use crate::processes::AFDG;
use afdg_proto::pb::admin::{SetSettingsRequest, cluster_client::ClusterClient};
use afdg_tests::{
    PATIENCE, eventually,
    processes::{Options, Processes},
};
use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};

/// More than one request of `afdg agent delete` holds.
const AGENTS: usize = 250;

async fn afdg(grid: &mut Processes, line: &str) -> Result<String> {
    let line = format!("{line} --endpoint {}", grid.endpoint()?);
    let (status, printed) = grid.run_to_end(&line.split(' ').collect::<Vec<_>>(), PATIENCE).await?;
    ensure!(status.success(), "afdg {line}: {printed}");
    Ok(printed)
}

/// A new cluster needs a moment to reach the newest format version.
async fn until_upgraded(grid: &mut Processes) -> Result<()> {
    eventually(async || {
        ensure!(!afdg(grid, "status").await?.contains("format version"), "the cluster is not upgraded");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_of_many_requests_leaves_one_record() -> Result<()> {
    let mut grid = Processes::start(AFDG, Options::smallest()).await?;
    let line = |key| format!(r#"{{"agent":"bank.v1.Account/{key}","entities":{{"balance":[500]}}}}"#);
    // The first agent is too large for one request.
    let items = vec![format!("\"{}\"", "x".repeat(100_000)); 25].join(",");
    let large = format!(r#"{{"agent":"bank.v1.Account/large","entities":{{"notes":[{items}]}}}}"#);
    let lines: Vec<String> = [large].into_iter().chain((1..AGENTS).map(line)).collect();
    std::fs::write(grid.folder().join("agents.jsonl"), lines.join("\n"))?;
    until_upgraded(&mut grid).await?;

    afdg(&mut grid, "agent import agents.jsonl --unchecked --actor ann --reason new").await?;
    afdg(&mut grid, "agent delete --type bank.v1.Account --actor ann --reason old").await?;
    let audit = afdg(&mut grid, "audit list").await?;
    ensure!(audit.lines().filter(|line| line.contains(" ann ")).count() == 2, "{audit}");
    for action in [format!("import {AGENTS} agents"), format!("delete {AGENTS} agents")] {
        ensure!(audit.contains(&action), "{audit}");
        grid.until_printed("catalog-1", &action).await?;
    }
    grid.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_records_displaces_no_earlier_one() -> Result<()> {
    const BURST: usize = 1_100;
    let mut grid = Processes::start(AFDG, Options::smallest()).await?;
    until_upgraded(&mut grid).await?;
    afdg(&mut grid, "cluster set ids_kept_s=90000 --actor ann --reason before").await?;
    let cluster = ClusterClient::connect(grid.endpoint()?).await?;
    let change = async |number: usize| {
        let request = SetSettingsRequest {
            set: [("ids_kept_s".to_owned(), 90_001 + number as u64)].into(),
            actor: "eve".to_owned(),
            reason: "burst".to_owned(),
            ..SetSettingsRequest::default()
        };
        cluster.clone().set_settings(request).await.map(drop)
    };
    stream::iter(0..BURST).map(change).buffer_unordered(16).try_collect::<()>().await?;
    let audit = afdg(&mut grid, "audit list --limit 2000").await?;
    let records_of = |actor: &str| audit.lines().filter(|line| line.contains(actor)).count();
    ensure!((records_of(" ann "), records_of(" eve ")) == (1, BURST), "{audit}");
    grid.finish()
}

//! Failovers, shifts and a restore during delivery.
//!
//! In each test, a record that keeps failing holds another one back, so that an inbox has records throughout.

use super::{
    api::{Api, entry},
    during, size, start,
    tally::{POISON, TALLY, program, program_with_defect},
};
use crate::changes::deploy;
use afdg_backup::Repository;
use afdg_tests::{PATIENCE, cluster::Cluster};
use anyhow::{Context, Result};
use futures::FutureExt;

/// Number of records that [`hold_records`] leaves pending.
const HELD: u64 = 16;

/// Makes eight agents in different slots wait for a fixed program.
async fn hold_records(api: &Api) -> Result<()> {
    let keys = (0..HELD / 2).map(|number| format!("held-{number}"));
    api.publish("entries", 0, keys.flat_map(|key| [entry(&key, POISON), entry(&key, 1)]).collect()).await?;
    api.until_pending(TALLY, "entries", HELD).await
}

#[tokio::test(flavor = "multi_thread")]
async fn records_take_effect_once_through_a_failover_a_split_and_a_merge() -> Result<()> {
    let (mut grid, api, _folder) = start(program_with_defect(), size(3, 2)).await?;
    let cluster = Cluster::new(&grid.endpoint())?;
    hold_records(&api).await?;
    let disturb = async {
        let new = cluster.split(1).await?;
        let (busiest, _) = grid.busiest_node().context("no node runs")?;
        grid.stop_node(&busiest).await?;
        api.publish("entries", 1, vec![entry("meanwhile", 1)]).await?;
        grid.start_node(&busiest).await?;
        grid.wait_until_ready(PATIENCE).await?;
        cluster.merge(2, new).await
    };
    during(disturb.boxed_local(), async |number| api.publish_round(&[number]).await).await?;
    api.until_pending(TALLY, "entries", HELD).await?;

    deploy(&mut grid, &["node-1", "node-2", "node-3"], &program()).await?;
    assert!(api.check_entries().await? > HELD as usize + 1);
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_continues_after_a_restore_into_more_regions_with_declared_topics() -> Result<()> {
    const BACKLOG: i64 = 30;
    let (grid, api, _folder) = start(program_with_defect(), size(1, 2)).await?;
    let repository = Repository::in_memory();
    hold_records(&api).await?;
    api.publish_round(&Vec::from_iter(-100 - BACKLOG..-100)).await?;
    let backup = api.back_up(&repository).boxed_local();
    let manifest = during(backup, async |number| api.publish_round(&[number]).await).await?;
    let topics = api.list_topics().await?;
    grid.stop().await;

    let (grid, api, _folder) = start(program(), size(1, 3)).await?;
    api.set_paused("json", true).await?;
    api.restore(&repository, &manifest).await?;
    assert_eq!(api.list_topics().await?, topics);
    let restored = api.check_entries().await?;
    assert!(restored >= HELD as usize + 16 * BACKLOG as usize, "{restored}");
    api.publish_round(&[1_000]).await?;
    assert_eq!(api.check_entries().await?, restored + 16);
    assert_eq!(api.subscription(TALLY, "json").await?.state, "paused");
    grid.stop().await;
    Ok(())
}

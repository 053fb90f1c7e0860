//! A single wrong wall clock doesn't affect callers, and is reported.

use crate::servers::{add_everywhere, until_status};
use afdg_tests::{client::Client, grid};
use anyhow::{Result, ensure};

const HOUR_MS: i64 = 3_600_000;
const MINUTE_MS: i64 = 60_000;

/// Checks that calls succeed while one server's clock is wrong, and that the grid's status reports it.
async fn check(server: &str, ahead_ms: i64) -> Result<()> {
    let (grid, _folder) = grid(|options| {
        options.clocks_ahead_ms.insert(server.to_owned(), ahead_ms);
    })
    .await?;
    let client = Client::connect(&grid.endpoint()).await?;
    add_everywhere(&client).await?;
    let by = if ahead_ms < 0 { "behind the cluster's time" } else { "ahead of the cluster's time" };
    let is_told = |text: &String| text.contains("clock of") && text.contains(by);
    let status =
        until_status(&grid, "the wrong clock is named", |status| status.troubles.iter().any(is_told)).await?;
    ensure!(status.troubles.len() == 1, "the others' clocks are right: {:?}", status.troubles);
    add_everywhere(&client).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_node_may_be_an_hour_ahead() -> Result<()> {
    check("node-1", HOUR_MS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_node_may_be_a_minute_behind() -> Result<()> {
    check("node-2", -MINUTE_MS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extension_may_be_a_minute_ahead() -> Result<()> {
    check("extension-1", MINUTE_MS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extension_may_be_an_hour_behind() -> Result<()> {
    check("extension-1", -HOUR_MS).await
}

/// The first server usually leads a new catalog. Even then, its clock must not determine cluster time.
#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_server_may_be_an_hour_ahead() -> Result<()> {
    check("catalog-1", HOUR_MS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_server_may_be_a_minute_behind() -> Result<()> {
    check("catalog-3", -MINUTE_MS).await
}

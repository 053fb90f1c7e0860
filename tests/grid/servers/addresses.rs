//! If a server has another address after a restart, its running peers find it.

use crate::servers::{add_everywhere, until_status};
use afdg_proto::pb::admin::GetStatusResponse;
use afdg_tests::{client::Client, grid};
use anyhow::Result;

#[tokio::test(flavor = "multi_thread")]
async fn regions_survive_the_next_death_after_a_node_has_moved() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    grid.stop_node("node-2").await?;
    grid.move_node("node-2").await?;
    grid.start_node("node-2").await?;
    let followed = |status: &GetStatusResponse| {
        status.nodes_live == 3 && status.regions_with_leader == 3 && status.troubles.is_empty()
    };
    until_status(&grid, "the moved node is live and its replicas follow", followed).await?;
    grid.stop_node("node-1").await?;
    add_everywhere(&client).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_gives_a_wrong_address_is_named_until_it_is_corrected() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    // No server listens on this port.
    const WRONG: &str = "127.0.0.1:1";
    grid.set_advertised("node-3", Some(WRONG));
    grid.stop_node("node-3").await?;
    grid.start_node("node-3").await?;
    let is_named = |text: &String| text.starts_with("node-3 is joining") && text.contains(WRONG);
    let named = |status: &GetStatusResponse| status.nodes_live == 2 && status.troubles.iter().any(is_named);
    until_status(&grid, "the wrong address is named", named).await?;
    add_everywhere(&client).await?;

    grid.set_advertised("node-3", None);
    grid.stop_node("node-3").await?;
    grid.start_node("node-3").await?;
    let well = |status: &GetStatusResponse| status.nodes_live == 3 && status.troubles.is_empty();
    until_status(&grid, "the node is back", well).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_survives_the_next_death_after_servers_have_moved() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    for moved in [1, 2] {
        grid.stop_catalog(moved).await?;
        grid.move_catalog(moved).await?;
        grid.start_catalog(moved).await?;
        let address = grid.layout().catalogs[moved as usize - 1].clone();
        until_status(&grid, "the moved server is followed", |status| {
            status.catalog.iter().any(|s| s.address == address && matches!(&*s.state, "leader" | "follower"))
        })
        .await?;
    }
    // Only the two moved servers remain. Their new addresses are not in the configuration of other servers.
    grid.stop_catalog(3).await?;
    until_status(&grid, "the third is missed", |status| status.catalog.iter().any(|s| s.state == "silent"))
        .await?;
    grid.stop().await;
    Ok(())
}

/// A majority moves at once. The replicated addresses are then wrong, but the configured ones are correct.
#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_that_moves_as_a_whole_comes_up_again() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    for id in 1..=3 {
        grid.stop_catalog(id).await?;
    }
    for id in [1, 2] {
        grid.move_catalog(id).await?;
    }
    for id in 1..=3 {
        grid.start_catalog(id).await?;
    }
    until_status(&grid, "all three are there", |status| {
        let addresses: Vec<_> = status.catalog.iter().map(|server| server.address.clone()).collect();
        addresses == grid.layout().catalogs && status.nodes_live == 3
    })
    .await?;
    grid.stop().await;
    Ok(())
}

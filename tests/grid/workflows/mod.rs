//! Waits, actions, named sends, streams and the API for messages, with the agents of `flow.proto`.

mod access;
mod actions;
mod api;
mod flow;
mod messages;
mod operations;
mod outside;
mod script;
mod sends;
mod waits;

use afdg_dev_grid::{DevGrid, Size};
use anyhow::Result;
use api::Api;
use outside::Outside;
use tempfile::TempDir;

const HOUR_MS: u64 = 3_600_000;

fn size(nodes: u16, regions: u16) -> Size {
    Size { catalogs: Some(1), nodes: Some(nodes), regions: Some(regions) }
}

async fn start(size: Size) -> Result<(DevGrid, Api, TempDir)> {
    let outside = Outside::default();
    let program = flow::program(&outside)?;
    let (grid, folder) = afdg_tests::grid(|options| (options.agents, options.size) = (program, size)).await?;
    let api = Api::new(&grid.endpoint(), outside, None)?;
    Ok((grid, api, folder))
}

/// Returns an actor and a reason.
fn signature() -> (String, String) {
    ("ann".to_owned(), "a test".to_owned())
}

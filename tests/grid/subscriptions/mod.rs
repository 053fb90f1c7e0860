//! Subscriptions, indexes and event sourcing, with the agents of `tally.proto`.

mod access;
mod api;
mod delivery;
mod disturbances;
mod events;
mod failures;
mod indexes;
mod positions;
mod tally;

use afdg_agent::host::AgentHost;
use afdg_dev_grid::{DevGrid, Size};
use anyhow::Result;
use api::Api;
use futures::future::LocalBoxFuture;
use std::{cell::Cell, sync::Arc, time::Duration};
use tempfile::TempDir;

/// Pause between the steps of [`during`], which limits their CPU time.
const STEP_PAUSE: Duration = Duration::from_millis(50);

fn size(nodes: u16, regions: u16) -> Size {
    Size { catalogs: Some(1), nodes: Some(nodes), regions: Some(regions) }
}

async fn start(program: Arc<dyn AgentHost>, size: Size) -> Result<(DevGrid, Api, TempDir)> {
    let (grid, folder) = afdg_tests::grid(|options| (options.agents, options.size) = (program, size)).await?;
    let api = Api::new(&grid.endpoint())?;
    Ok((grid, api, folder))
}

/// Repeats `step` with the numbers from 0 on, until `work` has ended. Finishes the last step, so that no write is in flight
/// afterwards.
pub async fn during<T>(
    work: LocalBoxFuture<'_, Result<T>>,
    mut step: impl AsyncFnMut(i64) -> Result<()>,
) -> Result<T> {
    let has_ended = Cell::new(false);
    let work = async { work.await.inspect(|_| has_ended.set(true)) };
    let steps = Box::pin(async {
        let mut number = 0;
        while !has_ended.get() {
            step(number).await?;
            number += 1;
            tokio::time::sleep(STEP_PAUSE).await;
        }
        anyhow::Ok(())
    });
    Ok(tokio::try_join!(work, steps)?.0)
}

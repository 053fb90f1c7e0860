//! Transactions across agents.

mod histories;

use afdg_agent::{CallError, NativeHost};
use afdg_dev_grid::DevGrid;
use afdg_proto::status::to_call_error;
use afdg_tests::{
    client::Client,
    grid,
    lists::{
        self,
        v1::{Plan, Seen, Values},
    },
};
use anyhow::Result;
use std::sync::Arc;
use tempfile::TempDir;

/// A grid of three regions with lists.
struct Lists {
    client: Client,
    _grid: (DevGrid, TempDir),
}

impl Lists {
    async fn start() -> Result<Self> {
        let agents =
            NativeHost::new().with(afdg_example_counter::counter()).with(lists::left()).with(lists::right());
        let grid = grid(|options| options.agents = Arc::new(agents)).await?;
        Ok(Self { client: Client::connect(&grid.0.endpoint()).await?, _grid: grid })
    }

    async fn run(&self, plan: &Plan) -> Result<Seen, CallError> {
        self.client.call(&plan.path(), plan.clone()).await.map_err(|status| to_call_error(&status).into())
    }

    async fn read(&self, list: &str) -> Result<Vec<u64>> {
        let plan = Plan::of(list, "Read");
        Ok(self.client.call::<_, Values>(&plan.path(), plan).await?.values)
    }
}

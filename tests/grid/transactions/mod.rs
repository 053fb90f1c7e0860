//! Transactions across agents.

mod histories;
mod operators;
mod test_grid;

use afdg_agent::{CallError, NativeHost};
use afdg_dev_grid::DevGrid;
use afdg_proto::status::to_call_error;
use afdg_tests::{
    client::Client,
    grid,
    lists::{
        self,
        v1::{Calls, Plan, Seen, Values},
    },
};
use anyhow::Result;
use std::sync::Arc;
use tempfile::TempDir;

fn program() -> Arc<NativeHost> {
    Arc::new(NativeHost::new().with(afdg_example_counter::counter()).with(lists::left()).with(lists::right()))
}

/// Returns a transaction that appends 16 to the list `root`, and 17 to the list `other`.
fn append_to_both(root: &str, other: &str) -> Plan {
    let calls = vec![Calls { plans: vec![Plan { number: 17, appends: true, ..Plan::of(other, "Run") }] }];
    Plan { number: 16, appends: true, calls, ..Plan::of(root, "Transact") }
}

/// A grid of three regions with lists.
struct Lists {
    client: Client,
    _grid: (DevGrid, TempDir),
}

impl Lists {
    async fn start() -> Result<Self> {
        let grid = grid(|options| options.agents = program()).await?;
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

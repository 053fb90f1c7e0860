//! Calls that accept older data.

use crate::servers::{COUNTERS, add_everywhere};
use afdg_dev_grid::DevGrid;
use afdg_example_counter::v1::{AddRequest, Count, GetRequest};
use afdg_tests::{client::Client, grid};
use anyhow::{Result, ensure};
use prost::Message;
use tonic::{Code, Request, Status};

const MAX_STALENESS: &str = "afdg-max-staleness";
const GET: &str = "/counter.v1.Counter/Get";
const ADD: &str = "/counter.v1.Counter/Add";

async fn call<Q: Message + 'static>(
    client: &Client,
    path: &str,
    request: Q,
    age: &str,
) -> Result<i64, Status> {
    let mut request = Request::new(request);
    request.set_timeout(std::time::Duration::from_secs(5));
    request.metadata_mut().insert(MAX_STALENESS, age.parse().expect("an age is ASCII"));
    client.request::<_, Count>(path, request).await.map(|count| count.value)
}

fn get(number: usize) -> GetRequest {
    GetRequest { counter: format!("c{number}") }
}

/// Reads each counter often enough that each replica has responded.
async fn read_everywhere(client: &Client, age: &str) -> Result<()> {
    for number in (0..COUNTERS).cycle().take(COUNTERS * 8) {
        let value = call(client, GET, get(number), age).await?;
        ensure!(value == 1, "c{number} is {value}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn any_replica_responds_with_data_that_is_recent_enough() -> Result<()> {
    let (mut grid, _folder) = grid(|_| {}).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    add_everywhere(&client).await?;

    // No replica may miss a change that was acknowledged before the call.
    for value in 2..60 {
        let add = AddRequest { counter: "current".to_owned(), delta: 1 };
        client.call::<_, Count>(ADD, add).await?;
        let get = GetRequest { counter: "current".to_owned() };
        let seen = call(&client, GET, get, "0s").await?;
        ensure!(seen + 1 == value, "{seen} after {} changes", value - 1);
    }

    for (path, age) in [(ADD, "5s"), (GET, "yesterday"), (GET, "25h")] {
        let refused = call(&client, path, get(0), age).await.err().map(|status| status.code());
        ensure!(refused == Some(Code::InvalidArgument), "{path} with {age}: {refused:?}");
    }

    read_everywhere(&client, "1h").await?;
    lose_majority(&mut grid).await?;
    let current = call(&client, GET, get(0), "0s").await.err();
    ensure!(current.is_some(), "without a majority, nobody knows the current value");
    read_everywhere(&client, "1h").await?;
    grid.stop().await;
    Ok(())
}

async fn lose_majority(grid: &mut DevGrid) -> Result<()> {
    for node in ["node-1", "node-2"] {
        grid.stop_node(node).await?;
    }
    Ok(())
}

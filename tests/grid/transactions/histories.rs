//! The histories of concurrent clients are strictly serializable with transactions, and not without them.

use super::{Lists, append_to_both};
use afdg_tests::{
    eventually,
    lists::{Planner, Request, v1::Plan},
    serializability::{self, Transaction},
};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use std::time::Instant;

const CLIENTS: u32 = 8;
const REQUESTS: usize = 60;
const LISTS: u64 = 8;

/// Returns the history of all clients. `adapt` changes their planners.
async fn history(grid: &Lists, adapt: fn(Planner) -> Planner) -> Result<Vec<Transaction>> {
    let began = Instant::now();
    let now = || began.elapsed().as_nanos() as u64;
    let client = async |number: u32| {
        let (mut planner, mut history) = (adapt(Planner::new(number, number.into())), Vec::new());
        for _ in 0..REQUESTS {
            let plan = planner.draw(Planner::lists(0, LISTS));
            let request = Request::new(&plan, now());
            history.push(match grid.run(&plan).await {
                // Ordinary calls can wait for each other.
                Err(error) if plan.method != "Transact" && error.reason() == "CALL_CYCLE" => {
                    request.unanswered()
                }
                answer => request.answered(answer, now())?,
            });
        }
        anyhow::Ok(history)
    };
    Ok(try_join_all((0..CLIENTS).map(client)).await?.concat())
}

async fn check(grid: &Lists, history: &[Transaction]) -> Result<()> {
    let read = async |list: String| anyhow::Ok((list.clone(), grid.read(&list).await?));
    let lists = try_join_all(Planner::lists(0, LISTS).into_iter().map(read)).await?;
    serializability::check(history, &lists.into_iter().collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn random_transactions_are_strictly_serializable() -> Result<()> {
    let grid = Lists::start().await?;
    let history = history(&grid, |planner| planner).await?;
    // The last sends may be on their way.
    eventually(async || check(&grid, &history).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_calls_without_transactions_are_not() -> Result<()> {
    let grid = Lists::start().await?;
    let checked = async { check(&grid, &history(&grid, Planner::without_transactions).await?).await };
    let anomaly = format!("{:#}", checked.await.unwrap_err());
    assert!(anomaly.starts_with("transaction"), "{anomaly}");
    Ok(())
}

/// Appends to two lists with `method`, and reads the second and then the first meanwhile.
async fn read_in_between(grid: &Lists, method: &str, generation: u64) -> Result<()> {
    let (began, names) = (Instant::now(), Planner::lists(generation, 2));
    let run = async |plan: Plan| {
        let request = Request::new(&plan, began.elapsed().as_nanos() as u64);
        request.answered(grid.run(&plan).await, began.elapsed().as_nanos() as u64)
    };
    let write =
        run(Plan { method: method.to_owned(), takes_ms: 300, ..append_to_both(&names[0], &names[1]) });
    let read = async {
        let look = |number, list| run(Plan { number, ..Plan::of(list, "Look") });
        let second = eventually(async || Some(look(32, &names[1]).await?).filter(has_seen).context("empty"));
        anyhow::Ok([second.await?, look(48, &names[0]).await?])
    };
    let (write, [second, first]) = tokio::try_join!(write, read)?;
    serializability::check(&[write, second, first], &names.into_iter().zip([vec![16], vec![17]]).collect())
}

fn has_seen(transaction: &Transaction) -> bool {
    transaction.reads[0].length > 0
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_see_the_middle_of_ordinary_calls_but_not_of_a_transaction() -> Result<()> {
    let (grid, mut generation) = (Lists::start().await?, 0);
    let anomaly = eventually(async || {
        generation += 1;
        read_in_between(&grid, "Run", generation).await.err().context("the reads have come too late")
    });
    let anomaly = anomaly.await?.to_string();
    assert!(anomaly.starts_with("no serial order exists"), "{anomaly}");
    read_in_between(&grid, "Transact", 0).await
}

//! Signals, and named promises that are reset while handlers wait for them.

use super::{outside::call, type_with};
use crate::{AgentRef, NamedPromise, Signal, Tasks, inspect, testing::TestGrid};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const NUMBERS: Signal<u32> = Signal::new("numbers");
const READY: NamedPromise<u32> = NamedPromise::new("ready");

/// The request is a verb and numbers.
fn grid() -> TestGrid {
    TestGrid::new([type_with(true, |ctx, request| {
        Box::pin(async move {
            let (verb, numbers) = request.split_once(' ').unwrap();
            let mut got = Vec::new();
            for number in numbers.split(' ').map(|number| number.parse::<u32>().unwrap()) {
                match verb {
                    "send" => ctx.signal(&NUMBERS, &number).await?,
                    "complete" => drop(ctx.complete(&READY, &number).await?),
                    "wait" => {
                        got.push(ctx.wait_for(&READY, MINUTE).await?);
                        ctx.reset(&READY).await?;
                    }
                    "race" => {
                        let mut tasks = Tasks::new();
                        (0..number).for_each(|_| tasks.wait_for(&NUMBERS, MINUTE, Result::unwrap));
                        got.extend(tasks.join_next(ctx).await?);
                    }
                    _ => {
                        for _ in 0..number {
                            got.push(ctx.wait_for(&NUMBERS, MINUTE).await?);
                        }
                    }
                }
            }
            match verb {
                "refuse" => Err(crate::AgentError::refused("NO", "no")),
                _ => Ok(Vec::from_iter(got.iter().map(|got| got.map_or("-".to_owned(), |n| n.to_string())))
                    .join(" ")),
            }
        })
    })])
}

async fn has_data(grid: &TestGrid) -> bool {
    let agent: AgentRef = "t.T/a".parse().unwrap();
    !inspect::entities(grid.view(&agent), "", None, 10).await.unwrap().is_empty()
}

#[tokio::test]
async fn a_completion_reaches_all_waiters_although_each_resets_the_promise() {
    let grid = grid();
    let waiters = [grid.start(call("a", "wait 0")).await, grid.start(call("a", "wait 0 0")).await];
    grid.call(call("a", "complete 7")).await.unwrap();
    assert_eq!(waiters[0].result().unwrap(), "7");
    assert!(waiters[1].is_waiting(), "a later wait does not get the old result");
    grid.advance(MINUTE).await;
    assert_eq!(waiters[1].result().unwrap(), "7 -");
}

#[tokio::test]
async fn each_value_ends_one_wait_in_the_order_of_sending() {
    let grid = grid();
    let waiters = [grid.start(call("a", "receive 1")).await, grid.start(call("a", "receive 1")).await];
    grid.call(call("a", "send 1")).await.unwrap();
    assert_eq!((waiters[0].result().unwrap().as_str(), waiters[1].is_waiting()), ("1", true));
    grid.call(call("a", "send 2 3 4 5")).await.unwrap();
    assert_eq!(waiters[1].result().unwrap(), "2");
    grid.call(call("a", "send 6 7")).await.unwrap();
    assert_eq!(grid.call(call("a", "receive 2")).await.unwrap(), "3 4");
    grid.call(call("a", "send 8 9 10")).await.unwrap();
    let rest = grid.start(call("a", "receive 7")).await;
    grid.advance(MINUTE).await;
    assert_eq!(rest.result().unwrap(), "5 6 7 8 9 10 -");
    assert!(!has_data(&grid).await, "an empty queue leaves nothing behind");
}

#[tokio::test]
async fn neither_a_refusal_nor_the_losers_of_a_race_take_a_value() {
    let grid = grid();
    grid.call(call("a", "send 1 2 3")).await.unwrap();
    grid.call(call("a", "refuse 1")).await.unwrap_err();
    assert_eq!(grid.call(call("a", "race 3")).await.unwrap(), "1");
    assert_eq!(grid.call(call("a", "receive 2")).await.unwrap(), "2 3");
}

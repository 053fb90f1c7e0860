//! The same checker accepts the histories of a [`TestGrid`].

use afdg_agent::testing::TestGrid;
use afdg_tests::{
    lists::{
        self, Planner, Request,
        v1::{Plan, Values},
    },
    serializability::{self, Lists},
};
use anyhow::Result;
use futures::future::try_join_all;
use std::cell::Cell;

#[tokio::test(start_paused = true)]
async fn concurrent_transactions_are_strictly_serializable() -> Result<()> {
    let (grid, names, time) =
        (TestGrid::new([lists::left(), lists::right()]), Planner::lists(0, 6), Cell::new(0));
    let now = || time.replace(time.get() + 1);
    let client = async |number: u32| {
        let (mut planner, mut history) = (Planner::new(number, number.into()), Vec::new());
        for _ in 0..100 {
            let plan = planner.draw(names.clone());
            let request = Request::new(&plan, now());
            history.push(request.answered(grid.call(plan.to_call()).await, now())?);
        }
        anyhow::Ok(history)
    };
    let (history, mut lists) = (try_join_all((0..4).map(client)).await?.concat(), Lists::new());
    for name in &names {
        lists.insert(name.clone(), grid.call(Plan::of(name, "Read").to_call::<Values>()).await?.values);
    }
    assert_eq!(grid.take_failed_sends(), []);
    serializability::check(&history, &lists)
}

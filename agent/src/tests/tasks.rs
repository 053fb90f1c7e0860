//! Waits, actions and calls that overlap, in a [`TestGrid`].

use super::{Code, outside::call, type_with};
use crate::{Action, AgentError, NamedPromise, Tasks, testing::TestGrid};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn grids(code: Code) -> [TestGrid; 2] {
    [false, true].map(|releases| TestGrid::new([type_with(releases, code)]))
}

/// Returns an action that takes this many seconds by tokio's clock, and returns that number.
fn taking(name: &str, seconds: u32) -> Action<'static, u32> {
    Action::new(name, move |_| async move {
        tokio::time::sleep(SECOND * seconds).await;
        Ok(seconds)
    })
}

#[tokio::test]
async fn sleeps_end_at_their_own_times() {
    for grid in grids(|ctx, _| {
        Box::pin(async move {
            let (mut tasks, mut ended) = (Tasks::new(), Vec::new());
            for seconds in [30, 20, 10] {
                tasks.sleep(SECOND * seconds, seconds);
            }
            while let Some(seconds) = tasks.join_next(ctx).await? {
                ended.push(seconds);
            }
            Ok(format!("{ended:?}"))
        })
    }) {
        let started = grid.start(call("a", "")).await;
        grid.advance(SECOND * 29).await;
        assert!(started.is_waiting());
        grid.advance(SECOND).await;
        assert_eq!(started.result().unwrap(), "[10, 20, 30]");

        let late = grid.start(call("b", "")).await;
        grid.set_now_ms(grid.now_ms() + 60_000);
        grid.deliver_due().await;
        assert_eq!(late.result().unwrap(), "[10, 20, 30]", "also after an outage");
    }
}

#[tokio::test(start_paused = true)]
async fn a_free_slot_starts_the_next_action_and_a_later_turn_gets_the_same_order() {
    for grid in grids(|ctx, _| {
        Box::pin(async move {
            let (mut tasks, mut ended) = (Tasks::new(), Vec::new());
            let mut waiting = [10, 1, 2, 3].into_iter();
            loop {
                for seconds in waiting.by_ref().take(2 - tasks.len()) {
                    tasks.run_action(taking(&seconds.to_string(), seconds), |result| result);
                }
                let Some(result) = tasks.join_next(ctx).await? else { break };
                ended.push(result?);
            }
            ctx.sleep(SECOND).await?;
            Ok(format!("{ended:?}"))
        })
    }) {
        let began = tokio::time::Instant::now();
        let started = grid.start(call("a", "")).await;
        grid.advance(SECOND).await;
        assert_eq!((started.result().unwrap().as_str(), began.elapsed()), ("[1, 2, 3, 10]", SECOND * 10));
    }
}

#[tokio::test(start_paused = true)]
async fn an_action_races_a_timer_and_the_loser_is_cancelled() {
    for grid in grids(|ctx, seconds| {
        Box::pin(async move {
            let mut tasks = Tasks::new();
            tasks.run_action(taking("work", seconds.parse().unwrap()), |_| "action");
            tasks.sleep(SECOND * 5, "timer");
            let first = tasks.join_next(ctx).await?;
            drop(tasks);
            ctx.sleep(SECOND).await?;
            Ok(first.unwrap_or_default().to_owned())
        })
    }) {
        for (seconds, winner, took) in [("2", "action", 2), ("50", "timer", 5)] {
            let began = tokio::time::Instant::now();
            let started = grid.start(call("a", seconds)).await;
            assert!(started.is_waiting());
            grid.advance(SECOND).await;
            assert_eq!((started.result().unwrap().as_str(), began.elapsed()), (winner, SECOND * took));
        }
    }
}

#[tokio::test]
async fn a_call_races_a_timer() {
    for grid in grids(|ctx, request| {
        Box::pin(async move {
            if ctx.key() == "callee" {
                return ctx.sleep(SECOND * request.parse().unwrap()).await.map(|()| "call".to_owned());
            }
            let mut tasks = Tasks::new();
            tasks.call(call("callee", &request), |response| response.unwrap());
            tasks.sleep(SECOND * 5, "timer".to_owned());
            Ok(tasks.join_next(ctx).await?.unwrap_or_default())
        })
    }) {
        for (seconds, winner, took) in [("2", "call", 2), ("50", "timer", 5)] {
            let started = grid.start(call("a", seconds)).await;
            grid.advance(SECOND * (took - 1)).await;
            assert!(started.is_waiting());
            grid.advance(SECOND).await;
            assert_eq!(started.result().unwrap(), winner);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_go_on_while_the_handler_awaits_something_else() {
    for grid in grids(|ctx, _| {
        Box::pin(async move {
            let mut tasks = Tasks::new();
            tasks.run_action(taking("quick", 1), Result::unwrap);
            tasks.run_action(taking("slow", 8), Result::unwrap);
            let first = tasks.join_next(ctx).await?;
            let alone = ctx.run_action(taking("alone", 9)).await?;
            ctx.sleep(SECOND).await?;
            Ok(format!("{first:?} {alone} {:?}", tasks.join_next(ctx).await?))
        })
    }) {
        let began = tokio::time::Instant::now();
        let started = grid.start(call("a", "")).await;
        grid.advance(SECOND).await;
        assert_eq!((started.result().unwrap().as_str(), began.elapsed()), ("Some(1) 9 Some(8)", SECOND * 10));
    }
}

#[tokio::test]
async fn promises_that_are_awaited_side_by_side_end_in_any_order() {
    let code: Code = |ctx, request| {
        Box::pin(async move {
            let named = |name: &str| NamedPromise::<String>::named(name);
            if !request.is_empty() {
                ctx.complete(&named(&request), &request).await?;
                return ctx.reset(&named(&request)).await.map(|()| String::new());
            }
            let (mut tasks, mut ended) = (Tasks::new(), Vec::new());
            for name in ["x", "y", "z"] {
                tasks.wait_for(&named(name), SECOND * 60, |value| value);
            }
            while let Some(value) = tasks.join_next(ctx).await? {
                ended.push(value?.unwrap_or("none".to_owned()));
            }
            Ok::<_, AgentError>(ended.join(" "))
        })
    };
    let [holding, grid] = grids(code);
    let started = grid.start(call("a", "")).await;
    for name in ["z", "x"] {
        grid.call(call("a", name)).await.unwrap();
    }
    grid.advance(SECOND * 60).await;
    assert_eq!(started.result().unwrap(), "z x none");
    let error = holding.call(call("a", "")).await.unwrap_err().to_string();
    assert!(error.contains("release_while_waiting"), "{error}");
}

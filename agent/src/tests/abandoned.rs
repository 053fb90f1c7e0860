//! Handlers that drop an unfinished call, action or wait.

use super::outside::{call, grid_of};
use crate::{
    AgentError, Context,
    host::TurnFailure,
    native::{Handlers, Reply, decode, encode},
    testing::TestGrid,
};
use bytes::Bytes;
use futures::FutureExt;
use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::{task::yield_now, time::timeout};

const MINUTE: Duration = Duration::from_secs(60);
const MOMENT: Duration = Duration::from_millis(1);

/// The request lists the handler's steps.
#[derive(Default)]
struct Script {
    has_hung: AtomicBool,
}

#[async_trait::async_trait]
impl Handlers for Script {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(self.run(ctx, &decode::<String>(request, "script")?).await))
    }
}

impl Script {
    async fn run(&self, ctx: &mut Context, script: &str) -> Result<String, AgentError> {
        for step in script.split(", ") {
            match step {
                "add" => ctx.entity("list").push(&0).await?,
                "hang" => pending().await,
                "hang once" if !self.has_hung.swap(true, Ordering::Relaxed) => pending().await,
                "hang once" => {}
                "timeout" => drop(timeout(MOMENT, ctx.call(call("b", "hang"))).await),
                "in time" => drop(timeout(MINUTE, ctx.call(call("b", "add"))).await),
                "retry" => while timeout(MOMENT, ctx.call(call("b", "hang once"))).await.is_err() {},
                "select" => tokio::select! {
                    biased;
                    _ = ctx.call_all(vec![call("c", "add"), call("b", "hang")]) => {}
                    () = yield_now() => {}
                },
                "drop waiting call" => drop(ctx.call(call("b", "wait")).now_or_never()),
                "drop action" => drop(
                    timeout(MOMENT, ctx.run_action::<()>(crate::Action::new("pay", |_| pending()))).await,
                ),
                "drop wait" => {
                    let promise = ctx.promise().await?;
                    drop(ctx.wait::<()>(promise, MINUTE).now_or_never());
                    yield_now().await;
                }
                "wait" => {
                    let promise = ctx.promise().await?;
                    drop(ctx.wait::<()>(promise, MINUTE).await);
                }
                _ => panic!("no such step: {step}"),
            }
        }
        Ok("done".to_owned())
    }
}

async fn items(grid: &TestGrid, key: &str) -> usize {
    grid.items(&format!("t.T/{key}").parse().unwrap(), "list").await.unwrap().len()
}

#[tokio::test]
async fn the_error_says_at_once_what_was_dropped_and_what_to_use_instead() {
    let of_call = ["its call of Do on t.T/b", "call_all_within"];
    for (releases, script, texts) in [
        (true, "add, timeout, wait", of_call),
        (true, "add, select, in time, wait", of_call),
        (true, "add, drop waiting call, wait", of_call),
        (true, "add, drop action, wait", ["the action 'pay'", "Action::timeout"]),
        (true, "add, drop wait", ["awaiting a promise", "Context::wait"]),
        (false, "add, drop wait", ["awaiting a promise", "Context::wait"]),
    ] {
        let grid = grid_of(Script::default(), releases);
        let error = grid.call(call("a", script)).await.unwrap_err().to_string();
        assert!(
            texts.iter().all(|text| error.contains(text)) && !error.contains("deploy"),
            "{script}: {error}"
        );
        assert_eq!(items(&grid, "a").await, 0, "{script}: the turn was committed");
        assert_eq!(grid.call(call("b", "add")).await.unwrap(), "done", "{script}: the called agent is free");
    }
}

#[tokio::test]
async fn a_call_that_is_dropped_between_two_waits_fails_the_second() {
    let grid = grid_of(Script::default(), true);
    let started = grid.start(call("a", "add, wait, add, timeout, wait")).await;
    grid.advance(MINUTE).await;
    assert!(started.result().unwrap_err().to_string().contains("call_all_within"));
    assert_eq!(items(&grid, "a").await, 1);
}

#[tokio::test]
async fn a_timeout_is_no_error_if_the_handler_can_continue() {
    for (releases, script) in [
        (true, "timeout, add"),
        (true, "wait, timeout, add"),
        (true, "in time, wait, add"),
        (true, "retry, wait, add"),
        (false, "timeout, wait, add"),
    ] {
        let grid = grid_of(Script::default(), releases);
        let started = grid.start(call("a", script)).await;
        grid.advance(MINUTE).await;
        assert_eq!(started.result().unwrap(), "done", "{script}");
        assert_eq!(items(&grid, "a").await, 1, "{script}");
    }
}

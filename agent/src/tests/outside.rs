//! The rules for actions and promises, and the replay of a handler that has released its agent.

use crate::{
    Action, AgentError, AgentType, Call, Context,
    host::{MethodDescription, TurnFailure, TypeDescription},
    native::{Handlers, Reply, decode, encode},
    testing::TestGrid,
};
use bytes::Bytes;
use futures::FutureExt;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

const MINUTE: Duration = Duration::from_secs(60);

/// The request selects the behaviour. The counter stands for the outside world.
#[derive(Default)]
struct Cases(AtomicU64);

#[async_trait::async_trait]
impl Handlers for Cases {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(self.run(ctx, &decode::<String>(request, "case")?).await))
    }
}

impl Cases {
    async fn run(&self, ctx: &mut Context, case: &str) -> Result<String, AgentError> {
        let next = || self.0.fetch_add(1, Ordering::Relaxed);
        match case {
            "add" => ctx.entity("list").push(&0).await?,
            "nested" => return Ok(ctx.call(call("a", "twice")).await?),
            "twice" => {
                let (mut seen, start_ms) = (Vec::new(), ctx.now_ms());
                for promise in [ctx.promise().await?, ctx.promise().await?] {
                    ctx.entity("list").push(&0).await?;
                    let length = ctx.entity("list").len().await?;
                    ctx.publish_json("lengths", &length)?;
                    let outside = ctx.run_action(Action::new(promise.id(), |_| async { Ok(next()) })).await?;
                    let value = ctx.wait::<u8>(promise, MINUTE).await.ok();
                    seen.push((length, outside, value, ctx.now_ms() - start_ms));
                }
                return Ok(format!("{seen:?}"));
            }
            "same name" => {
                for _ in 0..2 {
                    let _ = ctx.run_action(Action::new("a", |_| async { Ok(()) })).await;
                }
            }
            "large" => drop(ctx.run_action(Action::new("a", |_| async { Ok("x".repeat(300_000)) })).await),
            "dropped" => {
                drop(ctx.run_action::<()>(Action::new("a", |_| std::future::pending())).now_or_never())
            }
            _ => {
                match (case, next() > 0) {
                    ("ends", true) => return Ok(String::new()),
                    ("reads", true) => drop(ctx.entity("other").len().await),
                    ("calls", true) | ("omits", false) => drop(ctx.call(call("b", "add")).await),
                    _ => {}
                }
                let promise = ctx.promise().await?;
                let _ = ctx.wait::<()>(promise, if case == "long" { Duration::MAX } else { MINUTE }).await;
            }
        }
        Ok(String::new())
    }
}

pub(super) fn call(key: &str, case: &str) -> Call<String> {
    Call::new("t.T", key, "Do", &case.to_owned())
}

fn grid(releases: bool) -> TestGrid {
    grid_of(Cases::default(), releases)
}

pub(super) fn grid_of(handlers: impl Handlers, releases: bool) -> TestGrid {
    let method = MethodDescription {
        name: "Do".into(),
        read_only: false,
        key_field: None,
        request: String::new(),
        response: String::new(),
    };
    let description = TypeDescription {
        name: "t.T".into(),
        descriptors: Bytes::new(),
        methods: vec![method],
        send_retry: Default::default(),
        reentrancy: Default::default(),
        version: 1,
        is_eager: false,
    };
    TestGrid::new([AgentType::new(description, handlers).with_release_while_waiting(releases)])
}

#[tokio::test]
async fn a_handler_keeps_its_variables_through_waits_and_sees_other_turns_only_if_it_releases() {
    for (releases, seen) in [
        (false, "[(1, 0, None, 0), (2, 1, Some(7), 0)]"),
        (true, "[(1, 0, None, 60000), (3, 1, Some(7), 60000)]"),
    ] {
        let grid = grid(releases);
        let started = grid.start(call("caller", "nested")).await;
        assert_eq!(grid.start(call("a", "add")).await.is_waiting(), !releases);
        let promises = grid.open_promises();
        grid.complete(&promises[1], &7).await.unwrap();
        assert!(started.is_waiting());
        grid.advance(10 * MINUTE).await;
        assert_eq!(started.result().unwrap(), seen);
        assert_eq!(grid.items(&"t.T/a".parse().unwrap(), "list").await.unwrap().len(), 3);
        assert_eq!(grid.published("lengths").len(), 2, "a replay publishes nothing again");
        assert!(grid.reject(&promises[0], "too late").await.is_err());
    }
}

#[tokio::test]
async fn a_broken_rule_fails_the_turn_even_if_the_handler_ignores_the_error() {
    for (case, text) in [
        ("same name", "has run 'a' before"),
        ("large", "at most 262144"),
        ("dropped", "stopped awaiting"),
        ("long", "too long"),
        ("ends", "ended before the wait"),
        ("reads", "read other data"),
        ("calls", "made another call"),
        ("omits", "omitted a call"),
    ] {
        let grid = grid(true);
        let started = grid.start(call("a", case)).await;
        grid.advance(MINUTE).await;
        let error = started.result().unwrap_err().to_string();
        assert!(error.contains(text), "{case}: {error}");
    }
}

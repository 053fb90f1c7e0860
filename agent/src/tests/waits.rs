//! Named and typed promises, waits and sleeps in a [`TestGrid`].

use super::{Stored, agent_type, outside::call, turn, writes};
use crate::{
    AgentError, AgentRef, AgentType, Context, NamedPromise, NativeHost, Reason, TypedPromise,
    host::{AgentHost, ItemCheck, TurnFailure, completed_names},
    item,
    native::{Handlers, Reply, decode, encode},
    testing::TestGrid,
};
use bytes::Bytes;
use futures::FutureExt;
use serde::{Deserialize, Deserializer};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

const MINUTE: Duration = Duration::from_secs(60);
const CANCELLED: NamedPromise<String> = NamedPromise::new("cancelled");

#[derive(Deserialize)]
struct Payment {
    cents: u32,
}

struct Panics;

impl<'de> Deserialize<'de> for Panics {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("a defect of the decoder")
    }
}

/// The request lists the handler's steps, and the response lists what they have returned.
struct Script;

#[async_trait::async_trait]
impl Handlers for Script {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(run(ctx, &decode::<String>(request, "script")?).await))
    }
}

async fn run(ctx: &mut Context, script: &str) -> Result<String, AgentError> {
    let (mut seen, start_ms) = (Vec::new(), ctx.now_ms());
    let mut paid: Option<TypedPromise<Payment>> = None;
    for step in script.split(", ") {
        match step {
            "add" => ctx.entity("list").push(&0).await?,
            "time" => seen.push(format!("{} s", (ctx.now_ms() - start_ms) / 1_000)),
            "sleep" => ctx.sleep(MINUTE).await?,
            "ask" => paid = Some(ctx.promise_of("payment").await?),
            "await payment" => {
                let payment = ctx.wait_for(paid.as_ref().unwrap(), MINUTE).await?;
                seen.push(format!("{:?}", payment.map(|payment| payment.cents)));
            }
            "await cancel" => {
                let reason = ctx.wait_for(&CANCELLED, MINUTE).await?;
                seen.push(format!("{reason:?}"));
            }
            "poll cancel" => {
                let reason = ctx.wait_for(&CANCELLED, Duration::ZERO).await?;
                seen.push(format!("{reason:?}"));
            }
            "await either" => {
                let paid = paid.as_ref().unwrap().map(|payment| format!("paid {}", payment.cents));
                let first = ctx.wait_for_first([paid, CANCELLED.map(|reason| reason)], MINUTE).await?;
                seen.push(first.unwrap_or_else(|| "neither".to_owned()));
            }
            "await plain" => {
                let (first, second) = (ctx.promise().await?, ctx.promise().await?);
                let branches = [first.map::<u8, _>(u32::from), second.map::<u32, _>(|number| number + 100)];
                let number = ctx.wait_for_first(branches, MINUTE).await?;
                seen.push(format!("{number:?}"));
            }
            "close" => {
                let payment = ctx.close(paid.take().unwrap()).await?;
                seen.push(format!("closed {:?}", payment.map(|payment| payment.cents)));
            }
            "cancel" => {
                let is_first = ctx.complete(&CANCELLED, &"ill".to_owned()).await?;
                seen.push(is_first.to_string());
            }
            "reject" => {
                let is_first = ctx.reject(&CANCELLED, "no").await?;
                seen.push(is_first.to_string());
            }
            "reset" => ctx.reset(&CANCELLED).await?,
            "write nothing" => {
                ctx.entity("afdg.promise/cancelled").push(&0).await?;
                ctx.entity("afdg.promise/cancelled").clear().await?;
            }
            "refuse" => return Err(AgentError::refused("NO", "no")),
            "drop sleep" => drop(ctx.sleep(MINUTE).now_or_never()),
            _ => panic!("no such step: {step}"),
        }
    }
    Ok(seen.join(", "))
}

fn script_type(releases: bool) -> AgentType {
    agent_type("t.T", Bytes::new(), &["Do"], Script)
        .with_release_while_waiting(releases)
        .with_promise::<Payment>("payment")
}

fn grid_of(releases: bool) -> TestGrid {
    TestGrid::new([script_type(releases)])
}

fn agent() -> AgentRef {
    "t.T/a".parse().unwrap()
}

async fn added(grid: &TestGrid) -> usize {
    grid.items(&agent(), "list").await.unwrap().len()
}

#[tokio::test]
async fn a_named_promise_wakes_all_of_its_agents_waiting_handlers_and_later_ones() {
    let grid = grid_of(true);
    let first = grid.start(call("a", "ask, await either")).await;
    let second = grid.start(call("a", "await cancel")).await;
    let other = grid.start(call("b", "await cancel")).await;
    grid.call(call("a", "cancel, refuse")).await.unwrap_err();
    assert!(first.is_waiting(), "a refused turn completes nothing");

    assert_eq!(grid.call(call("a", "cancel, cancel, reject")).await.unwrap(), "true, false, false");
    assert_eq!(first.result().unwrap(), "ill");
    assert_eq!(second.result().unwrap(), r#"Some("ill")"#);
    assert!(other.is_waiting());
    assert_eq!(grid.call(call("a", "await cancel, time")).await.unwrap(), r#"Some("ill"), 0 s"#);
    assert_eq!(grid.items(&agent(), "afdg.promise/cancelled").await.unwrap(), [json!({"value": "ill"})]);
}

#[tokio::test]
async fn a_rejection_names_its_promise() {
    let grid = grid_of(true);
    let started = grid.start(call("a", "ask, await either")).await;
    grid.call(call("a", "reject")).await.unwrap();
    let error = AgentError::from(started.result().unwrap_err());
    assert_eq!((&*error.reason, &*error.message), ("PROMISE_REJECTED", "no"));
    assert_eq!(error.metadata["promise"], "cancelled");
    assert_eq!(grid.items(&agent(), "afdg.promise/cancelled").await.unwrap(), [json!({"rejection": "no"})]);
}

#[tokio::test]
async fn a_handler_that_is_woken_in_vain_has_no_effects_and_keeps_its_deadline() {
    let grid = grid_of(true);
    let started = grid.start(call("a", "add, await cancel, time")).await;
    grid.advance(MINUTE / 2).await;
    grid.call(call("a", "write nothing")).await.unwrap();
    assert!(started.is_waiting());
    grid.advance(MINUTE).await;
    assert_eq!(started.result().unwrap(), "None, 60 s");
    assert_eq!(added(&grid).await, 1);
}

#[tokio::test]
async fn a_promise_stays_open_after_a_timeout_and_after_a_value_of_the_wrong_shape() {
    for releases in [false, true] {
        let grid = grid_of(releases);
        let started = grid.start(call("a", "ask, await payment, await payment")).await;
        grid.advance(MINUTE).await;
        let [id] = <[String; 1]>::try_from(grid.open_promises_labelled("payment")).unwrap();
        assert!(grid.open_promises_labelled("other").is_empty());
        assert!(grid.open_promises_of(&"t.T/b".parse().unwrap(), "payment").is_empty());

        let error = grid.complete(&id, &json!({"cent": 5})).await.unwrap_err();
        assert_eq!(error.reason, Reason::RequestMalformed);
        assert!(error.message.contains("Payment: missing field `cents`"), "{error}");
        assert_eq!(grid.open_promises_of(&agent(), "payment"), [id.as_str()]);
        grid.complete(&id, &json!({"cents": 5})).await.unwrap();
        assert_eq!(started.result().unwrap(), "None, Some(5)");
    }
}

#[tokio::test]
async fn closing_returns_an_earlier_completion_and_refuses_a_later_one() {
    for releases in [false, true] {
        for (is_in_time, seen) in [(true, "closed Some(5)"), (false, "closed None")] {
            let grid = grid_of(releases);
            let started = grid.start(call("a", "ask, sleep, close, sleep")).await;
            let id = grid.open_promises().remove(0);
            if is_in_time {
                grid.complete(&id, &json!({"cents": 5})).await.unwrap();
            }
            grid.advance(MINUTE).await;
            assert!(started.is_waiting());
            assert_eq!(grid.complete(&id, &json!({"cents": 6})).await.unwrap_err().reason, Reason::NotFound);
            grid.advance(MINUTE).await;
            assert_eq!(started.result().unwrap(), seen);
        }
    }
}

#[tokio::test]
async fn the_earliest_branch_with_a_result_counts() {
    let grid = grid_of(true);
    let started = grid.start(call("a", "ask, sleep, await either")).await;
    grid.call(call("a", "cancel")).await.unwrap();
    grid.complete(&grid.open_promises()[0], &json!({"cents": 5})).await.unwrap();
    grid.advance(MINUTE).await;
    assert_eq!(started.result().unwrap(), "paid 5");

    let started = grid.start(call("a", "await plain")).await;
    grid.complete(&grid.open_promises()[1], &7).await.unwrap();
    assert_eq!(started.result().unwrap(), "Some(107)");
}

#[tokio::test]
async fn a_sleep_holds_or_releases_the_agent() {
    for (releases, seen) in [(false, "0 s"), (true, "120 s")] {
        let grid = grid_of(releases);
        let started = grid.start(call("a", "add, sleep, sleep, time")).await;
        assert_eq!(added(&grid).await, usize::from(releases));
        assert_eq!(grid.start(call("a", "add")).await.is_waiting(), !releases);
        grid.advance(2 * MINUTE - Duration::from_millis(1)).await;
        assert!(started.is_waiting());
        grid.advance(MINUTE).await;
        assert_eq!((&*started.result().unwrap(), added(&grid).await), (seen, 2));
    }
}

#[tokio::test]
async fn a_holding_wait_for_a_named_promise_fails_unless_it_ends_at_once() {
    let grid = grid_of(false);
    for script in ["await cancel", "ask, await either"] {
        let error = grid.call(call("a", script)).await.unwrap_err().to_string();
        assert!(error.contains("'cancelled'") && error.contains("release_while_waiting"), "{error}");
    }
    let seen = grid.call(call("a", "poll cancel, cancel, await cancel")).await.unwrap();
    assert_eq!(seen, r#"None, true, Some("ill")"#);
}

#[tokio::test]
async fn a_dropped_wait_fails_the_turn() {
    for releases in [false, true] {
        let grid = grid_of(releases);
        let error = grid.call(call("a", "add, drop sleep")).await.unwrap_err().to_string();
        assert!(error.contains("stopped awaiting a wait"), "{error}");
        assert_eq!(added(&grid).await, 0);
    }
}

#[tokio::test]
async fn a_read_only_method_can_peek_but_not_complete() {
    let mut stored = Stored::default();
    let mut context = stored.turn();
    assert_eq!(context.peek(&CANCELLED).await.unwrap(), None);
    context.complete(&CANCELLED, &"ill".to_owned()).await.unwrap();
    stored.commit(context);

    let mut context = Context::new(&turn("Get", true), stored.view());
    assert_eq!(context.peek(&CANCELLED).await.unwrap().unwrap(), "ill");
    let number = NamedPromise::<u8>::named("cancelled");
    assert_eq!(context.peek(&number).await.unwrap_err().reason, "PROMISE_UNREADABLE");
    context.complete(&number, &1).await.unwrap_err();
    assert!(matches!(context.finish(Ok(Bytes::new())), Err(TurnFailure::ReadOnly(_))));
}

#[tokio::test]
async fn only_the_entities_of_promises_count_as_completed_names() {
    let mut context = Stored::default().turn();
    context.entity("afdg.promise").push(&0).await.unwrap();
    context.entity("cancelled").push(&0).await.unwrap();
    context.reject(&NamedPromise::<()>::named("注文/1"), "no").await.unwrap();
    context.reset(&CANCELLED).await.unwrap();
    assert_eq!(completed_names(&writes(context)), ["注文/1"]);
}

#[tokio::test]
async fn the_host_checks_values_by_label_and_version() {
    let newer = script_type(true).with_version(2).with_promise::<Panics>("odd/*");
    let host = NativeHost::new().with(script_type(true)).with(newer);
    assert_eq!(host.check_promise("t.T", Some(1), "odd/1", b"1").await, Ok(()));
    for version in [None, Some(2), Some(3)] {
        let error = host.check_promise("t.T", version, "odd/1", b"1").await.unwrap_err();
        assert!(error.ends_with("Panics: its decoder has panicked"), "{error}");
    }
    let long = json!("x".repeat(100_000)).to_string();
    assert!(host.check_promise("t.T", None, "payment", long.as_bytes()).await.unwrap_err().len() <= 1_024);
}

#[test]
fn named_promises_need_no_declaration_of_an_entity() {
    let host = NativeHost::new().with(script_type(true).with_entity::<bool>("*"));
    let check = |key: &str| {
        let item = item::encode(&BTreeMap::from([(key, "text")])).unwrap();
        host.check_item("t.T", "afdg.promise/x", &item)
    };
    assert_eq!(check("value"), ItemCheck::Readable { ignored: Vec::new() });
    assert_eq!(check("rejection"), ItemCheck::Readable { ignored: Vec::new() });
    assert!(matches!(check("other"), ItemCheck::Unreadable { .. }));
}

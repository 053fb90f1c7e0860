//! What a handler reports to its view: replays, and failures that another attempt can't fix.

use super::{agent_type, turn};
use crate::{
    Action, AgentError, Context, NamedPromise, NativeHost,
    host::{AgentHost, FirstWait, Step, TimedAction, Turn, TurnFailure, TurnOutput, TurnView, WaitState},
    native::{Handlers, Reply, encode},
    row::Row,
};
use afdg_types::{
    AgentRef, CallError,
    limits::MESSAGE_STEPS_MAX,
    steps::{Resumed, StepResult},
    waits::{WAIT_BIT, WaitEnd},
};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

const MINUTE: Duration = Duration::from_secs(60);

/// The view of an agent without rows, whose waits are all in the same state.
struct Recorder {
    wait: WaitState,
    reports: Mutex<Vec<&'static str>>,
}

#[async_trait]
impl TurnView for Recorder {
    async fn row(&self, _: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        Ok(None)
    }

    async fn last_row_at_or_before(
        &self,
        _: &[u8],
        _: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        Ok(None)
    }

    async fn rows(&self, _: &[u8], _: &[u8], _: usize) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        Ok(Vec::new())
    }

    async fn call(&self, _: u32, _: AgentRef, _: &str, request: Bytes) -> Result<Bytes, CallError> {
        Ok(request)
    }

    async fn step(&self, _: Step) -> Result<Option<StepResult>, TurnFailure> {
        Ok(None)
    }

    async fn run_actions(&self, actions: Vec<TimedAction<'_>>) -> Result<Vec<StepResult>, TurnFailure> {
        futures::future::try_join_all(actions.into_iter().map(|action| action.run)).await
    }

    async fn wait_for_first(&self, _: &FirstWait) -> Result<WaitState, TurnFailure> {
        self.reports.lock().push("wait");
        Ok(self.wait.clone())
    }

    fn set_replaying(&self, is_replaying: bool) {
        self.reports.lock().push(if is_replaying { "replaying" } else { "live" });
    }

    fn report_hopeless(&self) {
        self.reports.lock().push("hopeless");
    }
}

/// The code of a handler.
struct Case(&'static str);

#[async_trait]
impl Handlers for Case {
    async fn handle(&self, ctx: &mut Context, _: &str, _: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(self.run(ctx).await))
    }
}

impl Case {
    async fn run(&self, ctx: &mut Context) -> Result<(), AgentError> {
        let named = |name: &str| NamedPromise::<String>::named(name);
        match self.0 {
            "sleeps" => {
                for _ in 0..2 {
                    ctx.entity("list").push(&0).await?;
                    drop(ctx.promise().await?);
                    ctx.sleep(MINUTE).await?;
                }
            }
            "other wait" => {
                ctx.entity("list").push(&0).await?;
                let promise = ctx.promise().await?;
                ctx.wait_for_first([promise.map::<(), _>(drop)], MINUTE).await?;
            }
            "many steps" => {
                for _ in 0..MESSAGE_STEPS_MAX {
                    drop(ctx.promise().await?);
                }
                ctx.sleep(MINUTE).await?;
            }
            "many promises" => {
                let branches: Vec<_> = (0..65).map(|_| named("a").map(drop)).collect();
                ctx.wait_for_first(branches, MINUTE).await?;
            }
            "same name" => {
                let action = || Action::new("a", |_| async { Ok(()) });
                let actions = vec![action(), action()];
                ctx.run_all(actions).await;
            }
            "large result" => {
                ctx.run_action(Action::new("a", |_| async { Ok("x".repeat(300_000)) })).await?;
            }
            "large journal" => {
                for number in 0..17 {
                    ctx.run_action(Action::new(number.to_string(), |_| async { Ok("x".repeat(250_000)) }))
                        .await?;
                }
                ctx.sleep(MINUTE).await?;
            }
            "large value" => {
                ctx.complete(&named("a"), &"x".repeat(300_000)).await?;
            }
            "bad name" => ctx.reset(&named("a\n")).await?,
            "undeclared" => drop(ctx.promise_of::<u8>("a").await?),
            "long" => ctx.sleep(Duration::MAX).await?,
            "memory" => {
                while ctx.entity("list").push(&"x".repeat(1_000_000)).await.is_ok() {}
                ctx.sleep(Duration::MAX).await?;
            }
            other => panic!("no such case: {other}"),
        }
        Ok(())
    }
}

/// Runs a turn of a releasing handler. `journal` continues a suspended one.
async fn run(
    case: &'static str,
    journal: Option<Bytes>,
    wait: WaitState,
) -> (Result<TurnOutput, TurnFailure>, Vec<&'static str>) {
    let agent_type = agent_type("test.v1.Agent", Bytes::new(), &["Do"], Case(case));
    let host = NativeHost::new().with(agent_type.with_release_while_waiting(true));
    let resumed = Resumed { method: "Do", is_call: true }.to_string();
    let turn = match journal {
        Some(request) => Turn { request, ..turn(&resumed, false) },
        None => turn("Do", false),
    };
    let view = Arc::new(Recorder { wait, reports: Mutex::default() });
    let output = host.run(turn, view.clone()).await;
    let reports = view.reports.lock().clone();
    (output, reports)
}

fn journal_of(output: Result<TurnOutput, TurnFailure>) -> Bytes {
    output.unwrap().suspension.unwrap().journal
}

#[tokio::test]
async fn a_new_wait_suspends_even_if_it_has_ended_and_the_replay_lasts_until_the_last_wait() {
    let ended = || WaitState::Ended(WaitEnd::TimedOut);
    let (first, reports) = run("sleeps", None, ended()).await;
    assert_eq!(reports, ["wait"]);
    let (second, reports) = run("sleeps", Some(journal_of(first)), ended()).await;
    assert_eq!(reports, ["replaying", "live", "wait", "wait"]);
    assert_eq!(second.clone().unwrap().suspension.unwrap().wait.promise, WAIT_BIT | 1);
    let (third, reports) = run("sleeps", Some(journal_of(second)), ended()).await;
    assert_eq!(reports, ["replaying", "live", "wait"]);
    assert!(third.unwrap().suspension.is_none());
}

#[tokio::test]
async fn a_wake_up_that_finds_the_wait_open_changes_nothing() {
    let journal = journal_of(run("sleeps", None, WaitState::Open).await.0);
    let again = run("sleeps", Some(journal.clone()), WaitState::Open).await.0.unwrap();
    assert!(again.writes.is_empty());
    assert_eq!(again.suspension.unwrap().journal, journal);
}

#[tokio::test]
async fn a_wait_without_room_returns_its_error_and_does_not_suspend() {
    let error = AgentError::refused("TOO_MANY_WAITING", "no room");
    let output = run("sleeps", None, WaitState::Refused(error.clone())).await.0.unwrap();
    assert_eq!((output.reply, output.suspension.is_none()), (Err(error), true));
}

#[tokio::test]
async fn a_broken_rule_is_hopeless() {
    for (case, text) in [
        ("many promises", "at most 64"),
        ("same name", "has run 'a' before"),
        ("large result", "at most 262144"),
        ("large value", "at most 262144"),
        ("bad name", "control characters"),
        ("undeclared", "with_promise"),
        ("long", "too long"),
    ] {
        let (output, reports) = run(case, None, WaitState::Open).await;
        let failure = output.unwrap_err().to_string();
        assert!(failure.contains(text) && reports.contains(&"hopeless"), "{case}: {failure} {reports:?}");
    }
}

#[tokio::test]
async fn a_handler_that_is_too_long_refuses_and_is_hopeless() {
    for (case, text) in [("many steps", "more than 25000 actions"), ("large journal", "at most 4177920 fit")]
    {
        let (output, reports) = run(case, None, WaitState::Open).await;
        let error = output.unwrap().reply.unwrap_err();
        assert!(error.message.contains(text) && reports.contains(&"hopeless"), "{case}: {error} {reports:?}");
    }
}

#[tokio::test]
async fn a_failure_is_not_hopeless_if_an_operator_or_another_version_can_fix_it() {
    let (output, reports) = run("memory", None, WaitState::Open).await;
    assert!(matches!(output, Err(TurnFailure::TooLarge(_))) && reports.is_empty(), "{reports:?}");

    let journal = journal_of(run("sleeps", None, WaitState::Open).await.0);
    for (case, text) in [("other wait", "used another action, promise or wait"), ("long", "too long")] {
        let (output, reports) = run(case, Some(journal.clone()), WaitState::Open).await;
        let failure = output.unwrap_err().to_string();
        assert!(failure.contains(text) && reports == ["replaying"], "{case}: {failure} {reports:?}");
    }
}

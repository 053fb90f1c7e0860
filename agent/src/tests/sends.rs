//! Named sends and final refusals.

use super::{
    Stored,
    outside::{call, grid_of},
};
use crate::{
    AgentError, AgentRef, Context, REFUSAL_METADATA_BYTES_MAX,
    host::TurnFailure,
    native::{Handlers, Reply, decode, encode},
    testing::{NOW_MS_DEFAULT, TestGrid},
};
use bytes::Bytes;
use serde_json::json;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// The request lists the handler's steps.
struct Script;

#[async_trait::async_trait]
impl Handlers for Script {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(run(ctx, &decode::<String>(request, "script")?).await))
    }
}

async fn run(ctx: &mut Context, script: &str) -> Result<String, AgentError> {
    for step in script.split(", ") {
        match step {
            "remind" => ctx.send_named("reminder", MINUTE, call("a", "note"))?,
            "remind now" => ctx.send_named("reminder", Duration::ZERO, call("a", "note"))?,
            "remind wrongly" => {
                ctx.send_named("reminder", Duration::MAX, call("a", "note")).unwrap_err();
                ctx.send_named("reminder", MINUTE, call("a", &"x".repeat(70_000))).unwrap_err();
            }
            "cancel" => ctx.cancel_send("reminder")?,
            "note" => {
                let minutes = (ctx.now_ms() - NOW_MS_DEFAULT) / 60_000;
                ctx.entity("notes").push(&minutes).await?;
            }
            "hold" => ctx.sleep(2 * MINUTE).await?,
            "send both" => {
                ctx.send(call("b", "refuse"))?;
                ctx.send(call("c", "refuse for good"))?;
            }
            "refuse" => return Err(AgentError::refused("BUSY", "busy")),
            "refuse for good" => return Err(AgentError::refused("TAKEN", "taken").into_final()),
            _ => panic!("no such step: {step}"),
        }
    }
    Ok(String::new())
}

fn agent() -> AgentRef {
    "t.T/a".parse().unwrap()
}

/// Returns the minutes at which the reminder has arrived.
async fn notes(grid: &TestGrid) -> serde_json::Value {
    grid.items(&agent(), "notes").await.unwrap().into()
}

#[tokio::test]
async fn a_named_send_arrives_once_unless_it_is_cancelled_or_replaced() {
    for (script, minutes) in [
        ("remind", json!([1])),
        ("remind now", json!([0])),
        ("remind, cancel", json!([])),
        ("remind now, remind", json!([1])),
        ("remind, remind wrongly", json!([1])),
    ] {
        let grid = grid_of(Script, false);
        grid.call(call("a", script)).await.unwrap();
        grid.advance(60 * MINUTE).await;
        assert_eq!(notes(&grid).await, minutes, "{script}");
        assert_eq!((grid.schedules(&agent()), grid.take_failed_sends()), (vec![], vec![]), "{script}");
    }
}

#[tokio::test]
async fn a_named_send_arrives_once_after_a_long_outage() {
    let grid = grid_of(Script, false);
    grid.call(call("a", "remind")).await.unwrap();
    grid.set_now_ms(NOW_MS_DEFAULT + 600 * 60_000);
    grid.advance(60 * MINUTE).await;
    assert_eq!(notes(&grid).await, json!([600]));
}

#[tokio::test]
async fn a_named_send_that_is_due_can_be_cancelled_until_its_turn() {
    for (script, minutes) in [("hold", json!([2])), ("hold, cancel", json!([]))] {
        let grid = grid_of(Script, false);
        grid.call(call("a", "remind")).await.unwrap();
        let holder = grid.start(call("a", script)).await;
        grid.advance(60 * MINUTE).await;
        holder.result().unwrap();
        assert_eq!((notes(&grid).await, grid.take_failed_sends()), (minutes, vec![]), "{script}");
    }
}

#[tokio::test]
async fn a_send_with_a_final_refusal_has_not_failed() {
    let grid = grid_of(Script, false);
    grid.call(call("a", "send both")).await.unwrap();
    for (sends, reason) in [(grid.take_failed_sends(), "BUSY"), (grid.take_refused_sends(), "TAKEN")] {
        assert_eq!(sends.iter().map(|send| send.error.reason()).collect::<Vec<_>>(), [reason]);
    }
}

#[test]
fn a_refusal_stays_final_if_its_details_are_truncated() {
    let detail = "x".repeat(REFUSAL_METADATA_BYTES_MAX - 1);
    let refusal = AgentError::refused("TAKEN", "taken").with("a", detail).into_final();
    let truncated = Stored::default().turn().finish(Err(refusal)).unwrap().reply.unwrap_err();
    assert!(truncated.is_final() && truncated.metadata.len() == 1, "{truncated:?}");
}

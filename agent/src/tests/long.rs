//! Handlers with many steps, and handlers whose code changes while they wait.

use super::{outside::call, type_with};
use crate::{Action, testing::TestGrid};
use afdg_types::limits::MESSAGE_STEPS_MAX;
use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_poll_of_ten_thousand_steps_is_not_replayed_in_each_turn() {
    static ROUNDS: AtomicU32 = AtomicU32::new(0);
    let grid = TestGrid::new([type_with(true, |ctx, _| {
        Box::pin(async move {
            let mut sum = 0;
            for round in 0..5_000_u64 {
                ROUNDS.fetch_add(1, Ordering::Relaxed);
                sum +=
                    ctx.run_action(Action::new(round.to_string(), move |_| async move { Ok(round) })).await?;
                ctx.entity("sum").set_value(&sum).await?;
                ctx.sleep(SECOND).await?;
            }
            Ok(format!("{sum} {:?}", ctx.entity("sum").value::<u64>().await?))
        })
    })]);
    let started = grid.start(call("a", &"a large request ".repeat(1_000))).await;
    grid.advance(SECOND * 5_000).await;
    assert_eq!(started.result().unwrap(), "12497500 Some(12497500)");
    assert!(ROUNDS.load(Ordering::Relaxed) < 5_050, "{ROUNDS:?}");
}

#[tokio::test]
async fn beyond_the_limit_the_message_ends_with_advice_whatever_the_handler_returns() {
    let grid = TestGrid::new([type_with(false, |ctx, _| {
        Box::pin(async move {
            for round in 0..=MESSAGE_STEPS_MAX {
                let _ = ctx.run_action(Action::new(round.to_string(), |_| async { Ok(()) })).await;
            }
            Ok("ignored".to_owned())
        })
    })]);
    let error = grid.call(call("a", "")).await.unwrap_err();
    assert_eq!(error.reason(), "WORKFLOW_TOO_LONG");
    assert!(error.to_string().contains("send a message to its own agent"), "{error}");
}

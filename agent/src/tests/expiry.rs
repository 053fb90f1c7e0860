//! Agents that expire in a [`TestGrid`].

use super::{Code, agent_type, descriptors, outside::call};
use crate::testing::TestGrid;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Each request returns the number of items.
fn grid() -> TestGrid {
    let code: Code = |ctx, request| {
        Box::pin(async move {
            match request.as_str() {
                "add" => ctx.entity("items").push("x").await?,
                "wait" => ctx.sleep(2 * HOUR).await?,
                "add later" => drop(ctx.send_after(2 * HOUR, call("a", "add"))?),
                _ => {}
            }
            Ok(ctx.entity("items").len().await?.to_string())
        })
    };
    let descriptors = descriptors("service T { option (afdg.agent) = { expire_after: '1h' }; }");
    TestGrid::new([agent_type("t.T", descriptors, &["Do"], code).with_release_while_waiting(true)])
}

#[tokio::test]
async fn only_a_change_starts_the_time_again() {
    let grid = grid();
    for (request, count) in [("add", "1"), ("add", "2"), ("read", "2"), ("read", "0"), ("add", "1")] {
        grid.advance(HOUR / 2).await;
        assert_eq!(grid.call(call("a", request)).await.unwrap(), count);
    }
    grid.set_now_ms(grid.now_ms() + 3_600_000);
    assert_eq!(grid.call(call("a", "read")).await.unwrap(), "0");
}

#[tokio::test]
async fn an_agent_stays_for_its_unfinished_messages() {
    let grid = grid();
    grid.call(call("a", "add")).await.unwrap();
    grid.call(call("a", "add later")).await.unwrap();
    grid.advance(2 * HOUR).await;
    let waiting = grid.start(call("a", "wait")).await;
    grid.advance(2 * HOUR).await;
    assert_eq!(waiting.result().unwrap(), "2");
    assert_eq!(grid.call(call("a", "read")).await.unwrap(), "0");
}

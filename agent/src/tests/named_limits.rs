//! The example of the manual's page on named limits, and the limits of a [`TestGrid`]. Tokio's clock is paused.

use super::{outside::call, type_with};
use crate::{Action, AgentError, Context, RetryPolicy, testing::TestGrid};
use std::time::Duration;
use tokio::time::{Instant, sleep};

async fn translate(ctx: &mut Context, customer: &str, text: &str) -> Result<String, AgentError> {
    let ask = Action::new("ask", |_| ask_model(text)).limit(format!("openai/{customer}"));
    ctx.run_action(ask.retry(RetryPolicy::attempts(3))).await
}

async fn ask_model(text: &str) -> Result<String, AgentError> {
    sleep(Duration::from_secs(50)).await;
    Ok(text.to_uppercase())
}

#[tokio::test(start_paused = true)]
async fn an_action_names_its_limit() {
    let grid = TestGrid::new([type_with(false, |ctx, customer| {
        Box::pin(async move { translate(ctx, &customer, "hello").await })
    })]);
    assert_eq!(grid.call(call("a", "acme")).await.unwrap(), "HELLO");
    assert_eq!(grid.call(call("a", "acme\n")).await.unwrap_err().reason(), "LIMIT_INVALID");
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_permit_counts_towards_no_timeout() {
    let grid = TestGrid::new([type_with(false, |ctx, _| {
        Box::pin(async move {
            let actions = (0..200).map(|n| Action::new(n.to_string(), |_| ask_model("a")).limit("model"));
            ctx.run_all(actions.collect()).await.into_iter().collect()
        })
    })]);
    for (at_once, seconds) in [(2, 5_000), (0, 50)] {
        grid.set_limit("model", at_once);
        let began = Instant::now();
        assert_eq!(grid.call(call("a", "")).await.unwrap().len(), 200);
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

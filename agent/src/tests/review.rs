//! The example of the manual's page on races and signals.

use super::{outside::call, type_with};
use crate::{Action, AgentError, Context, Signal, Tasks, testing::TestGrid};
use std::time::Duration;

const APPROVALS: Signal<String> = Signal::new("approvals");
const DAY: Duration = Duration::from_secs(86_400);

async fn run(ctx: &mut Context) -> Result<String, AgentError> {
    let mut tasks = Tasks::new();
    tasks.run_action(Action::new("score", |_| fetch_score()), Some);
    tasks.sleep(Duration::from_secs(2), None);
    let known = tasks.join_next(ctx).await?.flatten().transpose()?;
    drop(tasks);

    let mut names = Vec::new();
    while names.len() < 2 {
        names.push(ctx.wait_for(&APPROVALS, DAY).await?.unwrap_or("nobody".to_owned()));
    }
    Ok(format!("score {known:?}, approved by {}", names.join(" and ")))
}

async fn approve(ctx: &mut Context, name: String) -> Result<(), AgentError> {
    ctx.signal(&APPROVALS, &name).await
}

async fn fetch_score() -> Result<u64, AgentError> {
    Ok(7)
}

#[tokio::test]
async fn the_review_gets_its_score_and_its_approvals() {
    let grid = TestGrid::new([type_with(true, |ctx, name| {
        Box::pin(async move {
            if name.is_empty() { run(ctx).await } else { approve(ctx, name).await.map(|()| String::new()) }
        })
    })]);
    let review = grid.start(call("a", "")).await;
    for name in ["ann", "bob"] {
        grid.call(call("a", name)).await.unwrap();
    }
    assert_eq!(review.result().unwrap(), "score Some(7), approved by ann and bob");
}

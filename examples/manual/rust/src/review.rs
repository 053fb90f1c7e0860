use afdg_agent::{Action, AgentError, AgentType, Context, Signal, Tasks, async_trait};
use std::time::Duration;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("review.v1");
}

const APPROVALS: Signal<String> = Signal::new("approvals");
const DAY: Duration = Duration::from_secs(86_400);

pub fn types() -> Vec<AgentType> {
    vec![review_agent(Review)]
}

async fn fetch_score() -> Result<u32, AgentError> {
    Ok(7) // In place of a request to a service.
}

struct Review;

#[async_trait]
impl ReviewAgent for Review {
    async fn run(&self, ctx: &mut Context, _: ()) -> Result<Verdict, AgentError> {
        let mut tasks = Tasks::new();
        tasks.run_action(Action::new("score", |_| fetch_score()), Result::ok);
        tasks.sleep(Duration::from_secs(30), None);
        let score = tasks.join_next(ctx).await?.flatten();
        let known = score.map_or("unknown".to_owned(), |score| score.to_string());
        drop(tasks);

        let mut names = Vec::new();
        while names.len() < 2 {
            names.push(ctx.wait_for(&APPROVALS, DAY).await?.unwrap_or("nobody".to_owned()));
        }
        Ok(Verdict { value: format!("score {known}, approved by {}", names.join(" and ")) })
    }

    async fn approve(&self, ctx: &mut Context, approval: Approval) -> Result<(), AgentError> {
        ctx.signal(&APPROVALS, &approval.name).await
    }
}

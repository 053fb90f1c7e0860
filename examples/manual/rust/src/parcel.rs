use afdg_agent::{Action, AgentError, AgentType, Attempt, Context, RetryPolicy, async_trait};
use serde::Deserialize;
use std::time::Duration;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("parcel.v1");
}

const WEEK: Duration = Duration::from_secs(7 * 86_400);

pub fn types() -> Vec<AgentType> {
    vec![parcel_agent(Parcel).with_promise::<Receipt>("delivery")]
}

async fn book_courier(attempt: Attempt, promise_id: &str) -> Result<(), AgentError> {
    // In place of a request to the courier, which would get both values.
    tracing::info!("request {}: report to /promises/{promise_id}", attempt.idempotency_key());
    Ok(())
}

#[derive(Deserialize)]
struct Receipt {
    name: String,
}

struct Parcel;

#[async_trait]
impl ParcelAgent for Parcel {
    async fn ship(&self, ctx: &mut Context, _: ()) -> Result<Outcome, AgentError> {
        let promise = ctx.promise_of::<Receipt>("delivery").await?;
        let book = Action::new("book", |attempt| book_courier(attempt, promise.id()));
        ctx.run_action(book.retry(RetryPolicy::attempts(5)).timeout(Duration::from_secs(10))).await?;
        ctx.wait_for(&promise, WEEK).await?;
        // This also returns a receipt that has arrived just after the timeout.
        let value = match ctx.close(promise).await? {
            Some(receipt) => format!("signed by {}", receipt.name),
            None => "lost".to_owned(),
        };
        Ok(Outcome { value })
    }
}

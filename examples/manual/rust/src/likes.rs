use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("likes.v1");
}

const PARTS: u32 = 8;

pub fn types() -> Vec<AgentType> {
    vec![counter_agent(Counter), post_agent(Post)]
}

struct Counter;

#[async_trait]
impl CounterAgent for Counter {
    async fn add(&self, ctx: &mut Context, _: ()) -> Result<(), AgentError> {
        let count = self.get(ctx, ()).await?.value;
        ctx.entity("count").set_value(&(count + 1)).await
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Count, AgentError> {
        Ok(Count { value: ctx.entity("count").value().await?.unwrap_or(0) })
    }
}

struct Post;

#[async_trait]
impl PostAgent for Post {
    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Count, AgentError> {
        let calls = (0..PARTS).map(|number| CounterCalls::get(&format!("{}/{number}", ctx.key()), ()));
        let mut value = 0;
        for count in ctx.call_all(calls.collect()).await {
            value += count?.value;
        }
        Ok(Count { value })
    }
}

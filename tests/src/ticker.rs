//! An agent whose records must match its state.

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::{TickRequest, TickerAgent, Ticks};

pub mod v1 {
    afdg_agent::include_agent!("ticker.v1");
}

pub fn ticker() -> AgentType {
    v1::ticker_agent(Ticker)
}

struct Ticker;

#[async_trait]
impl TickerAgent for Ticker {
    async fn tick(&self, ctx: &mut Context, request: TickRequest) -> Result<Ticks, AgentError> {
        let before: u64 = ctx.entity("count").value().await?.unwrap_or(0);
        ctx.entity("count").set_value(&(before + 1)).await?;
        for topic in &request.topics {
            ctx.publish_json(topic, &before)?;
        }
        if request.refuse {
            return Err(AgentError::refused("REFUSED", "the request asks for a refusal"));
        }
        Ok(Ticks { count: before + 1 })
    }
}

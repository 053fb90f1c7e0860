use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("basket.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![basket_agent(Basket)]
}

struct Basket;

#[async_trait]
impl BasketAgent for Basket {
    async fn add(&self, ctx: &mut Context, request: Item) -> Result<Count, AgentError> {
        ctx.entity("items").push(&request.item).await?;
        Ok(Count { value: ctx.entity("items").len().await? })
    }
}

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("revenue.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![product_agent(Product)]
}

struct Product;

#[async_trait]
impl ProductAgent for Product {
    async fn on_sale(&self, ctx: &mut Context, sale: Sale) -> Result<(), AgentError> {
        let revenue = self.get(ctx, ()).await?.value;
        ctx.entity("revenue").set_value(&(revenue + sale.cents)).await
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Revenue, AgentError> {
        Ok(Revenue { value: ctx.entity("revenue").value().await?.unwrap_or(0) })
    }
}

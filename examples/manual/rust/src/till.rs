use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde_json::json;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("till.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![till_agent(Till)]
}

struct Till;

#[async_trait]
impl TillAgent for Till {
    async fn sell(&self, ctx: &mut Context, sale: Sale) -> Result<(), AgentError> {
        let cash = ctx.entity("cash").value::<i64>().await?.unwrap_or(0);
        ctx.entity("cash").set_value(&(cash + sale.cents)).await?;
        ctx.publish_json("sales", &json!({ "cents": sale.cents, "product": sale.product }))
    }
}

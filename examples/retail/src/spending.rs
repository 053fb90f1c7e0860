//! A projection. Its handler changes only its own agent, so `afdg subscription rebuild` is safe.

use crate::{
    sum::Sum,
    v1::{self, CustomerRequest, Sale, SpendingAgent, Total},
};
use afdg_agent::{AgentError, AgentType, Context, async_trait};

/// Entity that holds the customer's [`Sum`]. The `.proto` declares an index on `total.cents`.
const TOTAL: &str = "total";

pub fn spending() -> AgentType {
    v1::spending_agent(Spending).with_entity::<Sum>(TOTAL)
}

struct Spending;

#[async_trait]
impl SpendingAgent for Spending {
    async fn on_sale(&self, ctx: &mut Context, sale: Sale) -> Result<(), AgentError> {
        Sum::add_sale(ctx, TOTAL, sale.cents).await
    }

    async fn get(&self, ctx: &mut Context, _: CustomerRequest) -> Result<Total, AgentError> {
        Ok(Sum::read(ctx, TOTAL).await?.into())
    }
}

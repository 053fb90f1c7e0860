use afdg_agent::{Action, AgentError, AgentType, Context, async_trait};
use std::env;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("shipping.v1");
}

pub fn types() -> Vec<AgentType> {
    let free_from = env::var("FREE_FROM_CENTS").map_or(Ok(5_000), |text| text.parse());
    let carrier = Carrier {
        token: env::var("CARRIER_TOKEN").expect("CARRIER_TOKEN must be set"),
        free_from_cents: free_from.expect("FREE_FROM_CENTS must be a number"),
    };
    vec![quote_agent(Quote { carrier })]
}

pub struct Carrier {
    pub token: String,
    free_from_cents: i64,
}

impl Carrier {
    async fn price(&self, cents: i64) -> Result<i64, AgentError> {
        // In place of a request to the carrier, which would send `self.token`.
        Ok(if cents >= self.free_from_cents { 0 } else { 490 })
    }
}

struct Quote {
    carrier: Carrier,
}

#[async_trait]
impl QuoteAgent for Quote {
    async fn total(&self, ctx: &mut Context, goods: Goods) -> Result<Amount, AgentError> {
        let price = ctx.run_action(Action::new("price", |_| self.carrier.price(goods.cents))).await?;
        Ok(Amount { value: goods.cents + price })
    }
}

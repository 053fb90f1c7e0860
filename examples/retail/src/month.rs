//! A monthly window by the date of the purchase.
//!
//! The window never closes. Partitions are read at different speeds, so a sale of February does not prove
//! that January is complete. A late sale therefore counts like any other.
//!
//! An agent handles one message at a time, and most new sales belong to the same month. So several agents
//! share each month.

use crate::{
    sum::Sum,
    v1::{self, MonthAgent, MonthCalls, MonthRequest, MonthSale, Total},
};
use afdg_agent::{AgentError, AgentType, Context, async_trait};
use jiff::civil::Date;

/// Number of agents per month. Never lower it, because `Get` would miss the other parts.
const PARTS: u32 = 8;
/// Entity that holds the [`Sum`] of one part.
const TOTAL: &str = "total";

pub fn month() -> AgentType {
    v1::month_agent(Month).with_entity::<Sum>(TOTAL)
}

/// Publishes a sale with a part of its month as the key. `ctx` belongs to the customer.
pub fn publish(ctx: &mut Context, date: Date, cents: i64) -> Result<(), AgentError> {
    let number = ctx.key().bytes().map(u32::from).sum::<u32>() % PARTS;
    let part = format!("{:04}-{:02}/{number}", date.year(), date.month());
    ctx.publish_keyed("sales_by_month", &part, &MonthSale { part: part.clone(), cents })
}

struct Month;

#[async_trait]
impl MonthAgent for Month {
    async fn on_sale(&self, ctx: &mut Context, sale: MonthSale) -> Result<(), AgentError> {
        Sum::add_sale(ctx, TOTAL, sale.cents).await
    }

    async fn get(&self, ctx: &mut Context, _: MonthRequest) -> Result<Total, AgentError> {
        let calls: Vec<_> = (0..PARTS)
            .map(|number| MonthCalls::get_part(&format!("{}/{number}", ctx.key()), MonthRequest::default()))
            .collect();
        let mut total = Total::default();
        for part in ctx.call_all(calls).await {
            let Total { count, cents } = part?;
            total.count += count;
            total.cents += cents;
        }
        Ok(total)
    }

    async fn get_part(&self, ctx: &mut Context, _: MonthRequest) -> Result<Total, AgentError> {
        Ok(Sum::read(ctx, TOTAL).await?.into())
    }
}

//! The running total that several agents store.

use crate::v1::Total;
use afdg_agent::{AgentError, Context};
use serde::{Deserialize, Serialize};

/// A number of sales, and the sum of their amounts.
#[derive(Default, Serialize, Deserialize)]
pub struct Sum {
    pub count: u64,
    pub cents: i64,
}

impl Sum {
    /// Adds a sale to the sum in an entity.
    pub async fn add_sale(ctx: &mut Context, entity: &str, cents: i64) -> Result<(), AgentError> {
        let mut sum = Sum::read(ctx, entity).await?;
        sum.count += 1;
        sum.cents += cents;
        ctx.entity(entity).set_value(&sum).await
    }

    /// Returns the sum in an entity, which is 0 before the first sale.
    pub async fn read(ctx: &mut Context, entity: &str) -> Result<Sum, AgentError> {
        Ok(ctx.entity(entity).value().await?.unwrap_or_default())
    }
}

impl From<Sum> for Total {
    fn from(Sum { count, cents }: Sum) -> Self {
        Self { count, cents }
    }
}

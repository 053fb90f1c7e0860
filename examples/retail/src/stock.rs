//! A projection of a PostgreSQL table. It derives what the table lacks: how many units were ever removed.
//!
//! Repeated changes would falsify that figure. The option `id_header` in the `.proto` drops them.

use crate::v1::{self, Level, ProductRequest, StockAgent, StockRow};
use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde::{Deserialize, Serialize};

/// Entity that holds the [`StoredLevel`].
const LEVEL: &str = "level";

pub fn stock() -> AgentType {
    v1::stock_agent(Stock).with_entity::<StoredLevel>(LEVEL)
}

/// The fields of a [`Level`].
#[derive(Default, Serialize, Deserialize)]
struct StoredLevel {
    units: i32,
    removed: i64,
    changes: u64,
}

struct Stock;

#[async_trait]
impl StockAgent for Stock {
    async fn on_row(&self, ctx: &mut Context, row: StockRow) -> Result<(), AgentError> {
        let mut level: StoredLevel = ctx.entity(LEVEL).value().await?.unwrap_or_default();
        level.removed += (i64::from(level.units) - i64::from(row.units)).max(0);
        level.units = row.units;
        level.changes += 1;
        ctx.entity(LEVEL).set_value(&level).await
    }

    async fn get(&self, ctx: &mut Context, _: ProductRequest) -> Result<Level, AgentError> {
        let StoredLevel { units, removed, changes } = ctx.entity(LEVEL).value().await?.unwrap_or_default();
        Ok(Level { units, removed, changes })
    }
}

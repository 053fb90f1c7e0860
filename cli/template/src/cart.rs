//! The handlers of the agent type `{{package}}.Cart`.

use crate::v1::*;
use afdg_agent::{AgentError, AgentType, Context, Schedule, async_trait};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The entity with the cart's list of [`StoredItem`]s.
const ITEMS: &str = "items";
const ITEMS_MAX: u64 = 100;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns the agent type, for the program and for tests.
pub fn cart() -> AgentType {
    cart_agent(Cart).with_entity::<StoredItem>(ITEMS)
}

/// Give new fields `#[serde(default)]`, so that stored items stay readable.
#[derive(Serialize, Deserialize)]
struct StoredItem {
    product: String,
    units: u32,
}

/// All carts share this value. The data of one cart is in the `Context`.
struct Cart;

#[async_trait]
impl CartAgent for Cart {
    async fn add(&self, ctx: &mut Context, request: AddRequest) -> Result<Contents, AgentError> {
        let AddRequest { product, units, .. } = request;
        // Without `into_final`, a refused send is retried, and might add its item much later.
        if units == 0 {
            return Err(AgentError::invalid("NO_UNITS", "add at least one unit").into_final());
        }
        if ctx.entity(ITEMS).len().await? >= ITEMS_MAX {
            return Err(AgentError::refused("CART_FULL", "the cart is full").into_final());
        }
        let item = StoredItem { product, units };
        ctx.entity(ITEMS).push(&item).await?;
        // The grid adds the agent, the method and the message's id to the line.
        tracing::info!(units, "added an item");

        // Replaces the schedule of the previous addition, which has the same name.
        let tomorrow = Schedule::every(DAY).starting_at(ctx.now() + DAY);
        let clear = CartCalls::clear(ctx.key(), ClearRequest::default());
        ctx.schedule("expire", tomorrow, clear)?;
        contents(ctx).await
    }

    async fn clear(&self, ctx: &mut Context, _: ClearRequest) -> Result<Contents, AgentError> {
        // Removes the items and the schedule.
        ctx.delete_self().await?;
        Ok(Contents::default())
    }

    async fn get(&self, ctx: &mut Context, _: GetRequest) -> Result<Contents, AgentError> {
        contents(ctx).await
    }
}

async fn contents(ctx: &mut Context) -> Result<Contents, AgentError> {
    let stored: Vec<StoredItem> = ctx.entity(ITEMS).range(0..ITEMS_MAX).await?;
    let items = stored
        .into_iter()
        .map(|item| Item {
            product: item.product,
            units: item.units,
        })
        .collect();
    Ok(Contents { items })
}

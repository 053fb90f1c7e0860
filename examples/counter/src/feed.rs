//! A counter that gets its additions from a topic. `afdg bench --subscriptions` compares it with the plain counter,
//! and `afdg bench --streams` watches it.

use crate::{VALUE, overflow};
use afdg_agent::{AgentError, AgentType, Context, Cursor, Updates, async_trait};
use v1::{Addition, Count, CounterAgent, GetRequest};

/// The package `feed.v1`: messages, the agent's trait, and callers.
pub mod v1 {
    afdg_agent::include_agent!("feed.v1");
}

/// Returns the agent type `feed.v1.Counter`. A grid that hosts it creates the topic `additions`.
pub fn counter() -> AgentType {
    v1::counter_agent(Counter).with_entity::<i64>(VALUE)
}

struct Counter;

#[async_trait]
impl CounterAgent for Counter {
    async fn add(&self, ctx: &mut Context, addition: Addition) -> Result<Count, AgentError> {
        let before: i64 = ctx.entity(VALUE).value().await?.unwrap_or(0);
        let value = before.checked_add(addition.delta).ok_or_else(overflow)?;
        ctx.entity(VALUE).set_value(&value).await?;
        Ok(Count { value })
    }

    async fn get(&self, ctx: &mut Context, _: GetRequest) -> Result<Count, AgentError> {
        Ok(Count { value: ctx.entity(VALUE).value().await?.unwrap_or(0) })
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        request: GetRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Count>, AgentError> {
        Ok(Updates::latest(cursor, &self.get(ctx, request).await?))
    }
}

use afdg_agent::{AgentError, AgentType, Context, EventSourced, async_trait};
use serde::{Deserialize, Serialize};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("ledger.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![ledger_agent(Ledger).with_events::<State>()]
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    cents: i64,
}

impl EventSourced for State {
    type Event = Entry;
    const VERSION: u32 = 1;

    fn apply(&mut self, event: &Entry) {
        self.cents += event.cents;
    }
}

struct Ledger;

#[async_trait]
impl LedgerAgent for Ledger {
    async fn book(&self, ctx: &mut Context, entry: Entry) -> Result<Balance, AgentError> {
        let before = ctx.state::<State>().await?;
        if before.cents + entry.cents < 0 {
            return Err(AgentError::refused("SHORT", "not enough money").into_final());
        }
        Ok(Balance { cents: ctx.emit::<State>(entry).await?.cents })
    }
}

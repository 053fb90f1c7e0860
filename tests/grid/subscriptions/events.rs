//! A new version of an event-sourced state, deployed while its agents are called.

use super::{
    api::Api,
    during, size, start,
    tally::{
        program_of,
        v1::{self, Entry, Folded, LedgerAgent, LedgerCalls},
    },
};
use crate::changes::deploy;
use afdg_agent::{AgentError, Context, EventSourced, NativeHost, async_trait};
use anyhow::Result;
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const KEYS: [&str; 4] = ["ann", "bob", "cy", "di"];

/// Both versions have the same layout, so only the stored version shows that a state is outdated.
#[derive(Default, Serialize, Deserialize)]
struct State<const WEIGHT: u32> {
    sum: i64,
}

impl<const WEIGHT: u32> EventSourced for State<WEIGHT> {
    type Event = Entry;
    const VERSION: u32 = WEIGHT;

    fn apply(&mut self, entry: &Entry) {
        self.sum += i64::from(WEIGHT) * entry.number;
    }
}

struct Ledger<const VERSION: u32>;

#[async_trait]
impl<const VERSION: u32> LedgerAgent for Ledger<VERSION> {
    async fn book(&self, ctx: &mut Context, entry: Entry) -> Result<Folded, AgentError> {
        Ok(Folded { version: VERSION, sum: ctx.emit::<State<VERSION>>(entry).await?.sum })
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Folded, AgentError> {
        Ok(Folded { version: VERSION, sum: ctx.state::<State<VERSION>>().await?.sum })
    }
}

fn program<const VERSION: u32>() -> Arc<NativeHost> {
    program_of([v1::ledger_agent(Ledger::<VERSION>).with_events::<State<VERSION>>()])
}

/// Books 1 for an agent that has `earlier` events, checks the sum, and returns the version that has answered.
async fn book(api: &Api, key: &str, earlier: i64) -> Result<u32> {
    let entry = Entry { number: 1, ..Default::default() };
    let Folded { version, sum } = api.client.call(LedgerCalls::book(key, entry)).await?;
    assert_eq!(sum, i64::from(version) * (earlier + 1), "{key}");
    Ok(version)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_of_the_state_is_rolled_out_without_a_failed_call() -> Result<()> {
    let (mut grid, api, _folder) = start(program::<1>(), size(3, 2)).await?;
    for key in KEYS.into_iter().chain(["idle"]) {
        assert_eq!(book(&api, key, 0).await?, 1);
    }
    let (next, mut events) = (program::<2>(), 1);
    let rollout = deploy(&mut grid, &["node-1", "node-2", "node-3"], &next).boxed_local();
    during(rollout, async |_| {
        for key in KEYS {
            book(&api, key, events).await?;
        }
        events += 1;
        Ok(())
    })
    .await?;
    for key in KEYS {
        assert_eq!(book(&api, key, events).await?, 2);
    }
    assert_eq!(api.client.call(LedgerCalls::get("idle", ())).await?, Folded { version: 2, sum: 2 });
    grid.stop().await;
    Ok(())
}

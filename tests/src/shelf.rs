//! An agent type for tests of equal requests with different encodings: its requests contain maps.

use afdg_agent::{AgentError, AgentType, Context, MessageId, async_trait};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use v1::{
    HangRequest, Hung, ReadRequest, ShelfAgent, ShelfCalls, TransferRequest, Transferred,
    packages::tags::v1::Tags,
};

/// The package `shelf.v1`: messages, the agent's trait, and callers; with `tags.v1`, which it imports.
pub mod v1 {
    afdg_agent::include_agent!("shelf.v1");
}

/// The agent type `shelf.v1.Shelf`, for a host.
pub fn shelf() -> AgentType {
    v1::shelf_agent(Shelf)
}

const TIMES: &str = "times";
const LAST: &str = "last";

/// Messages whose handler has panicked.
static PANICKED: Mutex<BTreeSet<MessageId>> = Mutex::new(BTreeSet::new());

struct Shelf;

#[async_trait]
impl ShelfAgent for Shelf {
    async fn hang(&self, ctx: &mut Context, request: HangRequest) -> Result<Hung, AgentError> {
        let tags = request.tags.unwrap_or_default();
        let times = times(ctx).await? + 1;
        ctx.entity(TIMES).set_value(&times).await?;
        ctx.entity(LAST).set_value(&tags.labels).await?;
        Ok(Hung { times, last: Some(tags) })
    }

    async fn transfer(&self, ctx: &mut Context, request: TransferRequest) -> Result<Transferred, AgentError> {
        let tags = request.tags.unwrap_or_default();
        let all = match request.one_by_one {
            true => tags
                .labels
                .into_iter()
                .map(|label| Tags { labels: [label].into(), ..Tags::default() })
                .collect(),
            false => vec![tags],
        };
        let mut there = Hung::default();
        for tags in all {
            let hang = HangRequest { tags: Some(tags), ..HangRequest::default() };
            there = ctx.call(ShelfCalls::hang(&request.to, hang)).await?;
        }
        let times = times(ctx).await? + 1;
        ctx.entity(TIMES).set_value(&times).await?;
        let is_first = PANICKED.lock().insert(ctx.message_id());
        assert!(!request.panics_once || !is_first, "the request makes its handler panic");
        Ok(Transferred { times, times_there: there.times })
    }

    async fn read(&self, ctx: &mut Context, _: ReadRequest) -> Result<Hung, AgentError> {
        let labels = ctx.entity(LAST).value().await?.unwrap_or_default();
        Ok(Hung { times: times(ctx).await?, last: Some(Tags { labels, ..Tags::default() }) })
    }
}

async fn times(ctx: &mut Context) -> Result<u64, AgentError> {
    Ok(ctx.entity(TIMES).value().await?.unwrap_or_default())
}

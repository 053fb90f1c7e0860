use afdg_agent::{AgentError, AgentType, Context, Cursor, Updates, async_trait};
use std::collections::BTreeMap;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("poll.v1");
}

const OPTIONS: [&str; 3] = ["pizza", "sushi", "salad"];

pub fn types() -> Vec<AgentType> {
    vec![poll_agent(Poll)]
}

async fn read_votes(ctx: &mut Context) -> Result<BTreeMap<String, i64>, AgentError> {
    let stored = ctx.entity("votes").value().await?;
    Ok(stored.unwrap_or_else(|| OPTIONS.map(|option| (option.to_owned(), 0)).into()))
}

struct Poll;

#[async_trait]
impl PollAgent for Poll {
    async fn vote(&self, ctx: &mut Context, request: VoteRequest) -> Result<(), AgentError> {
        let mut votes = read_votes(ctx).await?;
        let Some(count) = votes.get_mut(&request.option) else {
            return Err(AgentError::refused("NO_SUCH_OPTION", "this is not on the menu").into_final());
        };
        *count += 1;
        ctx.entity("votes").set_value(&votes).await
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: WatchRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Results>, AgentError> {
        Ok(Updates::latest(cursor, &Results { votes: read_votes(ctx).await? }))
    }
}

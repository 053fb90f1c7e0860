//! The handlers, which carry out plans.

use super::{
    TURNS_MAX,
    v1::{self, LeftAgent, Plan, RightAgent, Seen, Sight, Values},
};
use crate::serializability::digest;
use afdg_agent::{AgentError, AgentType, CallError, Context, async_trait};
use data_encoding::BASE64;
use prost::Message;
use std::time::Duration;

const VALUES: &str = "values";
/// The reason of a planned refusal.
const PLANNED: &str = "PLANNED";
const SEEN: &str = "seen";

/// The agent type `lists.v1.Left`, for a host.
pub fn left() -> AgentType {
    v1::left_agent(List)
}

/// The agent type `lists.v1.Right`, for a host.
pub fn right() -> AgentType {
    v1::right_agent(List)
}

struct List;

macro_rules! implement {
    ($agent:ident) => {
        #[async_trait]
        impl $agent for List {
            async fn run(&self, ctx: &mut Context, plan: Plan) -> Result<Seen, AgentError> {
                carry_out(ctx, plan).await
            }

            async fn look(&self, ctx: &mut Context, plan: Plan) -> Result<Seen, AgentError> {
                carry_out(ctx, plan).await
            }

            async fn transact(&self, ctx: &mut Context, plan: Plan) -> Result<Seen, AgentError> {
                carry_out(ctx, plan).await
            }

            async fn snapshot(&self, ctx: &mut Context, plan: Plan) -> Result<Seen, AgentError> {
                carry_out(ctx, plan).await
            }

            async fn read(&self, ctx: &mut Context, _: Plan) -> Result<Values, AgentError> {
                Ok(Values { values: values(ctx).await? })
            }
        }
    };
}

implement!(LeftAgent);
implement!(RightAgent);

async fn values(ctx: &mut Context) -> Result<Vec<u64>, AgentError> {
    let length = ctx.entity(VALUES).len().await?;
    ctx.entity(VALUES).range(0..length).await
}

async fn carry_out(ctx: &mut Context, plan: Plan) -> Result<Seen, AgentError> {
    let number = plan.number;
    let (own, others): (Vec<u64>, Vec<u64>) =
        values(ctx).await?.into_iter().partition(|value| value / TURNS_MAX == number / TURNS_MAX);
    let sight = Sight { number, length: others.len() as u64, digest: digest(&others), own: own.len() as u64 };
    let mut seen = Seen { sights: vec![sight] };
    if plan.appends {
        ctx.entity(VALUES).push(&number).await?;
    }
    for send in &plan.sends {
        ctx.send(send.to_call::<Seen>())?;
    }
    for calls in &plan.calls {
        let mut is_refused = false;
        for result in ctx.call_all(calls.plans.iter().map(Plan::to_call::<Seen>).collect()).await {
            is_refused |= result.is_err();
            seen.sights.extend(result.or_else(|error| Seen::of_refusal(&error).ok_or(error))?.sights);
        }
        if is_refused && !plan.catches {
            return Err(seen.into_refusal());
        }
    }
    if plan.takes_ms > 0 {
        tokio::time::sleep(Duration::from_millis(plan.takes_ms)).await;
    }
    if plan.refuses { Err(seen.into_refusal()) } else { Ok(seen) }
}

impl Seen {
    fn into_refusal(self) -> AgentError {
        AgentError::refused(PLANNED, "the plan says so")
            .with(SEEN, BASE64.encode(&self.encode_to_vec()))
            .into_final()
    }

    /// Returns the reads of a planned refusal, and `None` for any other error.
    pub fn of_refusal(error: &CallError) -> Option<Self> {
        let CallError::Agent(refusal) = error else { return None };
        Self::decode(&*BASE64.decode(refusal.metadata.get(SEEN)?.as_bytes()).ok()?).ok()
    }
}

use afdg_agent::{AgentError, AgentType, Context, NamedPromise, async_trait};
use std::time::Duration;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("trial.v1");
}

const DAY: Duration = Duration::from_secs(86_400);
const UPGRADED: NamedPromise<String> = NamedPromise::new("upgraded");

pub fn types() -> Vec<AgentType> {
    vec![trial_agent(Trial).with_entity::<String>("plan")]
}

struct Trial;

#[async_trait]
impl TrialAgent for Trial {
    async fn start(&self, ctx: &mut Context, _: ()) -> Result<Outcome, AgentError> {
        if ctx.entity("plan").value::<String>().await?.is_some() {
            return Err(AgentError::refused("STARTED", "there is one trial per customer").into_final());
        }
        ctx.entity("plan").set_value("trial").await?;
        ctx.send_named("reminder", 11 * DAY, TrialCalls::remind(ctx.key(), ()))?;
        ctx.wait_for(&UPGRADED, 14 * DAY).await?;
        // `upgrade` may also have run just after the timeout.
        let plan = ctx.peek(&UPGRADED).await?.unwrap_or("expired".to_owned());
        ctx.cancel_send("reminder")?;
        ctx.entity("plan").set_value(&plan).await?;
        Ok(Outcome { value: plan })
    }

    async fn upgrade(&self, ctx: &mut Context, request: UpgradeRequest) -> Result<(), AgentError> {
        let plan = ctx.entity("plan").value::<String>().await?;
        if plan.as_deref() != Some("trial") || !ctx.complete(&UPGRADED, &request.plan).await? {
            return Err(AgentError::refused("NO_TRIAL", "no trial is running").into_final());
        }
        Ok(())
    }

    async fn remind(&self, _: &mut Context, _: ()) -> Result<(), AgentError> {
        tracing::info!("the trial ends in three days");
        Ok(())
    }
}

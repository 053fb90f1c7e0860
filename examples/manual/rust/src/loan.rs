use afdg_agent::{AgentError, AgentType, Context, Missed, Schedule, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("loan.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![loan_agent(Loan)]
}

struct Loan;

#[async_trait]
impl LoanAgent for Loan {
    async fn start(&self, ctx: &mut Context, terms: Terms) -> Result<(), AgentError> {
        if terms.instalments < 1 {
            let text = "a loan has at least one instalment";
            return Err(AgentError::refused("NO_INSTALMENTS", text).into_final());
        }
        ctx.entity("left").set_value(&terms.instalments).await?;
        let schedule = Schedule::cron(terms.cron, "Europe/Berlin").missed(Missed::All);
        Ok(ctx.schedule("pay", schedule, LoanCalls::pay(ctx.key(), ()))?)
    }

    async fn pay(&self, ctx: &mut Context, _: ()) -> Result<(), AgentError> {
        let left = self.get(ctx, ()).await?.value.saturating_sub(1);
        ctx.entity("left").set_value(&left).await?;
        if left == 0 {
            ctx.cancel_schedule("pay")?;
        }
        Ok(())
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Left, AgentError> {
        Ok(Left { value: ctx.entity("left").value().await?.unwrap_or(0) })
    }
}

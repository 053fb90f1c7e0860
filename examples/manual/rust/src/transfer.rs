use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("transfer.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![account_agent(Account).with_entity::<i64>("balance")]
}

/// Returns `None` until the account is opened.
async fn balance(ctx: &mut Context) -> Result<Option<i64>, AgentError> {
    ctx.entity("balance").value().await
}

struct Account;

#[async_trait]
impl AccountAgent for Account {
    async fn open(&self, ctx: &mut Context, request: OpenRequest) -> Result<(), AgentError> {
        if request.cents < 0 || balance(ctx).await?.is_some() {
            let text = "the account exists, or the amount is negative";
            return Err(AgentError::refused("NOT_OPENED", text).into_final());
        }
        ctx.entity("balance").set_value(&request.cents).await
    }

    async fn transfer(&self, ctx: &mut Context, request: TransferRequest) -> Result<Balance, AgentError> {
        let (before, cents) = (balance(ctx).await?.unwrap_or(0), request.cents);
        if !(1..=before).contains(&cents) {
            let text = format!("the amount must be from 1 to {before}");
            return Err(AgentError::refused("BAD_AMOUNT", text).into_final());
        }
        ctx.entity("balance").set_value(&(before - cents)).await?;
        ctx.call(AccountCalls::receive(&request.to, Credit { cents })).await?;
        Ok(Balance { value: before - cents })
    }

    async fn receive(&self, ctx: &mut Context, credit: Credit) -> Result<(), AgentError> {
        let Some(before) = balance(ctx).await? else {
            return Err(AgentError::refused("NO_ACCOUNT", "the receiver has no account").into_final());
        };
        ctx.entity("balance").set_value(&(before + credit.cents)).await
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Balance, AgentError> {
        Ok(Balance { value: balance(ctx).await?.unwrap_or(0) })
    }

    async fn get_total(&self, ctx: &mut Context, request: Others) -> Result<Balance, AgentError> {
        let calls = request.others.iter().map(|key| AccountCalls::get(key, ())).collect();
        let mut total = self.get(ctx, ()).await?;
        for other in ctx.call_all(calls).await {
            total.value += other?.value;
        }
        Ok(total)
    }
}

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("census.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![report_agent(Report), store_agent(Store)]
}

struct Report;

#[async_trait]
impl ReportAgent for Report {
    async fn ask(&self, ctx: &mut Context, request: Stores) -> Result<(), AgentError> {
        let missing = self.get(ctx, ()).await?.missing + request.stores.len() as i64;
        for store in &request.stores {
            ctx.send(StoreCalls::count(store, Question { report: ctx.key().to_owned() }))?;
        }
        ctx.entity("missing").set_value(&missing).await
    }

    async fn add(&self, ctx: &mut Context, part: Part) -> Result<(), AgentError> {
        let total = self.get(ctx, ()).await?;
        ctx.entity("missing").set_value(&(total.missing - 1)).await?;
        ctx.entity("units").set_value(&(total.units + part.units)).await
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Total, AgentError> {
        let missing = ctx.entity("missing").value().await?.unwrap_or(0);
        Ok(Total { missing, units: ctx.entity("units").value().await?.unwrap_or(0) })
    }
}

struct Store;

#[async_trait]
impl StoreAgent for Store {
    async fn count(&self, ctx: &mut Context, question: Question) -> Result<(), AgentError> {
        let units = ctx.entity("stock").value().await?.unwrap_or(10);
        ctx.send(ReportCalls::add(&question.report, Part { units }))?;
        Ok(())
    }
}

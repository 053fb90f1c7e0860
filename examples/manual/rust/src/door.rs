use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("door.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![door_agent(Door)]
}

struct Door;

#[async_trait]
impl DoorAgent for Door {
    async fn enter(&self, ctx: &mut Context, visitor: Visitor) -> Result<(), AgentError> {
        tracing::warn!("{} has no badge", visitor.name);
        ctx.entity("visitors").push(&visitor.name).await?;
        Ok(())
    }
}

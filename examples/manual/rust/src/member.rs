use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("member.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![member_agent(Member)]
}

struct Member;

#[async_trait]
impl MemberAgent for Member {
    async fn join(&self, ctx: &mut Context, request: Person) -> Result<Greeting, AgentError> {
        ctx.entity("name").set_value(&request.name).await?;
        Ok(Greeting { value: format!("Welcome, {}", request.name) })
    }

    async fn leave(&self, ctx: &mut Context, _: ()) -> Result<(), AgentError> {
        ctx.delete_self().await
    }
}

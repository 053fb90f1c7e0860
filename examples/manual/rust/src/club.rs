use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde::{Deserialize, Serialize};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("club.v1");
}

pub fn types() -> Vec<AgentType> {
    let member = member_agent(Member).with_entity::<Profile>("profile").with_entity::<i64>("cents");
    vec![member]
}

#[derive(Serialize, Deserialize)]
struct Profile {
    name: String,
}

impl Profile {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned() }
    }
}

struct Member;

#[async_trait]
impl MemberAgent for Member {
    async fn join(&self, ctx: &mut Context, request: JoinRequest) -> Result<(), AgentError> {
        ctx.entity("profile").set_value(&Profile::new(&request.name)).await?;
        ctx.entity("cents").set_value(&request.cents).await
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Text, AgentError> {
        let profile = ctx.entity("profile").value().await?.unwrap_or(Profile::new("nobody"));
        let cents = ctx.entity("cents").value::<i64>().await?.unwrap_or(0);
        Ok(Text { value: format!("{} pays {cents}", profile.name) })
    }
}

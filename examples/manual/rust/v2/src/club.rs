use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde::{Deserialize, Serialize};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("club.v1");
}

pub fn types() -> Vec<AgentType> {
    let member = member_agent(Member).with_entity::<Profile>("profile").with_entity::<i64>("cents");
    vec![member.with_entity::<Fee>("fee").with_version(2)]
}

#[derive(Serialize, Deserialize)]
struct Profile {
    name: String,
    #[serde(default = "english")]
    language: String,
}

impl Profile {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), language: english() }
    }
}

fn english() -> String {
    "en".to_owned()
}

#[derive(Serialize, Deserialize)]
struct Fee {
    cents: i64,
    currency: String,
}

async fn read_fee(ctx: &mut Context) -> Result<Fee, AgentError> {
    let euros = |cents| Fee { cents, currency: "EUR".to_owned() };
    if let Some(cents) = ctx.entity("cents").value().await? {
        return Ok(euros(cents));
    }
    Ok(ctx.entity("fee").value().await?.unwrap_or(euros(0)))
}

async fn write_fee(ctx: &mut Context, fee: Fee) -> Result<(), AgentError> {
    ctx.entity("fee").set_value(&fee).await?;
    ctx.entity("cents").clear().await
}

struct Member;

#[async_trait]
impl MemberAgent for Member {
    async fn join(&self, ctx: &mut Context, request: JoinRequest) -> Result<(), AgentError> {
        ctx.entity("profile").set_value(&Profile::new(&request.name)).await?;
        write_fee(ctx, Fee { cents: request.cents, currency: "EUR".to_owned() }).await
    }

    async fn get(&self, ctx: &mut Context, _: ()) -> Result<Text, AgentError> {
        let profile = ctx.entity("profile").value().await?.unwrap_or(Profile::new("nobody"));
        let Fee { cents, currency } = read_fee(ctx).await?;
        Ok(Text { value: format!("{} ({}) pays {cents} {currency}", profile.name, profile.language) })
    }

    async fn migrate(&self, ctx: &mut Context, _: ()) -> Result<(), AgentError> {
        let fee = read_fee(ctx).await?;
        write_fee(ctx, fee).await
    }
}

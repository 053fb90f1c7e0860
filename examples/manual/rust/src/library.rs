use afdg_agent::{AgentError, AgentType, Context, async_trait};
use std::collections::BTreeSet;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("library.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![book_agent(Book), member_agent(Member)]
}

struct Book;

#[async_trait]
impl BookAgent for Book {
    async fn lend(&self, ctx: &mut Context, reader: Reader) -> Result<(), AgentError> {
        if let Some(holder) = ctx.entity("holder").value::<String>().await? {
            return Err(AgentError::refused("LENT", format!("{holder} has this book")).into_final());
        }
        ctx.entity("holder").set_value(&reader.member).await
    }

    async fn release(&self, ctx: &mut Context, _: ()) -> Result<(), AgentError> {
        ctx.entity("holder").clear().await
    }

    async fn get_holder(&self, ctx: &mut Context, _: ()) -> Result<Holder, AgentError> {
        Ok(Holder { value: ctx.entity("holder").value().await?.unwrap_or("nobody".to_owned()) })
    }
}

async fn titles(ctx: &mut Context) -> Result<BTreeSet<String>, AgentError> {
    Ok(ctx.entity("titles").value().await?.unwrap_or_default())
}

struct Member;

#[async_trait]
impl MemberAgent for Member {
    async fn borrow(&self, ctx: &mut Context, request: Title) -> Result<(), AgentError> {
        // If the book refuses, `?` ends this handler with the same refusal.
        ctx.call(BookCalls::lend(&request.title, Reader { member: ctx.key().to_owned() })).await?;
        let mut titles = titles(ctx).await?;
        titles.insert(request.title);
        ctx.entity("titles").set_value(&titles).await
    }

    async fn give_back(&self, ctx: &mut Context, request: Title) -> Result<(), AgentError> {
        let mut titles = titles(ctx).await?;
        if titles.remove(&request.title) {
            ctx.entity("titles").set_value(&titles).await?;
            ctx.send(BookCalls::release(&request.title, ()))?;
        }
        Ok(())
    }
}

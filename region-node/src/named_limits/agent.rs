//! The agent type of limits. Each turn loads the [`Limit`], applies one request, and stores the differences.

use super::limit::{Limit, Session};
use crate::executor::system_types::system_type;
use afdg_agent::{
    AgentError, AgentType, CallError, Context, async_trait,
    host::TurnFailure,
    native::{Handlers, Reply},
};
use afdg_types::{
    GridError,
    named_limits::{self, CHANGE_METHOD, Change, LIMIT_TYPE, QUERY_METHOD, Query},
};
use bytes::Bytes;
use serde::Serialize;

const HEAD: &str = "limit";
/// Followed by the session's id.
const SESSION_PREFIX: &str = "session/";

/// Returns the agent type [`LIMIT_TYPE`].
pub fn limit_type() -> AgentType {
    system_type(LIMIT_TYPE, &[(CHANGE_METHOD, false), (QUERY_METHOD, true)], LimitHandlers)
}

struct LimitHandlers;

#[async_trait]
impl Handlers for LimitHandlers {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        let malformed = |error: GridError| TurnFailure::RequestMalformed {
            message: "request to a limit".to_owned(),
            error: error.message,
        };
        match method {
            CHANGE_METHOD => Ok(change(ctx, named_limits::decode(&request).map_err(malformed)?).await),
            QUERY_METHOD => Ok(query(ctx, named_limits::decode(&request).map_err(malformed)?).await),
            _ => Err(TurnFailure::UnknownMethod(method.to_owned())),
        }
    }
}

async fn change(ctx: &mut Context, change: Change) -> Reply {
    let stored = load(ctx).await?;
    let mut limit = stored.clone().unwrap_or_default();
    limit.advance(ctx.now_ms());
    let response = match change {
        Change::Set { at_once, per_second, per_minute } => {
            let settings = &mut limit.head.settings;
            settings.at_once = at_once.unwrap_or(settings.at_once);
            settings.per_second = per_second.unwrap_or(settings.per_second);
            settings.per_minute = per_minute.unwrap_or(settings.per_minute);
            respond(settings)
        }
        Change::Delete => return ctx.delete_self().await.and_then(|()| respond(&())),
        // A misspelt name must leave nothing behind.
        Change::Report { .. } if stored.is_none() => return respond(&None::<()>),
        Change::Report { session, report } => respond(&Some(limit.report(session, report))),
    };
    store(ctx, &stored.unwrap_or_default(), &limit).await?;
    response
}

async fn query(ctx: &mut Context, query: Query) -> Reply {
    match (query, load(ctx).await?) {
        (Query::Due { session }, Some(mut limit)) => {
            limit.advance(ctx.now_ms());
            respond(&limit.due_in_ms(session))
        }
        // The session's next report tells it that the limit was deleted.
        (Query::Due { .. }, None) => respond(&Some(0_u64)),
        (Query::Describe, limit) => respond(&limit.map(|limit| limit.describe(ctx.now_ms()))),
    }
}

async fn load(ctx: &mut Context) -> Result<Option<Limit>, AgentError> {
    let Some(head) = ctx.entity(HEAD).value().await? else { return Ok(None) };
    let mut limit = Limit { head, ..Limit::default() };
    for key in ctx.entities(SESSION_PREFIX).await? {
        let id = key.strip_prefix(SESSION_PREFIX).and_then(|id| id.parse::<u64>().ok());
        limit.sessions.extend(id.zip(ctx.entity(&key).value::<Session>().await?));
    }
    Ok(Some(limit))
}

async fn store(ctx: &mut Context, old: &Limit, new: &Limit) -> Result<(), AgentError> {
    let key = |id: &u64| format!("{SESSION_PREFIX}{id}");
    for id in old.sessions.keys().filter(|id| !new.sessions.contains_key(id)) {
        ctx.entity(&key(id)).clear().await?;
    }
    for (id, session) in new.sessions.iter().filter(|(id, session)| old.sessions.get(id) != Some(session)) {
        ctx.entity(&key(id)).set_value(session).await?;
    }
    ctx.entity(HEAD).set_value(&new.head).await
}

fn respond(response: &impl Serialize) -> Reply {
    Ok(named_limits::encode(response).map_err(CallError::Grid)?)
}

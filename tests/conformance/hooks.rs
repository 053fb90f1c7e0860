//! The agents of `examples/manual/python/repository.py` and of `tests/e2e/workers/programs/hooks.py`, in Rust.

use crate::rust_v1::*;
use afdg_agent::{Action, AgentError, AgentType, Code, Context, HttpRequest, HttpResponse, async_trait};
use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use serde_json::json;
use std::time::Duration;

pub fn types() -> [AgentType; 2] {
    let secret = std::env::var("GITHUB_SECRET").unwrap_or_default();
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    [repository_agent(Repository { secret }), hooks_agent(Hooks)]
}

struct Repository {
    secret: hmac::Key,
}

#[async_trait]
impl RepositoryAgent for Repository {
    async fn github(&self, ctx: &mut Context, request: HttpRequest) -> Result<HttpResponse, AgentError> {
        let given = request.header("x-hub-signature-256").and_then(|text| text.strip_prefix("sha256="));
        let given = HEXLOWER.decode(given.unwrap_or_default().as_bytes()).unwrap_or_default();
        if hmac::verify(&self.secret, &request.body, &given).is_err() {
            return Err(AgentError::new(Code::PermissionDenied, "BAD_SIGNATURE", "the signature is wrong"));
        }
        let events = ctx.entity("events").value::<u64>().await?.unwrap_or(0) + 1;
        ctx.entity("events").set_value(&events).await?;
        Ok(HttpResponse { body: format!("event {events}").into(), ..HttpResponse::default() })
    }
}

struct Hooks;

#[async_trait]
impl HooksAgent for Hooks {
    async fn take(&self, ctx: &mut Context, request: HttpRequest) -> Result<HttpResponse, AgentError> {
        let mut count = ctx.entity("count").value::<u64>().await?.unwrap_or(0);
        match request.path.rsplit('/').next() {
            Some("count") => {}
            Some("act") => {
                count += ctx
                    .run_action(Action::new("ten", |_| async { Ok(10) }))
                    .await
                    .expect("the action succeeds")
            }
            Some("sleep") => ctx.sleep(Duration::from_millis(50)).await?,
            Some("later") => {
                ctx.entity("count").set_value(&(count + 1)).await?;
                return Err(
                    AgentError::new(Code::FailedPrecondition, "LATER", "it is too early").into_final()
                );
            }
            _ => {
                let HttpRequest { method, path, query, headers, body, time_ms } = request;
                let seen = json!([
                    method,
                    path,
                    query,
                    headers,
                    HEXLOWER.encode(&body),
                    time_ms,
                    ctx.claims("role")
                ]);
                let headers = [("X-Count".to_owned(), count.to_string())].into();
                return Ok(HttpResponse { status: 207, headers, body: seen.to_string().into() });
            }
        }
        ctx.entity("count").set_value(&(count + 1)).await?;
        Ok(HttpResponse { body: (count + 1).to_string().into(), ..HttpResponse::default() })
    }
}

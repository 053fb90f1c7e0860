use afdg_agent::{AgentError, AgentType, Code, Context, HttpRequest, HttpResponse, async_trait};
use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("repository.v1");
}

pub fn types() -> Vec<AgentType> {
    let secret = std::env::var("GITHUB_SECRET").expect("GITHUB_SECRET must be set");
    vec![repository_agent(Repository { secret: hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()) })]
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

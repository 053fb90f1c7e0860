//! Workflows with a releasing wait, which clients of another process can follow and complete.

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use afdg_proto::pb::v1::{CompleteRequest, complete_request};
use std::time::Duration;
use v1::{Agent, ErrandAgent, Note, Notes, RunRequest};

pub mod v1 {
    afdg_agent::include_agent!("errand.v1");
}

pub const TYPE: &str = "errand.v1.Errand";
pub const RUN: &str = "/errand.v1.Errand/Run";
pub const READ: &str = "/errand.v1.Errand/Read";
pub const CLEAR: &str = "/errand.v1.Errand/Clear";
pub const COMPLETE: &str = "/afdg.v1.Grid/Complete";

const NOTES: &str = "notes";
const LABEL: &str = "done";

pub fn errand() -> AgentType {
    v1::errand_agent(Errand).with_promise::<String>(LABEL)
}

/// Returns the request that completes a workflow's promise. The value is the workflow's name.
pub fn completion(Note { workflow, promise, .. }: &Note) -> CompleteRequest {
    let json = serde_json::Value::from(workflow.as_str()).to_string();
    CompleteRequest { promise: promise.clone(), result: Some(complete_request::Result::ValueJson(json)) }
}

struct Errand;

#[async_trait]
impl ErrandAgent for Errand {
    async fn run(&self, ctx: &mut Context, request: RunRequest) -> Result<Note, AgentError> {
        let done = ctx.promise_of::<String>(LABEL).await?;
        let (workflow, promise) = (request.workflow, done.id().to_owned());
        ctx.entity(NOTES).push(&(&workflow, &promise, false, None::<String>)).await?;
        let value = match ctx.wait_for(&done, Duration::from_millis(request.timeout_ms)).await? {
            Some(value) => Some(value),
            None => ctx.close(done).await?,
        };
        ctx.entity(NOTES).push(&(&workflow, &promise, true, &value)).await?;
        Ok(Note { workflow, promise, has_ended: true, value })
    }

    async fn read(&self, ctx: &mut Context, _: Agent) -> Result<Notes, AgentError> {
        let notes = ctx.entity(NOTES).range(0..u64::MAX).await?.into_iter();
        let note = |(workflow, promise, has_ended, value)| Note { workflow, promise, has_ended, value };
        Ok(Notes { notes: notes.map(note).collect() })
    }

    async fn clear(&self, ctx: &mut Context, agent: Agent) -> Result<Notes, AgentError> {
        let notes = self.read(ctx, agent).await?;
        ctx.entity(NOTES).clear().await?;
        Ok(notes)
    }
}

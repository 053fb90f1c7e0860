//! Writers that ask a model within a named limit, emit its tokens, and expire or delete themselves.
//! `clients/drafts.rs` calls them.

use crate::{events::Events, faults::CLOCK_JUMPS};
use afdg_agent::{Action, AgentError, AgentType, Attempt, Context, Cursor, Output, Updates, async_trait};
use afdg_types::sometimes;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use v1::{Job, Token, WatchRequest, WriterAgent, WriterCalls};

pub mod v1 {
    afdg_agent::include_agent!("drafts.v1");
}

pub const WRITER: &str = "drafts.v1.Writer";
pub const LIMIT: &str = "model";
pub const AT_ONCE: u32 = 2;
/// As declared.
pub const EXPIRE_AFTER_MS: u64 = 2_000;

const REMINDER_DELAY: Duration = Duration::from_secs(1);
const TOKENS: Output<(u64, u32)> = Output::new("tokens");
const TOKEN_COUNT: u32 = 4;
const TOKEN_TIME: Duration = Duration::from_millis(30);
/// The model works on a request for this long, even if its node dies. Attempts take a little longer.
const REQUEST_NS: u64 = 110_000_000;

/// The provider, which sees the requests of all nodes. Cheap to clone.
#[derive(Clone)]
pub struct Model {
    /// The beginning of each request. `None` once the grid may have lost committed permits.
    began_ns: Arc<Mutex<Option<Vec<u64>>>>,
    events: Events,
}

impl Model {
    pub fn new(events: Events) -> Self {
        Self { began_ns: Arc::new(Mutex::new(Some(Vec::new()))), events }
    }

    pub fn writer(&self) -> AgentType {
        v1::writer_agent(self.clone())
    }

    /// Ends the checks.
    pub fn retire(&self) {
        *self.began_ns.lock() = None;
    }

    /// Returns the number of the new request.
    fn begin(&self) -> u64 {
        let (mut all, now_ns) = (self.began_ns.lock(), self.events.now_ns());
        let Some(all) = all.as_mut() else { return 0 };
        all.push(now_ns);
        let running = all.iter().rev().take_while(|began_ns| **began_ns + REQUEST_NS > now_ns).count();
        sometimes!("limits reached", running == AT_ONCE as usize);
        // No fault lasts until a permit expires, but jumps of the clock can add up to that.
        if running > AT_ONCE as usize && !self.events.has_counted(CLOCK_JUMPS) {
            self.events.violation("named limits", format_args!("the model has {running} requests at once"));
        }
        all.len() as u64
    }

    async fn ask(&self, attempt: Attempt) -> Result<(), AgentError> {
        let request = self.begin();
        for index in 0..TOKEN_COUNT {
            attempt.emit(&TOKENS, &(request, index))?;
            tokio::time::sleep(TOKEN_TIME).await;
        }
        Ok(())
    }
}

#[async_trait]
impl WriterAgent for Model {
    async fn write(&self, ctx: &mut Context, job: Job) -> Result<(), AgentError> {
        ctx.run_action(Action::new("ask", |attempt| self.ask(attempt)).limit(LIMIT)).await?;
        ctx.entity("number").set_value(&job.number).await
    }

    async fn read(&self, ctx: &mut Context, _: Job) -> Result<Job, AgentError> {
        Ok(Job { number: ctx.entity("number").value().await?.unwrap_or_default(), ..Job::default() })
    }

    async fn plan(&self, ctx: &mut Context, job: Job) -> Result<Job, AgentError> {
        ctx.entity("plan").set_value(&job.number).await?;
        ctx.send_after(REMINDER_DELAY, WriterCalls::remind(ctx.key(), job.clone()))?;
        Ok(job)
    }

    async fn remind(&self, ctx: &mut Context, job: Job) -> Result<(), AgentError> {
        if ctx.entity("plan").value().await? != Some(job.number) {
            ctx.entity("number").set_value(&job.number).await?;
        }
        Ok(())
    }

    async fn discard(&self, ctx: &mut Context, job: Job) -> Result<Job, AgentError> {
        let reminded = self.read(ctx, job).await?;
        ctx.delete_self().await?;
        Ok(reminded)
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: WatchRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Token>, AgentError> {
        Updates::follow_output(ctx, &TOKENS, cursor, |chunk| {
            let (request, index) = chunk.value;
            Token { request, index, is_first: chunk.is_first, ..Token::default() }
        })
        .await
    }
}

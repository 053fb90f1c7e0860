//! Reports one queue to the agent of its limit, for as long as it has actions.
//!
//! Permits come only in answer to a report. To learn when the next report is worthwhile, a session with waiting actions watches
//! the agent. So a permit costs a few messages per node, however many actions wait.

use super::{NamedLimits, limit::REPORT_EVERY_MS, queues::Queue};
use afdg_router::{OutgoingMessage, Router, grid_error};
use afdg_types::{
    AgentError, AgentRef, Backoff, Code, GridError,
    limits::PERMIT_LEASE_MS,
    named_limits::{self, CHANGE_METHOD, Change, Granted, LIMIT_TYPE, QUERY_METHOD, Query},
    tagged_agents,
};
use futures::FutureExt;
use serde::{Serialize, de::DeserializeOwned};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

const REPORT_EVERY: Duration = Duration::from_millis(REPORT_EVERY_MS);
/// Permits that arrive later are not used, as after a pause of the process. The limit may be about to give them to others.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(PERMIT_LEASE_MS / 2);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(3);
const WATCH_TIME: Duration = Duration::from_secs(10);
const RETRIES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// More than an election causes.
const FAILURES_PER_WARNING: u32 = 20;

pub(super) struct Session {
    router: Arc<Router>,
    limit: AgentRef,
    queue: Arc<Queue>,
    id: u64,
    /// The token of the last watch, or 0.
    seen: u64,
}

impl Session {
    pub fn new(router: Arc<Router>, limit: AgentRef, queue: Arc<Queue>) -> Self {
        Self { id: router.random_u64(), router, limit, queue, seen: 0 }
    }

    /// Returns once the queue is empty, and was removed.
    pub async fn run(mut self, all: NamedLimits) {
        let mut failures = 0;
        for sequence in 1.. {
            // This report covers all changes so far.
            self.queue.changed.notified().now_or_never();
            let (report, sent) = (self.queue.report(sequence), Instant::now());
            let (listed, is_empty) =
                (report.waiting.first.len(), report.running.count + report.waiting.count == 0);
            let answer = self.ask(CHANGE_METHOD, &Change::Report { session: self.id, report }).await;
            // If the last report has failed, the session expires.
            if is_empty && all.remove_if_empty(&self.limit, &self.queue) {
                return;
            }
            let granted: Option<Granted> = match answer {
                Ok(granted) => granted,
                Err(error) => {
                    failures += 1;
                    if failures % FAILURES_PER_WARNING == 0 {
                        tracing::warn!(limit = %self.limit, %error, "a limit can't be reached, so its actions wait");
                    }
                    sleep(RETRIES.pause(failures)).await;
                    continue;
                }
            };
            failures = 0;
            let Some(Granted { permits, due_in_ms }) = granted else {
                self.queue.refuse(&self.not_set());
                if !all.remove_if_empty(&self.limit, &self.queue) {
                    self.await_change(None).await;
                    continue;
                }
                return;
            };
            let is_used = sent.elapsed() < ANSWER_TIME_MAX && self.queue.grant(permits, self.router.now_ms());
            let knows_no_others = permits > 0 && permits as usize == listed && self.queue.has_waiting();
            if is_used && !knows_no_others {
                self.await_change(due_in_ms).await;
            }
        }
    }

    /// Waits until the next report is due.
    async fn await_change(&mut self, due_in_ms: Option<u64>) {
        let (queue, latest) = (Arc::clone(&self.queue), Instant::now() + REPORT_EVERY);
        let due = |in_ms: Option<u64>| {
            in_ms.map_or(latest, |ms| latest.min(Instant::now() + Duration::from_millis(ms)))
        };
        let mut next = due(due_in_ms);
        while next > Instant::now() {
            tokio::select! {
                biased;
                () = queue.changed.notified() => return,
                () = sleep_until(next) => return,
                due_in_ms = self.watch(), if queue.has_waiting() => next = due(due_in_ms),
            }
        }
    }

    /// Waits until the limit has changed, and returns the new [`Granted::due_in_ms`].
    async fn watch(&mut self) -> Option<u64> {
        match self.router.watch(self.limit.clone(), self.seen, Instant::now() + WATCH_TIME).await {
            Ok(token) => self.seen = token,
            // The limit is polled then.
            Err(_) => sleep(RETRIES.pause(u32::MAX)).await,
        }
        self.ask(QUERY_METHOD, &Query::Due { session: self.id }).await.unwrap_or(Some(0))
    }

    async fn ask<T: DeserializeOwned>(&self, method: &str, request: &impl Serialize) -> Result<T, GridError> {
        let (id, deadline) = (self.router.new_message_id(), Instant::now() + MESSAGE_TIMEOUT);
        let message =
            OutgoingMessage::call(self.limit.clone(), method, named_limits::encode(request)?, id, deadline);
        named_limits::decode(&self.router.call(message).await.map_err(grid_error)?)
    }

    fn not_set(&self) -> AgentError {
        let name = tagged_agents::name_of(LIMIT_TYPE, self.limit.as_str()).unwrap_or_default();
        let text = format!("the limit '{name}' is not set; create it with 'afdg limit set'");
        AgentError::new(Code::FailedPrecondition, "LIMIT_NOT_SET", text).with("limit", name)
    }
}

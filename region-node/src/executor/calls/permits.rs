//! The wait of an action for a permit of its named limit.

use super::{Calls, Inner};
use crate::named_limits::{HeldPermit, Waiting};
use afdg_agent::host::{Permit, TurnFailure, WantedPermit};
use afdg_types::{
    AgentError, Code, Rows,
    limits::ACTION_NAME_BYTES_MAX,
    named_limits::{self, Arrival, LimitedAction},
    timeline::{Event, EventEnd, EventKind},
};
use std::time::Duration;

/// A longer wait is recorded, and appears in the timeline. Most actions wait for less, and need no commit for that.
const RECORDED_AFTER: Duration = Duration::from_millis(100);

/// A wait in the timeline. Ends when it is dropped.
struct Shown<'a> {
    inner: &'a Inner,
    limit: &'a str,
    since_ms: u64,
}

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::acquire_permit`]. `rows` are the region's committed rows.
    pub async fn acquire_permit(
        &self,
        rows: &(dyn Rows + Sync),
        wanted: WantedPermit<'_>,
    ) -> Result<Result<Option<Box<dyn Permit>>, AgentError>, TurnFailure> {
        let inner = &*self.inner;
        let (Some((services, _)), Some(agent)) = (&inner.services, inner.chain.last()) else {
            return Ok(Ok(None));
        };
        let queued = inner.queue_action(wanted.action);
        // Further attempts go to the end of the queue. After a failover, an action begins with its first one again.
        let note = (wanted.attempt == 1 && queued.is_recorded())
            .then(|| format!("limit {:x} {}", inner.course(), wanted.action));
        let recorded = note.as_ref().map(|note| self.read_note(rows, note)).transpose()?.flatten();
        let recorded: Option<Arrival> = recorded.and_then(|note| named_limits::decode(&note).ok());
        let arrival = recorded.unwrap_or_else(|| services.limits.arrive());
        let limit = match named_limits::agent_of(wanted.limit) {
            Ok(limit) => limit,
            Err(error) => {
                return Ok(Err(AgentError::new(Code::FailedPrecondition, "LIMIT_NOT_SET", error.message)));
            }
        };
        // The name of an action that is not recorded can have any length.
        let name = wanted.action.chars().take(ACTION_NAME_BYTES_MAX).collect();
        let action = LimitedAction { arrival, agent: agent.clone(), message_id: inner.message_id, name };
        loop {
            let waiting = services.limits.enqueue(&limit, action.clone());
            let permit =
                match self.await_permit(rows, waiting, wanted.limit, arrival, note.as_deref()).await? {
                    Ok(permit) => permit,
                    Err(error) => return Ok(Err(error)),
                };
            if queued.try_begin() {
                return Ok(Ok(Some(permit.into_used())));
            }
            // The leadership is about to move, and other nodes can use the permit meanwhile.
            drop(permit);
            queued.await_reopening().await;
        }
    }

    /// Waits for the permit. If that takes long, stores the arrival in `note`, so that the next leader keeps the order.
    async fn await_permit(
        &self,
        rows: &(dyn Rows + Sync),
        mut waiting: Waiting,
        limit: &str,
        arrival: Arrival,
        note: Option<&str>,
    ) -> Result<Result<HeldPermit, AgentError>, TurnFailure> {
        if let Ok(answer) = tokio::time::timeout(RECORDED_AFTER, waiting.permit()).await {
            return Ok(answer);
        }
        let _shown = Shown::new(&self.inner, limit, arrival.at_ms);
        let record = async {
            if let Some(note) = note {
                let value =
                    named_limits::encode(&arrival).map_err(|error| TurnFailure::Step(error.message))?;
                self.record_note(rows, note, value).await?;
            }
            std::future::pending().await
        };
        // The attempt must not wait for the record, because the limit's rate counts from the permit.
        tokio::select! {
            biased;
            answer = waiting.permit() => Ok(answer),
            failure = record => failure,
        }
    }
}

impl<'a> Shown<'a> {
    fn new(inner: &'a Inner, limit: &'a str, since_ms: u64) -> Self {
        inner.note(|notes| notes.events.push(Event::new(EventKind::Limit, limit, since_ms)));
        Self { inner, limit, since_ms }
    }
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        let own = (EventKind::Limit, self.limit, self.since_ms);
        let end = EventEnd::success(self.inner.router.now_ms(), None);
        self.inner.end_event(|event| (event.kind, event.name.as_str(), event.started_ms) == own, end);
    }
}

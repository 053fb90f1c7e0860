//! Calls a built-in method of many agents, to delete or import them.

use afdg_router::{OutgoingMessage, Router};
use afdg_types::{AgentRef, Backoff, CallError, Reason};
use bytes::Bytes;
use futures::StreamExt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Agents that one request deletes or imports at the same time.
const CALLS_AT_ONCE: usize = 64;
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// A call is repeated only if it has this much time left. So the caller learns the cause, and not an unknown outcome.
const ATTEMPT_TIME_MIN: Duration = Duration::from_secs(2);

/// Calls a built-in method of each agent. Returns the agents whose calls have failed, with the errors.
pub(super) async fn call_each(
    router: &Router,
    method: &'static str,
    requests: Vec<(AgentRef, Bytes)>,
    until: Instant,
) -> Vec<(String, String)> {
    let calls = requests.into_iter().map(|(agent, request)| async move {
        let message = OutgoingMessage::call(agent.clone(), method, request, router.new_message_id(), until);
        call_patiently(router, message, until).await.err().map(|error| (agent.to_string(), error.to_string()))
    });
    futures::stream::iter(calls).buffered(CALLS_AT_ONCE).filter_map(std::future::ready).collect().await
}

/// Waits while the agent's region is overloaded. A large import causes that itself, when it outruns the checkpoints.
async fn call_patiently(
    router: &Router,
    message: OutgoingMessage,
    until: Instant,
) -> Result<Bytes, CallError> {
    let mut refusals = 0;
    loop {
        let error = match router.call(message.clone()).await {
            Err(CallError::Grid(error)) if error.reason == Reason::Overloaded => error,
            result => return result,
        };
        refusals += 1;
        let advised = Duration::from_millis(error.retry_after_ms.map_or(0, Into::into));
        let pause = PAUSES.pause(refusals).max(advised);
        if pause.saturating_add(ATTEMPT_TIME_MIN) > until.saturating_duration_since(Instant::now()) {
            return Err(error.into());
        }
        sleep(pause).await;
    }
}

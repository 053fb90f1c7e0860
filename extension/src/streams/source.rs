//! The requests that streams make to the grid.

use afdg_router::{OutgoingMessage, Router};
use afdg_types::{AgentRef, CallError, GridError, Origin, Reason, limits::CALL_TIMEOUT_MS_DEFAULT};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;

/// The router, or a fake in tests.
pub(super) trait Source: Send + Sync {
    /// See [`Router::watch`].
    fn watch(&self, agent: AgentRef, seen: u64, deadline: Instant) -> BoxFuture<'_, Result<u64, CallError>>;

    /// Calls a read-only method.
    fn run(
        &self,
        agent: AgentRef,
        method: String,
        request: Bytes,
        origin: Origin,
    ) -> BoxFuture<'_, Result<Bytes, CallError>>;

    /// Returns a random duration between half of `time` and all of it.
    fn jittered(&self, time: Duration) -> Duration;
}

impl Source for Router {
    fn watch(&self, agent: AgentRef, seen: u64, deadline: Instant) -> BoxFuture<'_, Result<u64, CallError>> {
        Router::watch(self, agent, seen, deadline)
    }

    fn run(
        &self,
        agent: AgentRef,
        method: String,
        request: Bytes,
        origin: Origin,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let deadline = Instant::now() + Duration::from_millis(CALL_TIMEOUT_MS_DEFAULT);
            let message = OutgoingMessage {
                origin,
                ..OutgoingMessage::call(
                    agent.clone(),
                    method.clone(),
                    request,
                    self.new_message_id(),
                    deadline,
                )
            };
            match self.call(message).await {
                // During a rolling deployment, another leader will have the method.
                Err(CallError::Grid(error))
                    if matches!(error.reason, Reason::UnknownType | Reason::UnknownMethod)
                        && is_routed(self, &agent, &method) =>
                {
                    Err(GridError::new(Reason::NotReady, error.message).into())
                }
                result => result,
            }
        })
    }

    fn jittered(&self, time: Duration) -> Duration {
        time / 2 + time / 2 * (self.random_u64() % 1_024) as u32 / 1_024
    }
}

fn is_routed(router: &Router, agent: &AgentRef, method: &str) -> bool {
    router.routes().types.get(agent.agent_type()).is_some_and(|info| info.methods.contains_key(method))
}

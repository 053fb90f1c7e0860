//! Keeps the calls of a turn intact when it runs again after a deployment or a rollback.

use super::{Calls, Inner, SEARCH_TIMEOUT};
use afdg_router::{Found, Whereabouts};
use afdg_types::{AgentRef, CallError, GridError, MessageId, Reason};
use bytes::Bytes;
use tokio::time::{Instant, sleep_until};

/// Ordinals after a run's last call for which a call of another version is searched. Sends use up ordinals too.
const ORDINALS_SEARCHED: u32 = 8;

impl Calls {
    /// Stops the turn if its handler has ended before a call that it made under an earlier leader. Such calls are not in
    /// the turn's list, so the regions are asked for the ids of the next calls.
    pub async fn check_unlisted(&self) {
        let inner = &self.inner;
        let (first, listed): (_, Vec<_>) = {
            let runs = inner.runs();
            if !runs.made.is_partial {
                return;
            }
            (
                runs.last_ordinal.map_or(inner.first_ordinal, |last| last + 1),
                runs.made.calls().iter().map(|call| call.id).collect(),
            )
        };
        // A turn is recorded only when it makes a call or has a step.
        if listed.is_empty() && !inner.runs().may_lack_calls {
            return self.stop(self.omission("call another agent or run an action"));
        }
        let _in_progress = inner.start_waiting();
        // With the same version, the code has rarely changed. So the search is short, and no silent region blocks it.
        let count = if inner.lacks_version { ORDINALS_SEARCHED } else { 1 };
        for ordinal in first..first + count {
            let id = MessageId::derived(inner.parent, ordinal);
            if !listed.contains(&id) && inner.find_call(id, inner.lacks_version).await.is_some() {
                return self.stop(self.omission("make a further call"));
            }
        }
    }
}

impl Inner {
    /// Returns an error if another version has called the same method of the agent in a refused attempt, with another
    /// request. It is probably the same call, which must not take effect twice.
    pub(super) fn changed_request(&self, ordinal: u32, agent: &AgentRef, method: &str) -> Option<GridError> {
        let runs = self.lacks_version.then(|| self.runs())?;
        let mut unrepeated =
            runs.made.calls().iter().filter(|call| call.is_inherited && !runs.repeated.contains(&call.id));
        unrepeated.find(|call| call.callee == *agent && call.method == method)?;
        Some(self.made_another_call(ordinal, "request", GridError::new(Reason::IdReused, "")))
    }

    /// Replaces the error about an unknown method with the reply that an earlier run got while the method existed.
    pub(super) async fn reply_of_removed_method(
        &self,
        id: MessageId,
        method: &str,
        result: Result<Bytes, CallError>,
    ) -> Result<Bytes, CallError> {
        let Err(CallError::Grid(GridError { reason: Reason::UnknownType | Reason::UnknownMethod, .. })) =
            &result
        else {
            return result;
        };
        let has_run_before = {
            let runs = self.runs();
            runs.known > 0 || runs.made.is_partial
        };
        if !has_run_before {
            return result;
        }
        let Some(found) = self.find_call(id, true).await else { return result };
        let reply = self.router.await_message(found.slot, id, method, Instant::now() + SEARCH_TIMEOUT).await;
        reply.transpose().unwrap_or(result)
    }

    /// Asks all regions for a call. If `must_know`, asks until the call is found or all regions have responded.
    async fn find_call(&self, id: MessageId, must_know: bool) -> Option<Whereabouts> {
        loop {
            let until = Instant::now() + SEARCH_TIMEOUT;
            match self.router.find_message(id, until).await {
                Ok(Found::At(found)) => return Some(found),
                Ok(Found::NotBy(_)) | Err(_) if must_know => sleep_until(until).await,
                Ok(Found::Nowhere | Found::NotBy(_)) | Err(_) => return None,
            }
        }
    }
}

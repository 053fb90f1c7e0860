//! Waits until an agent's data changes.

use crate::{OutgoingMessage, Router};
use afdg_catalog_client::Routes;
use afdg_types::{AgentRef, CallError, Control, GridError, Reason, Slot};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;

/// No type can have this method.
const WATCH_METHOD: &str = "$watch";

impl Router {
    /// Returns a token for the current state of the agent's data. If the token would be `seen`, first waits until the data
    /// changes, or until shortly before the deadline. 0 is never a token.
    ///
    /// The token can also change without a change of the data, for example with the leader. A read that starts after this
    /// function has returned sees all changes that the next watch does not report.
    ///
    /// Watches don't count as messages in flight. If the future is dropped, the node keeps the watch until the deadline.
    pub fn watch(
        &self,
        agent: AgentRef,
        seen: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, CallError>> {
        async move {
            let slot = Slot::of(&agent);
            let message = OutgoingMessage {
                method: WATCH_METHOD.to_owned(),
                ..OutgoingMessage::control(agent, self.new_message_id(), deadline, Control::Watch { seen })
            };
            let leader_in = |routes: &Routes| routes.region_of(slot).map(|region| (region.id, region.leader));
            let mut routes = self.watch_routes();
            let response = loop {
                let table = self.table();
                let leader = leader_in(&table.routes);
                let has_moved = async { routes.wait_for(|routes| leader_in(routes) != leader).await.is_ok() };
                tokio::select! {
                    biased;
                    response = self.journey(&message, table, deadline).forward() => break response?,
                    // The previous leader may be frozen or cut off, and would never answer.
                    true = has_moved => {}
                }
            };
            let token = <[u8; 8]>::try_from(&response[..]).map(u64::from_le_bytes);
            token.map_err(|_| GridError::new(Reason::Internal, "the answer to a watch is not a token").into())
        }
        .boxed()
    }
}

//! Outgoing messages.

use afdg_proto::{origin, pb::internal::Forwarded, purpose};
use afdg_types::{AgentRef, Control, Epoch, MessageId, Origin, Purpose, RegionId};
use bytes::Bytes;
use tokio::time::Instant;

/// A message to one agent. All attempts to deliver it have the same id.
#[derive(Clone, Debug)]
pub struct OutgoingMessage {
    pub agent: AgentRef,
    pub method: String,
    /// The encoded request message.
    pub request: Bytes,
    pub id: MessageId,
    /// When the caller stops waiting. `None` for a call of a recorded turn, which is retried until there
    /// is a final result.
    pub deadline: Option<Instant>,
    /// The call chain: the agents that wait for this message, outermost first.
    pub chain: Vec<AgentRef>,
    /// The calls in the chain whose agents accept re-entrant messages while they wait, outermost first.
    pub reentries: Vec<MessageId>,
    pub purpose: Purpose,
    pub origin: Origin,
}

impl OutgoingMessage {
    /// Returns a call without an origin, for which no agent waits.
    pub fn call(
        agent: AgentRef,
        method: impl Into<String>,
        request: Bytes,
        id: MessageId,
        deadline: Instant,
    ) -> Self {
        Self {
            agent,
            method: method.into(),
            request,
            id,
            deadline: Some(deadline),
            chain: Vec::new(),
            reentries: Vec::new(),
            purpose: Purpose::Call,
            origin: Origin::EMPTY,
        }
    }

    /// Returns a control message about the message `id`. Give it a method if it attaches to a message of that method only.
    pub fn control(agent: AgentRef, id: MessageId, deadline: Instant, control: Control) -> Self {
        Self { purpose: Purpose::Control(control), ..Self::call(agent, "", Bytes::new(), id, deadline) }
    }

    /// Returns the wire format of the message for one attempt.
    pub(crate) fn forwarded(&self, region: RegionId, epoch: Epoch, caller: u64) -> Forwarded {
        Forwarded {
            request_id: 0,
            region: region.0,
            epoch: epoch.0,
            r#type: self.agent.agent_type().to_owned(),
            key: self.agent.key().to_owned(),
            method: self.method.clone(),
            message_id: Bytes::copy_from_slice(self.id.as_bytes()),
            request: self.request.clone(),
            timeout_ms: self.deadline.map_or(0, timeout_ms),
            chain: self.chain.iter().map(|agent| agent.as_str().to_owned()).collect(),
            reentries: self.reentries.iter().map(|id| Bytes::copy_from_slice(id.as_bytes())).collect(),
            purpose: purpose::to_wire(&self.purpose),
            caller,
            request_digest: None,
            origin: origin::to_wire(&self.origin).map(Box::new),
        }
    }
}

/// Returns the remaining time in milliseconds, but at least 1, since 0 means that there is no deadline.
fn timeout_ms(deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(Instant::now());
    u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1)
}

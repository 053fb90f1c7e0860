//! Where the reply to a message goes.

use crate::hops::Hops;
use afdg_proto::{
    pb::internal::{Outcome, outcome},
    status,
};
use afdg_runtime::Span;
use afdg_types::{CallError, GridError, MessageId, NodeId};
use bytes::Bytes;
use std::sync::Arc;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::Instant,
};

/// An outcome on its way to the connection from which its message came. Holds one of the connection's permits until it is
/// written.
pub struct Outgoing {
    pub outcome: Outcome,
    pub permit: OwnedSemaphorePermit,
}

/// The connection from which a message came, and the message's number there. If the connection is closed, the reply is
/// dropped, and the sender repeats its message.
#[derive(Debug)]
pub struct ReplyTo {
    request_id: u64,
    // Bounded by the connection's permits.
    outcomes: mpsc::UnboundedSender<Outgoing>,
    permit: OwnedSemaphorePermit,
    observed: Option<Observed>,
    /// Present for a message with an idempotency key.
    message_id: Option<MessageId>,
}

/// The metrics and the span that a reply completes.
#[derive(Debug)]
struct Observed {
    hops: Arc<Hops>,
    arrived: Instant,
    span: Span,
}

impl ReplyTo {
    pub fn new(
        request_id: u64,
        outcomes: mpsc::UnboundedSender<Outgoing>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self { request_id, outcomes, permit, observed: None, message_id: None }
    }

    /// Lets the reply end `span`, and record the time since `arrived` in `hops`.
    pub fn observed(self, hops: &Arc<Hops>, arrived: Instant, span: Span) -> Self {
        Self { observed: Some(Observed { hops: Arc::clone(hops), arrived, span }), ..self }
    }

    /// Lets the reply name the id under which the region knows its message.
    pub fn set_message_id(&mut self, id: MessageId) {
        self.message_id = Some(id);
    }

    /// Sends the reply. An error of the grid also names the region's leader, if it is another node.
    pub fn reply(self, result: Result<Bytes, CallError>, leader: Option<NodeId>) {
        if let Some(Observed { hops, arrived, span }) = self.observed {
            hops.record_message(arrived.elapsed(), result.as_ref().err());
            span.end(&result);
        }
        let result = match result {
            Ok(response) => outcome::Result::Response(response),
            Err(error) => status::to_wire(error, leader.map_or(0, |leader| leader.0)),
        };
        let message_id = self.message_id.map(|id| Bytes::copy_from_slice(id.as_bytes())).unwrap_or_default();
        let outcome = Outcome { request_id: self.request_id, result: Some(result), message_id };
        let _ = self.outcomes.send(Outgoing { outcome, permit: self.permit });
    }

    pub fn refuse(self, error: GridError) {
        self.reply(Err(error.into()), None);
    }
}

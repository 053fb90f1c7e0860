//! The purpose of a message: a turn, or a control request about an earlier message.

use crate::{
    AgentRef, MessageId,
    transactions::{Attempt, Verdict},
};
use std::{sync::Arc, time::Duration};

/// The method with which an operator deletes an agent. Region nodes handle it themselves, also for agents whose
/// type no program provides any more. Clients can't call it.
pub const DELETE_METHOD: &str = "$delete";
/// The method with which a region node deletes an agent, if that has been idle since the time in the request (milliseconds
/// since the Unix epoch, u64 BE). Clients can't call it.
pub const EXPIRE_METHOD: &str = "$expire";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Requests a turn and waits for the response.
    Call,
    /// Calls a read-only method. Any replica may respond whose data is at most this old.
    Read { max_staleness: Duration },
    /// Requests a turn and waits only until the message is accepted.
    Send(Sending),
    /// Requests no turn.
    Control(Control),
    /// Requests a turn whose effects are a part of this attempt. The response is a
    /// [`PartAnswer`](crate::transactions::PartAnswer).
    Join(Arc<Attempt>),
}

impl Purpose {
    pub fn has_turn(&self) -> bool {
        !matches!(self, Self::Control(_))
    }

    /// Returns `true` if held agents wait for the message, so that neither load nor a removed type may stop it.
    pub fn releases_agents(&self) -> bool {
        matches!(self, Self::Control(Control::AskVerdict | Control::Resolve(_)))
    }
}

/// A request about an earlier message with the same id, or about the agent. Regions handle such requests before all calls
/// and sends, and don't limit them by agent type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Waits for the outcome of the message.
    Attach,
    /// Searches for agents that wait for each other in a cycle.
    Probe(Probe),
    /// Reports that a caller no longer waits for the message.
    Cancel(Cancel),
    /// Waits until the agent's data changes. The response is a token of 8 bytes, little-endian.
    Watch {
        /// The token that the previous watch has returned, or 0.
        seen: u64,
    },
    /// Asks the root of the attempt with the message's id how it has ended. The response is an optional [`Verdict`].
    AskVerdict,
    /// Tells a participant how the attempt with the message's id has ended. If the verdict lists parts, the response means
    /// that they have taken effect.
    Resolve(Verdict),
}

/// The caller that no longer waits for a call.
///
/// Only a call that has no turn yet is cancelled. A turn that has begun is finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancel {
    /// The turn that made the call.
    Turn,
    /// One caller of a client's message, identified by the number that it sent with the call. Other callers
    /// may still wait for the same message.
    Caller(u64),
}

/// The parameters of a send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sending {
    /// The agent that sent the message. `None` for messages of clients.
    pub sender: Option<AgentRef>,
    /// Earliest time of the turn, in milliseconds since the Unix epoch. 0 means immediately.
    pub due_ms: u64,
    /// The sender's previous message to the same agent, if that one may still be in flight.
    pub after: Option<MessageId>,
}

/// A search for a cycle of waiting agents, forwarded from agent to agent along their waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The waits found so far, in order: each callee is the next waiting agent. At most
    /// [`crate::limits::CALL_CHAIN_AGENTS_MAX`].
    pub waits: Vec<Wait>,
    pub stage: ProbeStage,
}

/// What an agent's region does with a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeStage {
    /// Extends the probe by the calls that the last callee waits for.
    Search,
    /// The waits form a cycle. Checks a second time whether the wait with this index still exists.
    Confirm(usize),
    /// All waits of the cycle existed at the same time. Refuses one of the calls to break the cycle.
    Break,
}

/// A turn that waits for the response to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    pub agent: AgentRef,
    /// Message id of the waiting turn.
    pub turn: MessageId,
    pub call: MessageId,
    pub callee: AgentRef,
    /// The call has not got its turn yet, so it can be refused without effect.
    pub queued: bool,
}

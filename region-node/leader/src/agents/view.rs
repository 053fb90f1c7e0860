//! A read-only view of one agent's running turn and waiting messages.

use super::{Agent, RunningTurn};
use crate::message::Message;
use afdg_types::MessageId;

/// Read access to one agent.
#[derive(Clone, Copy)]
pub(crate) struct AgentView<'a>(&'a Agent);

impl<'a> AgentView<'a> {
    pub(super) fn new(agent: &'a Agent) -> Self {
        Self(agent)
    }

    pub fn running(self) -> Option<&'a RunningTurn> {
        self.0.running.as_ref()
    }

    /// Returns the running turn, and the turn that has entered it.
    pub fn turns(self) -> impl Iterator<Item = &'a RunningTurn> {
        self.0.running.iter().chain(self.0.inner.iter().flat_map(|inner| &inner.running))
    }

    /// Returns the message of the stuck turn.
    pub fn stuck_message(self) -> Option<MessageId> {
        self.0.stuck.as_ref().map(|stuck| stuck.message_id())
    }

    pub fn is_stuck(self) -> bool {
        self.0.stuck.is_some()
    }

    /// Returns `true` if a message in the queue belongs to a transaction.
    pub fn has_transactions(self) -> bool {
        self.0.queue.has_transactions()
    }

    /// Returns the number of messages that have no turn yet.
    pub fn waiting(self) -> usize {
        self.0.waiting().count()
    }

    /// Returns the number of sends that wait behind one that is retried.
    pub fn blocked(self) -> usize {
        self.0.blocked.values().map(|blocked| blocked.waiting.len()).sum()
    }

    /// Returns the messages that wait for the agent's turn, or to enter it.
    pub fn queue(self) -> impl Iterator<Item = &'a Message> {
        self.0.queue.iter().chain(self.0.inner.iter().flat_map(|inner| &inner.waiting))
    }

    /// Returns `true` if a call of another agent waits for this agent.
    pub fn is_called(self) -> bool {
        let inner = self.0.inner.iter().flat_map(|inner| &inner.waiting);
        let running = self.0.running.iter().map(|turn| &turn.message);
        running.chain(inner).chain(self.0.queue.iter()).any(|message| !message.chain.is_empty())
    }

    /// Returns how a call waits here: `Some(true)` if it has no turn yet, `Some(false)` if its handler has begun.
    /// Returns `None` if the call does not wait, or may enter although a turn runs.
    pub fn waits(self, call: MessageId) -> Option<bool> {
        if self.0.running.as_ref().is_some_and(|turn| turn.message.id == call) {
            return Some(false);
        }
        let entering =
            self.0.inner.iter().flat_map(|inner| &inner.waiting).find(|message| message.id == call);
        if let Some(message) = entering {
            return (!self.0.may_enter(message)).then_some(true);
        }
        self.0.queue.iter().find(|message| message.id == call).map(|message| message.suspended.is_none())
    }
}

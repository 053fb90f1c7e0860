//! Messages in the inbox become due before their time.
//!
//! The row changes first, and the leader's queue follows once that is applied. Operations on one agent keep their order. So
//! a wake-up follows the suspension that it ends, even if that is not committed yet, and it precedes the operation of the
//! message's next turn.

use super::Leadership;
use crate::{effect::Effect, entries::Then, input::Ticket};
use afdg_agent::host::{RowWrite, completed_names};
use afdg_region_machine::{Op, op::WakeMessages};
use afdg_types::{
    AgentRef, MessageId,
    limits::ENTRY_BYTES_TARGET,
    planted::{Bug, planted},
};

impl<R> Leadership<R> {
    /// Wakes the messages that wait for the named promises in `writes`.
    ///
    /// Must precede the operation that commits the writes. A failover between the two then causes a turn that finds nothing,
    /// and never a lost wake-up.
    pub(super) fn wake_waiters(&mut self, agent: &AgentRef, writes: &[RowWrite]) {
        if !self.suspensions.awaits_names(agent) || planted(Bug::NamedPromiseNotWoken) {
            return;
        }
        // Each message's row is written again, so many or large ones need several operations.
        let (mut ids, mut bytes) = (Vec::new(), 0);
        for id in self.suspensions.take_waiters(agent, &completed_names(writes)) {
            ids.push(id);
            bytes += self.suspensions.bytes(id);
            if bytes >= ENTRY_BYTES_TARGET {
                self.propose_wake(agent.clone(), std::mem::take(&mut ids), None);
                bytes = 0;
            }
        }
        if !ids.is_empty() {
            self.propose_wake(agent.clone(), ids, None);
        }
    }

    /// Ends the backoff of a failed send, at an operator's request.
    pub(super) fn retry_now(&mut self, ticket: Ticket, agent: AgentRef, id: MessageId) {
        match self.admission.may_record_workflows() && self.callers.has_failed(id) {
            true => self.propose_wake(agent, vec![id], Some(ticket)),
            false => self.effects.push(Effect::OperatorDone { ticket, is_done: false }),
        }
    }

    fn propose_wake(&mut self, agent: AgentRef, message_ids: Vec<MessageId>, ticket: Option<Ticket>) {
        let bytes = message_ids.iter().map(|id| self.suspensions.bytes(*id)).sum();
        let then = Then::MessagesWoken { agent: agent.clone(), bytes, ticket };
        self.entries
            .push(Op::WakeMessages(WakeMessages { agent, message_ids, now_ms: self.now.wall_ms() }), then);
    }

    /// The rows of these messages have become due. `woken` has their previous due times.
    pub(super) fn messages_woken(
        &mut self,
        agent: &AgentRef,
        woken: &[(MessageId, u64)],
        ticket: Option<Ticket>,
    ) {
        for &(id, due_ms) in woken {
            self.wake(agent, id, due_ms);
        }
        self.effects.extend(ticket.map(|ticket| Effect::OperatorDone { ticket, is_done: !woken.is_empty() }));
    }

    /// Ends the suspended messages of an agent that the message `by` has deleted. Each is refused instead of its next turn.
    pub(super) fn end_suspended(&mut self, agent: &AgentRef, by: MessageId) {
        for (id, due_ms) in self.suspensions.mark_deleted(agent, by) {
            self.wake(agent, id, due_ms);
        }
    }

    /// Makes a message due now. One that does not wait for its due time is on its way to a turn already.
    pub(super) fn wake(&mut self, agent: &AgentRef, id: MessageId, due_ms: u64) {
        if self.inbox.remove_due(agent, id, due_ms) {
            self.inbox.schedule(id, self.now.wall_ms());
        }
    }
}

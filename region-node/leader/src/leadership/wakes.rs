//! Messages in the inbox become due before their time.
//!
//! The row changes first, and the leader's queue follows once that is applied. Operations on one agent keep their order. So
//! a wake-up follows the suspension that it ends, even if that is not committed yet, and it precedes the operation of the
//! message's next turn.

use super::Leadership;
use crate::{
    effect::Effect,
    entries::Then,
    input::{RunFailure, Ticket, TurnEnd},
};
use afdg_agent::host::{RowWrite, TurnFailure, completed_names};
use afdg_region_machine::{
    Op,
    op::{KeepResult, WakeMessages},
};
use afdg_types::{
    AgentRef, MessageId,
    limits::{ENTRY_BYTES_TARGET, RESET_COPIES_BYTES_MAX},
    planted::{Bug, planted},
    steps::StepResult,
};

/// Maximum size of the operations that copy the results of one turn's reset promises. Enough for the ids of all suspended
/// messages of a region, and small enough to share a frame with the largest turn.
const COPY_OPS_BYTES_MAX: usize = 5 * ENTRY_BYTES_TARGET / 2;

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

    /// Returns the operations that pass the results of reset promises on to the messages that have waited for them. If
    /// those are too large, the turn of the message `by` fails instead.
    pub(super) fn copies_for_waiters(
        &self,
        agent: &AgentRef,
        by: MessageId,
        resets: Vec<(String, StepResult)>,
        end: &mut TurnEnd,
    ) -> Vec<KeepResult> {
        let copy = |(name, result): (String, StepResult)| {
            let message_ids: Vec<_> =
                self.suspensions.unserved(agent, &name).filter(|id| *id != by).collect();
            (!message_ids.is_empty()).then(|| KeepResult { agent: agent.clone(), message_ids, name, result })
        };
        let copies: Vec<_> = resets.into_iter().filter_map(copy).collect();
        let size = |copy: &KeepResult| copy.result.as_ref().map_or(0, |value| value.len());
        let written: usize = copies.iter().map(|copy| copy.message_ids.len() * size(copy)).sum();
        let logged: usize = copies.iter().map(KeepResult::bytes).sum();
        if written > RESET_COPIES_BYTES_MAX || logged > COPY_OPS_BYTES_MAX {
            let text = format!(
                "the turn resets promises whose results other handlers have not got yet, and their copies would have \
                 {written} bytes; reset them later, or let the last handler do it"
            );
            end.result = Err(RunFailure::Turn(TurnFailure::TooLarge(text)));
            return Vec::new();
        }
        copies
    }

    /// Must follow the operation that commits the resets, in its group.
    pub(super) fn keep_results(&mut self, copies: Vec<KeepResult>) {
        copies.into_iter().for_each(|copy| self.entries.push(Op::KeepResult(copy), Then::Nothing));
    }

    /// Ends the backoff of a failed send, at an operator's request.
    pub(super) fn retry_now(&mut self, ticket: Ticket, agent: AgentRef, id: MessageId) {
        match self.callers.has_failed(id) {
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
    pub(super) fn end_suspended(&mut self, agent: &AgentRef, by: Option<MessageId>) {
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

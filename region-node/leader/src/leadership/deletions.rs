//! The deletion of an agent erases its messages and replies. See docs/internals/adr/0077-erasure.md.
//!
//! It also ends the agent's earlier sends to itself. From the proposal until the inbox has been searched for them, none gets
//! a turn, and no further one is accepted. Reads keep their order, so all later ones are those of the deleting turn or after.

use super::{Leadership, operators::cancelled};
use crate::{
    Ticket,
    effect::{Effect, ReadRows},
    entries::Then,
    inbox::unfinished::UnfinishedSend,
    input::Arrival,
    load::overloaded,
    message::Message,
};
use afdg_region_machine::{
    Op,
    op::{CollectGarbage, EraseAgent, PurgeReplies},
    table::{deletions::Deletion, inbox::AcceptedSend},
};
use afdg_types::{AgentRef, Feature, GridError, MessageId, MessageIdKind, topics::is_system_type};

impl<R> Leadership<R> {
    /// Queues the operation that has to follow the commit of a deletion. `by` is the message of the deleting turn.
    pub(super) fn erase(&mut self, agent: &AgentRef, by: Option<MessageId>) {
        *self.deleting.entry(agent.clone()).or_default() += 1;
        if is_system_type(agent.agent_type()) {
            return self.read_own_sends(agent.clone(), 0);
        }
        let mut suspended = self.suspensions.mark_forgotten(agent);
        if !Feature::Erasure.is_in(self.admission.cluster().format_version) {
            self.read_own_sends(agent.clone(), 0);
            return self.forget_finished_of(agent);
        }
        suspended.retain(|id| Some(*id) != by);
        let kinds = [MessageIdKind::Router, MessageIdKind::Keyed];
        let [router_s, lasting_s] = kinds.map(|kind| self.admission.kind_kept_until_s(self.now, kind));
        let expires_at_s = router_s.max(lasting_s) + 1;
        let op = EraseAgent { agent: agent.clone(), deletion: Deletion { by, suspended }, expires_at_s };
        self.entries.push(Op::EraseAgent(op), Then::AgentErased);
    }

    /// The operation of [`Self::erase`] is applied.
    pub(super) fn erased(&mut self, agent: AgentRef) {
        self.history.forget(&agent);
        self.read_own_sends(agent, 0);
    }

    fn read_own_sends(&mut self, agent: AgentRef, from: u64) {
        self.effects.push(Effect::ReadRows(ReadRows::OwnSends { agent, from }));
    }

    pub(super) fn own_sends_read(&mut self, agent: AgentRef, sends: Vec<AcceptedSend>, next: Option<u64>) {
        for send in sends {
            // Suspended messages end by themselves, except for the deleting one.
            if !self.suspensions.contains(send.message_id) {
                // The send can't be removed while it is being read.
                self.callers.set_obsolete(send.message_id);
                self.cancel_send(agent.clone(), send.message_id, None, Some(send));
            }
        }
        self.start_next(&agent);
        match (next, self.deleting.get_mut(&agent)) {
            (Some(from), _) => self.read_own_sends(agent, from),
            (None, Some(deletions @ 2..)) => *deletions -= 1,
            (None, _) => _ = self.deleting.remove(&agent),
        }
    }

    /// Returns `true` for a send of an agent to itself from before its deletion.
    pub(super) fn is_obsolete(&self, agent: &AgentRef, message: &Message) -> bool {
        message.sender() == Some(agent)
            && (self.deleting.contains_key(agent) || self.callers.is_obsolete(message.id))
            && !self.suspensions.contains(message.id)
    }

    /// Fails for a send of an agent to itself that may be from before its deletion. The next attempt finds out.
    pub(super) fn check_not_deleting(&self, arrival: &Arrival<R>) -> Result<(), GridError> {
        let is_own = arrival.send.as_ref().is_some_and(|send| send.sender.as_ref() == Some(&arrival.agent));
        if is_own && self.deleting.contains_key(&arrival.agent) {
            return Err(overloaded("the agent is being deleted"));
        }
        Ok(())
    }

    /// Ends a message of a deleted agent, which an earlier leader has left in the inbox.
    pub(super) fn end_obsolete(&mut self, UnfinishedSend { receiver, send, bytes, .. }: UnfinishedSend) {
        afdg_types::sometimes!("deletion: a new leader ends a message");
        self.load.add(receiver.agent_type(), bytes);
        self.unblock(&receiver, send.sender.as_ref(), send.message_id);
        self.commit_refusal(&receiver, &Message::of_stored(&receiver, send), cancelled());
    }

    pub(super) fn purge_replies(&mut self, ticket: Ticket, message_ids: Vec<MessageId>) {
        self.entries.push(Op::PurgeReplies(PurgeReplies { message_ids }), Then::Purged { ticket });
    }

    pub(super) fn collect_garbage(&mut self, ticket: Ticket) {
        self.entries.push(Op::CollectGarbage(CollectGarbage {}), Then::Purged { ticket });
    }
}

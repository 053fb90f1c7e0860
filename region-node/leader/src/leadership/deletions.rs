//! The deletion of an agent erases its messages and replies. See docs/internals/adr/0077-erasure.md.

use super::{Leadership, operators::cancelled};
use crate::{Ticket, entries::Then, inbox::unfinished::UnfinishedSend, message::Message};
use afdg_region_machine::{
    Op,
    op::{CollectGarbage, EraseAgent, PurgeReplies},
    table::deletions::Deletion,
};
use afdg_types::{AgentRef, Feature, MessageId, MessageIdKind, topics::is_system_type};

impl<R> Leadership<R> {
    /// Queues the operation that has to follow the commit of a deletion. `by` is the message of the deleting turn.
    pub(super) fn erase(&mut self, agent: &AgentRef, by: Option<MessageId>) {
        if is_system_type(agent.agent_type()) {
            return;
        }
        let mut suspended = self.suspensions.mark_forgotten(agent);
        if !Feature::Erasure.is_in(self.admission.cluster().format_version) {
            return self.forget_finished_of(agent);
        }
        suspended.retain(|id| Some(*id) != by);
        let kinds = [MessageIdKind::Router, MessageIdKind::Keyed];
        let [router_s, lasting_s] = kinds.map(|kind| self.admission.kind_kept_until_s(self.now, kind));
        let expires_at_s = router_s.max(lasting_s) + 1;
        let op = EraseAgent { agent: agent.clone(), deletion: Deletion { by, suspended }, expires_at_s };
        self.entries.push(Op::EraseAgent(op), Then::AgentErased);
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

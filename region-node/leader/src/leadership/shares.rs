//! Holds back the messages of a caller that has used up its [share](afdg_types::shares) of a limit.
//!
//! Only clients' own messages fail. Others belong to work that was admitted before: an agent's send stays in its outbox, a
//! stored send is parked, and an agent's call has no share.

use super::Leadership;
use crate::{
    callers::Callers,
    holdings::{Holder, is_of_record},
    input::Arrival,
    load::Load,
};
use afdg_types::{
    AgentRef, GridError, MessageId, MessageKind, TypeLimit,
    access::{ANONYMOUS, AccessRules},
    shares::{Amount, open_part},
    streams::split_cursor,
    topics::is_system_type,
};

/// Returns `true` if a send from the inbox has to leave the room for its turn to other callers.
pub(super) fn is_beyond_share<R>(
    (agent, id): (&AgentRef, MessageId),
    rules: &AccessRules,
    callers: &Callers<R>,
    load: &Load,
) -> bool {
    if rules.is_empty() || is_system_type(agent.agent_type()) {
        return false;
    }
    let Some(held) = callers.held(id) else { return false };
    let added = Amount::new(1, held.bytes());
    held.others().is_some_and(|others| !load.is_backlog_within_share(agent.agent_type(), added, others))
}

impl<R> Leadership<R> {
    /// Returns the client that has sent the message itself.
    fn client_of<'a>(&'a self, arrival: &'a Arrival<R>, kind: MessageKind) -> Option<Holder<'a>> {
        let has_sender = arrival.send.as_ref().is_some_and(|send| send.sender.is_some());
        let is_of_client = kind == MessageKind::Handler && arrival.chain.is_empty() && !has_sender;
        // The grid's own messages, such as those for named limits, let waiting handlers go on.
        if !is_of_client || is_system_type(arrival.agent.agent_type()) {
            return None;
        }
        self.holdings.holder(&arrival.origin, &self.admission.cluster().rules)
    }

    /// Checks the limits on messages in flight, for a message that does not count towards them yet.
    pub(super) fn check_share_in_flight(
        &self,
        arrival: &Arrival<R>,
        kind: MessageKind,
    ) -> Result<(), GridError> {
        // One run of a stream can serve many callers. Extensions give each of them a share of the runs.
        let is_run = || split_cursor(&arrival.request).is_some() && self.admission.is_read(arrival);
        let Some(client) = self.client_of(arrival, kind).filter(|_| !is_run()) else { return Ok(()) };
        self.load.check_share(arrival.agent.agent_type(), arrival.request.len(), client)
    }

    /// Checks a send of an agent whose turn would start now. It counts towards the limits already.
    fn check_share_of_backlog(&self, arrival: &Arrival<R>, kind: MessageKind) -> Result<(), GridError> {
        let (agent_type, origin) = (arrival.agent.agent_type(), &arrival.origin);
        let is_due = arrival.send.as_ref().is_some_and(|send| send.due_ms <= self.now.wall_ms());
        if !is_due || kind != MessageKind::Handler || is_system_type(agent_type) || is_of_record(origin) {
            return Ok(());
        }
        let Some(caller) = self.holdings.holder(origin, &self.admission.cluster().rules) else {
            return Ok(());
        };
        let is_within = self.load.is_backlog_within_share(agent_type, Amount::default(), caller.held());
        caller.refuse_unless(is_within, || format!("the turns of sends to {agent_type} in this region"))
    }

    /// Checks the limits on the agent's queue and on the inbox, for a message whose id is new.
    pub(super) fn check_share_of_queues(
        &self,
        arrival: &Arrival<R>,
        kind: MessageKind,
    ) -> Result<(), GridError> {
        let Some(client) = self.client_of(arrival, kind) else {
            return self.check_share_of_backlog(arrival, kind);
        };
        let (agent, added) = (&arrival.agent, Amount::new(1, arrival.request.len()));
        if let Some(send) = &arrival.send {
            let what = || format!("the room for sends to {} in this region", agent.agent_type());
            for (used, max) in self.inbox.quota().uses_with(agent.agent_type(), added) {
                client.check(used, max, what)?;
            }
            if send.due_ms > self.now.wall_ms() {
                return Ok(());
            }
        }
        // Messages that have arrived together with this one have started their turns by now.
        self.load.check_share_of_turns(agent.agent_type(), client)?;
        let Some(queue) = self.agents.queue_of(agent) else { return Ok(()) };
        let limits = self.load.limits_of(agent.agent_type());
        let max = Amount::new(limits.size(TypeLimit::MailboxMessages), limits.size(TypeLimit::MailboxBytes));
        let used = Amount::new(queue.len(), queue.bytes()).plus(added);
        if used.messages() <= open_part(max.messages()) && used.bytes() <= open_part(max.bytes()) {
            return Ok(());
        }
        let own =
            queue.iter().filter(|message| message.origin.caller().unwrap_or(ANONYMOUS) == client.name());
        let held = own.fold(Amount::default(), |held, message| held.plus(Amount::new(1, message.bytes())));
        client.holding(held).check(used, max, || format!("the mailbox of {agent}"))
    }
}

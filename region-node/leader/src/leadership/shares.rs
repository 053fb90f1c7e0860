//! Refuses the messages of a caller that has used up its [share](afdg_types::shares) of a limit.
//!
//! Only clients' own messages are refused. Those of agents belong to work that was admitted before.

use super::Leadership;
use crate::{holdings::Holder, input::Arrival, quota::Amount};
use afdg_types::{
    GridError, MessageKind, TypeLimit, access::ANONYMOUS, shares::open_part, streams::split_cursor,
};

impl<R> Leadership<R> {
    /// Returns the client that has sent the message itself.
    fn client_of<'a>(&'a self, arrival: &'a Arrival<R>, kind: MessageKind) -> Option<Holder<'a>> {
        let has_sender = arrival.send.as_ref().is_some_and(|send| send.sender.is_some());
        let is_of_client = kind == MessageKind::Handler && arrival.chain.is_empty() && !has_sender;
        // The grid's own messages, such as those for named limits, let waiting handlers go on.
        if !is_of_client || afdg_types::topics::is_system_type(arrival.agent.agent_type()) {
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

    /// Checks the limits on the agent's queue and on the inbox, for a message whose id is new.
    pub(super) fn check_share_of_queues(
        &self,
        arrival: &Arrival<R>,
        kind: MessageKind,
    ) -> Result<(), GridError> {
        let Some(client) = self.client_of(arrival, kind) else { return Ok(()) };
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

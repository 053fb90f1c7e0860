//! A message arrives: it is admitted, its id is looked up, and it enters its agent's queue.

use super::Leadership;
use crate::{
    callers::{Acceptance, accept, id_reused},
    effect::Effect,
    entries::Then,
    input::Arrival,
    key_ids::Recorded,
    lookups::{Lookup, Request},
    message::Message,
    pace::Hop,
    reads::Read,
};
use afdg_region_machine::{
    Op,
    op::{AcceptSend, KeepId},
    table::{inbox::AcceptedSend, replies::Reply},
};
use afdg_types::{
    AgentRef, GridError, MessageId, MessageIdKind, MessageKind,
    planted::{Bug, planted},
};

/// Maximum number of waiting operations that extend the expiry of an id. Beyond it, ids are extended at their next use.
const KEEP_IDS_MAX: usize = 1_024;

impl<R> Leadership<R> {
    pub(super) fn message_arrived(&mut self, arrival: Box<Arrival<R>>) {
        let (agent_type, kind) =
            (arrival.agent.agent_type(), MessageKind::of(&arrival.agent, &arrival.method));
        if arrival.chain.is_empty() {
            let waited = self.now.elapsed().saturating_sub(arrival.arrived);
            self.entries.record_wait(waited);
            self.load.record_wait(agent_type, Hop::Admission, waited);
        }
        let checked = self.check_share_in_flight(&arrival, kind).and_then(|()| {
            self.admission.check_arrival(self.now, &arrival, kind, &mut self.load, &self.outbox)
        });
        if let Err(error) = checked {
            return self.refuse(arrival, error);
        }
        // From now on, the message counts towards the limits.
        self.load.add(agent_type, arrival.request.len());
        match self.admission.is_read(&arrival) {
            true => self.reads.push(Read::Call(arrival)),
            // No reply to such a call is ever recorded.
            false if arrival.attempt.is_some() => self.admit(arrival, kind, None, true),
            false => self.look_up(arrival, kind),
        }
    }

    /// Looks up the message's id, unless the message is already in flight.
    pub(super) fn look_up(&mut self, arrival: Box<Arrival<R>>, kind: MessageKind) {
        let Some(arrival) = self.join(arrival) else { return };
        let previous = arrival.send.as_ref().and_then(|send| send.after);
        let (id, previous) = match &arrival.key_ids {
            Some(ids) => (ids.own, Some(ids.shared)),
            None => (arrival.message_id, previous.filter(|previous| !self.callers.contains(*previous))),
        };
        if let Some(read) = self.lookups.add(id, previous, Request::Message(arrival, kind)) {
            self.effects.push(Effect::ReadRows(read));
        }
    }

    /// Lets a repeated message wait for the original. Returns the message if its id is not in flight.
    fn join(&mut self, mut arrival: Box<Arrival<R>>) -> Option<Box<Arrival<R>>> {
        if let Some(ids) = &arrival.key_ids {
            ids.follow_in_flight(&self.callers, &mut arrival.message_id, &mut arrival.caller);
        }
        if !self.callers.contains(arrival.message_id) {
            return self.promise_checks.hold(arrival);
        }
        self.load.discard(arrival.agent.agent_type(), arrival.request.len());
        self.callers.join(arrival, self.now.elapsed(), &mut self.effects);
        None
    }

    /// The recorded reply to a message is known, if there is one.
    pub(super) fn message_looked_up(&mut self, id: MessageId, stored: Recorded<'_>, is_erased: bool) {
        let Some(Lookup { requests, previous }) = self.lookups.take(id) else { return };
        let erased = stored.reply.filter(|_| is_erased).map(Reply::erased);
        let recorded = Recorded { reply: erased.as_ref().or(stored.reply), ..stored };
        // Only the grid repeats the other ids: for a caller that still waits, or for a turn that must take the same course.
        let repeated = if id.kind() == MessageIdKind::Keyed { recorded } else { stored };
        for request in requests {
            match request {
                Request::Message(mut arrival, kind) => {
                    let after = arrival.send.as_ref().and_then(|send| send.after);
                    let after = after.filter(|after| !self.callers.contains(*after));
                    let needed = arrival.key_ids.as_ref().map(|ids| ids.shared).or(after);
                    if needed.is_some() && needed != previous && recorded.reply.is_none() {
                        // The lookup was started for another request.
                        self.look_up(arrival, kind);
                        continue;
                    }
                    let reply = match &arrival.key_ids {
                        Some(ids) => {
                            ids.follow_recorded(repeated, &mut arrival.message_id, &mut arrival.caller)
                        }
                        None => repeated.reply,
                    };
                    self.admit(arrival, kind, reply, after.is_none() || recorded.previous.is_some());
                }
                Request::Attach { mut attach, is_confirmed } => {
                    let reply = match &attach.key_ids {
                        Some(ids) if Some(ids.shared) != previous => {
                            self.look_up_attached(attach, is_confirmed);
                            continue;
                        }
                        Some(ids) => {
                            ids.follow_recorded(recorded, &mut attach.message_id, &mut attach.caller)
                        }
                        None => recorded.reply,
                    };
                    self.attach_looked_up(attach, reply, is_confirmed)
                }
                Request::Find { ticket, method, caller } => {
                    self.find_looked_up(ticket, id, &method, caller, recorded.reply);
                }
            }
        }
    }

    fn admit(
        &mut self,
        arrival: Box<Arrival<R>>,
        kind: MessageKind,
        reply: Option<&Reply>,
        is_previous_known: bool,
    ) {
        // The same message may have been admitted a moment ago, from the same lookup.
        let Some(arrival) = self.join(arrival) else { return };
        let (agent, bytes) = (arrival.agent.clone(), arrival.request.len());
        let is_admitted = match reply {
            Some(reply) => {
                self.repeat_reply(arrival, reply);
                false
            }
            None => self.admit_new(arrival, kind, is_previous_known || planted(Bug::AcceptOutOfOrder)),
        };
        if !is_admitted {
            self.load.discard(agent.agent_type(), bytes);
        }
    }

    /// Returns `true` if the message is in flight now.
    fn admit_new(&mut self, arrival: Box<Arrival<R>>, kind: MessageKind, is_previous_known: bool) -> bool {
        let checked = self.admission.check_new(self.now, &arrival, is_previous_known);
        let checked = checked.and_then(|()| self.check_not_deleting(&arrival));
        let checked = checked.and_then(|()| self.check_share_of_queues(&arrival, kind));
        let checked = checked.and_then(|()| self.check_joining(&arrival, kind));
        let admitted = match checked.and_then(|()| self.check_append(&arrival)) {
            Err(error) => Err((arrival, error)),
            Ok(()) if kind == MessageKind::Complete => return self.complete_promise(arrival),
            Ok(()) if arrival.send.is_some() => return self.accept_send(arrival, kind),
            Ok(()) => self.enqueue_call(arrival, kind),
        };
        match admitted {
            Ok(()) => true,
            Err((arrival, error)) => {
                self.refuse(arrival, error);
                false
            }
        }
    }

    /// Answers a repeated message with the recorded reply.
    fn repeat_reply(&mut self, arrival: Box<Arrival<R>>, reply: &Reply) {
        if !arrival.repeats(reply.digest) {
            let error = id_reused(&arrival, reply.digest);
            return self.refuse(arrival, error);
        }
        self.extend_expiry(arrival.message_id, reply);
        // Clients learn that their send has failed. An agent's outbox only needs to know that it was accepted.
        let is_accepted = arrival.send.is_some_and(|send| send.sender.is_some() || reply.reply.is_success());
        let to = arrival.caller.reply_to;
        self.effects.push(match is_accepted {
            true => accept(to),
            false => Effect::Reply { to, result: reply.reply.clone().into_result() },
        });
    }

    /// Keeps a repeated id for longer.
    pub(super) fn extend_expiry(&mut self, id: MessageId, reply: &Reply) {
        let expires_at_s = self.admission.extended_expiry_s(self.now, id, reply.expires_at_s);
        if let Some(expires_at_s) = expires_at_s.filter(|_| self.entries.waiting_keep_ids() < KEEP_IDS_MAX) {
            self.entries.push(Op::KeepId(KeepId { message_id: id, expires_at_s }), Then::Nothing);
        }
    }

    /// Returns the call if there is no room for it.
    fn enqueue_call(
        &mut self,
        arrival: Box<Arrival<R>>,
        kind: MessageKind,
    ) -> Result<(), (Box<Arrival<R>>, GridError)> {
        let (agent, bytes, chain) = (arrival.agent.clone(), arrival.request.len(), arrival.chain.len());
        if let Err(error) = self.check_pause(&agent, &arrival.method, kind) {
            return Err((arrival, error));
        }
        let enters = arrival.chain.contains(&agent) && self.agents.is_running(&agent);
        if !enters
            && let Err(error) = self.admission.check_queue(&agent, bytes, chain, &self.agents, &self.load)
        {
            return Err((arrival, error));
        }
        let message = Message::of_call(&arrival, kind);
        let held = self.holdings.add(&arrival.origin, bytes);
        self.callers.insert(message.id, &agent, message.digest, Acceptance::None, held);
        self.callers.add_caller(message.id, arrival.caller);
        if enters {
            self.agents.enqueue_inner(&agent, message);
            self.start_inner(&agent);
            return Ok(());
        }
        self.enqueue(&agent, message);
        if arrival.attempt.is_some() {
            self.settle_conflicts(&agent);
        } else if !arrival.chain.is_empty() {
            self.search_cycle_with(&agent, &arrival.chain);
        }
        Ok(())
    }

    /// Adds a message to its agent's queue, and starts its turn if possible.
    fn enqueue(&mut self, agent: &AgentRef, message: Message) {
        self.agents.enqueue(agent, message);
        self.start_next(agent);
    }

    /// The same for a send from the inbox, which counts towards the limits from now on.
    pub(super) fn enqueue_stored(&mut self, agent: &AgentRef, send: AcceptedSend) {
        self.inbox.fired().remove(send.message_id);
        self.load.add(agent.agent_type(), send.request.len());
        self.enqueue(agent, Message::of_stored(agent, send));
    }

    /// Returns `true` if the send is in flight now, and `false` if it is refused or delayed.
    fn accept_send(&mut self, arrival: Box<Arrival<R>>, kind: MessageKind) -> bool {
        let now_ms = self.now.wall_ms();
        let Some(sending) = arrival.send.clone() else { return false };
        let is_delayed = sending.due_ms > now_ms;
        let room = self.admission.check_send(&arrival, is_delayed, &self.agents, &self.inbox, &self.load);
        if let Err(error) = room {
            self.refuse(arrival, error);
            return false;
        }
        let Arrival { agent, method, message_id, request, digest, caller, origin, .. } = *arrival;
        let is_deferred = !is_delayed && sending.sender.is_none();
        let acceptance = if is_deferred { Acceptance::Deferred } else { Acceptance::Queued };
        self.inbox.add(agent.agent_type(), sending.sender.as_ref(), request.len());
        let held = self.holdings.add(&origin, request.len());
        self.callers.insert(message_id, &agent, digest, acceptance, held);
        if planted(Bug::AcceptBeforeCommit) {
            self.effects.push(accept(caller.reply_to));
        } else {
            self.callers.add_sender(message_id, caller.reply_to);
        }
        let send = AcceptedSend {
            message_id,
            method,
            request,
            digest,
            sender: sending.sender,
            accepted_ms: now_ms,
            ready_ms: now_ms.max(sending.due_ms),
            due_ms: sending.due_ms,
            attempts: 0,
            refusals: 0,
            last_failure: None,
            run: None,
            origin: if sending.due_ms == 0 { origin } else { origin.for_later() },
        };
        if is_delayed {
            self.propose_send(agent, send);
            return false;
        }
        match is_deferred {
            true => self.inbox.defer(self.now, agent.clone(), send.clone()),
            false => self.propose_send(agent.clone(), send.clone()),
        }
        self.enqueue(&agent, Message::of_send(send, kind));
        true
    }

    /// Puts a send into the inbox with one of the next entries.
    fn propose_send(&mut self, agent: AgentRef, send: AcceptedSend) {
        // A send without a delay is in its agent's queue already.
        let due_ms = (send.due_ms > send.accepted_ms).then_some(send.due_ms);
        let then = Then::SendAccepted { message_id: send.message_id, due_ms };
        self.entries.push(Op::AcceptSend(AcceptSend { agent, send }), then);
    }

    /// Puts clients' sends into the inbox whose turns have taken too long.
    pub(super) fn accept_overdue(&mut self) {
        while let Some((agent, send)) = self.inbox.take_overdue(self.now) {
            self.accept_deferred(agent, send);
        }
    }

    /// Puts a deferred send into the inbox, whenever its turn ends.
    pub(super) fn accept_now(&mut self, id: MessageId) {
        if self.callers.acceptance(id) == Some(Acceptance::Deferred)
            && let Some((agent, send)) = self.inbox.take_deferred(id)
        {
            self.accept_deferred(agent, send);
        }
    }

    fn accept_deferred(&mut self, agent: AgentRef, send: AcceptedSend) {
        if self.callers.acceptance(send.message_id) == Some(Acceptance::Deferred) {
            self.callers.set_acceptance(send.message_id, Acceptance::Queued);
            self.propose_send(agent, send);
        }
    }
}

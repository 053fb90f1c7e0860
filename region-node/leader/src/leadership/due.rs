//! What happens at a set time: delayed sends and retries get their turns, deliveries are repeated, schedules fire.

use super::{Leadership, shares::is_beyond_share, turns::lane};
use crate::{
    effect::{Effect, ReadRows},
    entries::Then,
    inbox::parked::{Room, without_share_max},
    input::Delivery,
    lane::LaneKey,
    message::Message,
    outbox::NextDelivery,
};
use afdg_region_machine::{
    Op,
    table::{
        inbox::AcceptedSend,
        schedules::{LastMessage, Progress, Schedule},
    },
};
use afdg_types::{AgentRef, MessageId, Missed, TypeLimit, shares::Amount};
use std::sync::Arc;

/// Schedules that are checked before other inputs are handled.
const SCHEDULES_AT_ONCE: usize = 1_024;
/// Pauses before a schedule is checked again: if its agent has no room, if the outbox has no room (which takes longer,
/// because a receiver can't be reached), and if this node's program can't evaluate the schedule or lacks the agent's type.
const AGENT_FULL_MS: u64 = 20;
const OUTBOX_FULL_MS: u64 = 1_000;
const WITHOUT_CODE_MS: u64 = 1_000;

impl<R> Leadership<R> {
    pub(super) fn take_due(&mut self) {
        self.continue_resumed();
        self.read_parked();
        let due = self.inbox.take_due(self.now, self.load.has_room_for_stored());
        if !due.is_empty() {
            self.effects.push(Effect::ReadRows(ReadRows::DueSends(due)));
        }
        self.fire_schedules();
        self.outbox.resume(self.now);
        let oldest_ms = self.admission.oldest_send_ms(self.now);
        while let Some(NextDelivery { lane, numbers }) = self.outbox.next() {
            self.effects.push(Effect::Deliver { lane, numbers, oldest_ms });
        }
    }

    pub(super) fn type_has_room(&self, agent_type: &str) -> bool {
        self.load.has_room_for_stored() && !self.load.is_half_used(agent_type)
    }

    /// Returns `true` if a stored send may be added to its agent's queue.
    pub(super) fn agent_has_room(&self, agent: &AgentRef) -> bool {
        let agent_type = agent.agent_type();
        self.type_has_room(agent_type) && self.agents.has_room(agent, || self.load.limits_of(agent_type))
    }

    /// The same for one send, whose caller may have used up its share.
    fn send_has_room(&self, agent: &AgentRef, id: MessageId) -> bool {
        let rules = &self.admission.cluster().rules;
        self.agent_has_room(agent) && !is_beyond_share((agent, id), rules, &self.callers, &self.load)
    }

    // --- sends ---

    /// Adds a send from the inbox to its agent's queue, or parks it if there is no room.
    pub(super) fn enqueue_due(&mut self, agent: AgentRef, send: AcceptedSend) {
        let is_first = self.goes_first(&agent, &send);
        if (is_first || !self.must_park(&agent)) && self.send_has_room(&agent, send.message_id) {
            return self.enqueue_stored(&agent, send);
        }
        self.inbox.parked().park(self.now, agent, send.message_id, is_first);
    }

    /// The same for a record for which the type had room when it was proposed.
    pub(super) fn enqueue_record(&mut self, agent: AgentRef, send: AcceptedSend) {
        let limits = || self.load.limits_of(agent.agent_type());
        if !self.must_park(&agent) && self.load.has_room_for_stored() && self.agents.has_room(&agent, limits)
        {
            return self.enqueue_stored(&agent, send);
        }
        self.inbox.parked().park(self.now, agent, send.message_id, false);
    }

    /// Returns `true` if a further send would overtake parked ones, or only add to the records behind a retry.
    fn must_park(&self, agent: &AgentRef) -> bool {
        self.inbox.is_parked(agent) || self.agents.holds_many_records(agent)
    }

    /// Returns `true` if the send comes before its agent's parked sends, because it is retried.
    pub(super) fn goes_first(&self, agent: &AgentRef, send: &AcceptedSend) -> bool {
        send.attempts > 0 || self.agents.is_blocked_by(agent, send.sender.as_ref(), send.message_id)
    }

    /// Reads parked sends for which there is room by now.
    fn read_parked(&mut self) {
        if !self.inbox.parked().is_due(self.now) {
            return;
        }
        let (agents, callers, load) = (&self.agents, &self.callers, &self.load);
        let (rules, parked) = (&self.admission.cluster().rules, self.inbox.parked());
        // A send has ended if it is committed, or has failed and waits for its next attempt.
        parked.remove_ended(|agent, id| {
            callers.contains(id) && (agents.has_uncommitted(agent) || agents.has_send(agent))
        });
        let has_region_room = load.has_room_for_stored();
        let round = parked.next_round(self.now, |parked, agent| {
            let is_held = agents.holds_many_records(agent);
            // Only a retry can release the held records. It is among the first of the parked sends.
            if is_held && !agents.retried_records(agent).any(|id| parked.has_waiting(agent, id)) {
                return Room::For(0);
            }
            let limits = load.limits_of(agent.agent_type());
            let without_share =
                parked.first(agent).filter(|id| is_beyond_share((agent, *id), rules, callers, load));
            let has_type_room = has_region_room && !load.is_half_used(agent.agent_type());
            if has_type_room && without_share.is_none() && agents.has_room(agent, || limits) {
                return Room::For(if is_held {
                    1
                } else {
                    limits.size(TypeLimit::MailboxMessages).div_ceil(8)
                });
            }
            let quarter = limits.size(TypeLimit::InFlightMessages).div_ceil(4);
            let held = without_share.and_then(|id| callers.held(id));
            let type_max = held.map_or(quarter, |held| quarter.min(without_share_max(held.bytes())));
            let may_exceed = parked.may_exceed(agent, type_max) && !agents.has_send(agent);
            if may_exceed { Room::Exceeded } else { Room::For(0) }
        });
        if !round.is_empty() {
            self.effects.push(Effect::ReadRows(ReadRows::ParkedSends(round)));
        }
    }

    pub(super) fn due_sends_read(&mut self, sends: Vec<(AgentRef, AcceptedSend)>) {
        self.inbox.due_read();
        for (agent, send) in sends {
            if !self.inbox.fired().is_withdrawn(send.message_id) {
                self.enqueue_due(agent, send);
            }
        }
        self.inbox.forget_withdrawn();
    }

    pub(super) fn parked_sends_read(&mut self, sends: Vec<(AgentRef, Option<AcceptedSend>)>) {
        let mut without_room = Vec::new();
        for (agent, send) in sends {
            self.inbox.parked().read(&agent);
            let Some(send) = send.filter(|send| !self.inbox.fired().is_withdrawn(send.message_id)) else {
                continue;
            };
            // Earlier sends of this round may have used up the room.
            let is_first = without_room.iter().all(|(other, _)| *other != agent);
            let has_room = self.send_has_room(&agent, send.message_id)
                || self.inbox.parked().exceeds(&agent, send.message_id);
            match is_first && has_room {
                true => self.enqueue_stored(&agent, send),
                false => without_room.push((agent, send.message_id)),
            }
        }
        for (agent, id) in without_room.into_iter().rev() {
            self.inbox.parked().put_back(self.now, agent, id);
        }
        self.inbox.forget_withdrawn();
    }

    /// Keeps a schedule's message to its own agent cancellable while it waits outside the queue. Ignores other messages.
    pub(super) fn note_if_fired(&mut self, agent: &AgentRef, message: Message, bytes: usize) {
        let is_own = message.sender() == Some(agent) && !self.suspensions.contains(message.id);
        if is_own && self.schedules.has_message(agent, message.id) {
            self.inbox.fired().insert(message, bytes);
        }
    }

    // --- deliveries ---

    pub(super) fn delivered(&mut self, lane: LaneKey, delivery: Delivery) {
        let is_too_old = delivery.failed.as_ref().is_some_and(|failed| {
            let age_max_s = self.load.limits_of(lane.receiver.agent_type()).get(TypeLimit::SendAgeS);
            let is_expired = age_max_s > 0 && self.now.wall_ms() > failed.ready_ms + age_max_s * 1_000;
            is_expired || failed.sent_ms < self.admission.oldest_send_ms(self.now)
        });
        let may_give_up = self.inbox.may_give_up();
        let settled = self.outbox.delivered(self.now, lane.clone(), delivery, is_too_old, may_give_up);
        if let Some(settle) = settled {
            let blocked = settle.given_up.is_some().then_some(lane);
            self.entries.push(Op::SettleSends(settle), Then::SendsSettled { blocked });
        }
    }

    // --- schedules ---

    /// Reads the schedules that are due.
    fn fire_schedules(&mut self) {
        for _ in 0..SCHEDULES_AT_ONCE {
            if self.schedules.next_due_ms().is_none_or(|due_ms| due_ms > self.now.wall_ms()) {
                return;
            }
            let amount = self.schedules.next_amount();
            // The messages can go into the inbox or the outbox.
            let has_room = self.load.messages() + amount.messages() <= self.load.stored_messages_max()
                && self.inbox.quota().has_room_in_total(amount)
                && self.outbox.quota().has_room_in_total(amount);
            if !has_room {
                return self.schedules.pause(self.now);
            }
            if let Some((agent, name)) = self.schedules.take_due(self.now) {
                self.read_schedule(&agent, &name);
            }
        }
    }

    /// A schedule has been read, because it is due or has changed.
    pub(super) fn schedule_read(
        &mut self,
        agent: AgentRef,
        name: Arc<str>,
        schedule: Option<(Schedule, Progress)>,
    ) {
        self.schedules.update(&agent, &name, schedule.as_ref().map(|(_, progress)| *progress));
        let Some((schedule, progress)) = schedule else { return };
        if progress.due_ms > self.now.wall_ms() || !self.schedules.take_for_firing(&agent, &name) {
            return;
        }
        let now_ms = self.now.wall_ms();
        let is_to_itself = schedule.to == agent;
        if is_to_itself && !self.admission.program().hosts(agent.agent_type()) {
            return self.schedules.postpone(agent, name, now_ms + WITHOUT_CODE_MS);
        }
        if let Some(last) = progress.last.filter(|_| schedule.missed != Missed::All)
            && self.wait_for_last_message(&agent, &name, &schedule.to, last)
        {
            return;
        }
        // During a deletion, the message would count as an earlier one.
        let is_deleting = is_to_itself && self.deleting.contains_key(&agent);
        if is_deleting || !self.has_room_for_schedule(&agent, is_to_itself) {
            let pause_ms = if is_to_itself { AGENT_FULL_MS } else { OUTBOX_FULL_MS };
            return self.schedules.postpone(agent, name, now_ms + pause_ms);
        }
        match self.schedules.fire(self.now, &agent, &name, &schedule, progress) {
            Ok(fire) => {
                let name = name.to_string();
                let then = Then::ScheduleFired { agent, name, schedule, now_ms };
                self.entries.push(Op::FireSchedule(fire), then);
            }
            Err(error) => {
                if self.housekeeping.report(&format!("{name} of {agent}")) {
                    tracing::error!(%agent, %name, error, "a schedule waits for a node that can evaluate it");
                }
                self.schedules.postpone(agent, name, now_ms + WITHOUT_CODE_MS);
            }
        }
    }

    /// Returns `true` if the schedule has to wait, because its last message may not have its result yet.
    fn wait_for_last_message(
        &mut self,
        agent: &AgentRef,
        name: &Arc<str>,
        receiver: &AgentRef,
        LastMessage { id: last, sent_ms }: LastMessage,
    ) -> bool {
        let is_in_flight = self.callers.contains(last);
        // By then, the message has its result or is a dead letter, and the receiver's region may have forgotten it.
        let is_old = sent_ms < self.admission.oldest_send_ms(self.now);
        if !is_in_flight && (receiver == agent || is_old || self.schedules.has_ended(agent, name, last)) {
            return false;
        }
        let is_new = self.schedules.await_end(agent.clone(), Arc::clone(name), last);
        if is_new && !is_in_flight {
            self.effects.push(Effect::AwaitEnd { agent: receiver.clone(), message_id: last });
        }
        true
    }

    /// A schedule's last message to another agent has its result, or is not known to the receiver's region.
    pub(super) fn awaited_message_ended(&mut self, receiver: AgentRef, id: MessageId, is_known: bool) {
        if is_known {
            return self.schedules.message_ended(self.now, id);
        }
        let Some((agent, name)) = self.schedules.stop_awaiting(id) else { return };
        match self.outbox.contains(&lane(&agent, receiver)) {
            // The message may still be there.
            true => self.schedules.postpone(agent, name, self.now.wall_ms() + OUTBOX_FULL_MS),
            false => self.schedules.set_ended(agent, name, id, self.now),
        }
    }

    fn has_room_for_schedule(&self, agent: &AgentRef, is_to_itself: bool) -> bool {
        let amount: Amount = self.schedules.next_amount();
        if !is_to_itself {
            return self.outbox.quota().has_room(agent.agent_type(), amount);
        }
        self.inbox.quota().has_room(agent.agent_type(), amount)
            && self.admission.check_queue(agent, 0, 0, &self.agents, &self.load).is_ok()
            && !self.agents.is_blocked_full(agent, Some(agent))
            && !self.inbox.is_parked(agent)
    }
}

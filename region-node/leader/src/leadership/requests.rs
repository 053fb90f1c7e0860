//! Read-only calls, callers that attach to a message, and housekeeping.

use super::{Leadership, turns::bounds_of};
use crate::{
    callers::{check_method, refuse},
    cleanups::Chains,
    effect::{Effect, Known, ReadRows, StartRead},
    entries::Then,
    history::Failure,
    input::{Arrival, Attach, Caller, Ticket},
    load::PermitWaiter,
    lookups::Request,
    now::Now,
    overlay::{Overlay, TurnNumber},
    pace::Hop,
    program::Program,
    reads::{Read, RunningRead},
};
use afdg_agent::host::Turn;
use afdg_region_machine::{
    Op,
    op::{CollectGarbage, ForgetIds},
    table::replies::{Reply, TurnReply},
};
use afdg_types::{
    CallError, GridError, MessageId, MessageIdKind, MessageKind, Reason, Seed, TypeLimit, TypeLimits,
    http::is_route,
    limits,
    planted::{Bug, planted},
    streams::split_cursor,
};
use std::{collections::BTreeSet, time::Duration};

/// The region's operations that delete old rows.
#[derive(Debug, Default)]
pub(super) struct Housekeeping {
    forgetting: Chains,
    collecting: Chains,
    forget: Option<ForgetIds>,
    /// Problems that were logged in this leadership.
    reported: BTreeSet<String>,
}

impl Housekeeping {
    pub fn ids_forgotten(&mut self, has_more: bool) {
        self.forgetting.applied(has_more);
    }

    pub fn garbage_collected(&mut self, has_more: bool) {
        self.collecting.applied(has_more);
    }

    /// Returns `true` if the problem has not been logged in this leadership.
    pub fn report(&mut self, problem: &str) -> bool {
        !self.reported.contains(problem) && self.reported.insert(problem.to_owned())
    }
}

impl<R> Leadership<R> {
    // --- read-only calls ---

    /// A quorum has confirmed, or not, that this replica leads.
    pub(super) fn lead_confirmed(&mut self, is_confirmed: bool) {
        for read in self.reads.take_confirmed() {
            match read {
                Read::Call(call) if is_confirmed => self.start_read_after_parts(call),
                Read::Attach(attach) if is_confirmed => self.look_up_attached(attach, true),
                Read::Call(call) => {
                    self.load.remove(call.agent.agent_type(), call.request.len());
                    self.effects.push(refuse(call.caller.reply_to, not_confirmed()));
                }
                Read::Attach(attach) => self.effects.push(refuse(attach.caller.reply_to, not_confirmed())),
            }
        }
    }

    /// Starts a read-only turn, or lets it wait for a permit.
    pub(super) fn start_read(&mut self, call: Box<Arrival<R>>) {
        let (agent, bytes) = (call.agent.clone(), call.request.len());
        let agent_type = agent.agent_type();
        if call.caller.deadline.is_some_and(|deadline| deadline <= self.now.elapsed()) {
            self.load.remove(agent_type, bytes);
            let text = "the deadline passed before the read could start";
            let error = GridError::new(Reason::DeadlineExceeded, text);
            return self.refuse(call, error);
        }
        let held = self.holdings.add(&call.origin, bytes);
        // A stream may follow the output of a running turn, and such turns can have all permits. Extensions bound its runs.
        let is_watching = split_cursor(&call.request).is_some();
        if !is_watching && !self.load.has_permit(agent_type, call.chain.len()) {
            let number = self.reads.wait_for_permit(call, held);
            return self.load.wait_for_permit(agent_type, PermitWaiter::Read(number));
        }
        let number = self.agents.next_turn();
        let limits = self.load.limits_of(agent_type);
        let handlers = self.load.take_permit(agent_type);
        let seed = self.new_seed();
        let turn = turn_of_read(&call, self.admission.program(), self.now, seed, &limits);
        let overlay =
            if planted(Bug::ReadUncommitted) { self.agents.overlay(&agent) } else { Overlay::default() };
        let turn_ms_max = limits.get(TypeLimit::TurnMs);
        let handled = Box::new(self.history.describe_arrival(&call));
        let is_overtaking_trial =
            is_route(&call.method) && (self.agents.view(&agent).is_some() || self.inbox.is_parked(&agent));
        self.reads
            .start(number, RunningRead { agent, bytes, started: self.now.elapsed(), handled, _held: held });
        self.effects.push(Effect::StartRead(Box::new(StartRead {
            number,
            message: call,
            turn,
            turn_ms_max,
            handlers,
            overlay,
            is_overtaking_trial,
        })));
    }

    pub(super) fn read_ended(
        &mut self,
        number: TurnNumber,
        waited: Duration,
        again: Option<Box<Arrival<R>>>,
        error: Option<Box<CallError>>,
    ) {
        if let Some(RunningRead { agent, bytes, started, handled, .. }) = self.reads.end(number) {
            let agent_type = agent.agent_type();
            self.load.record_wait(agent_type, Hop::Turn, waited);
            self.load.return_permit(agent_type);
            self.load.remove(agent_type, bytes);
            self.grant_permits(agent_type);
            if again.is_none() {
                let mut handled = handled.took(self.now.elapsed().saturating_sub(started));
                handled.failure = error.and_then(|error| Failure::of(&TurnReply::of(Err(*error))));
                self.history.add_other(agent, handled, self.now);
            }
        }
        // Runs the call as a normal turn: no other turn can change the agent's data meanwhile.
        if let Some(mut call) = again {
            // The turn's reply is recorded, and must not answer a later read with the same idempotency key.
            if call.message_id.kind() == MessageIdKind::Keyed {
                call.message_id = self.new_message_id();
                call.key_ids = None;
            }
            self.load.add(call.agent.agent_type(), call.request.len());
            self.look_up(call, MessageKind::Handler);
        }
    }

    // --- attached callers ---

    /// Lets a caller wait for the outcome of an earlier message.
    pub(super) fn attach(&mut self, attach: Attach<R>) {
        match self.admission.check_region(&attach.agent) {
            Ok(()) => self.look_up_attached(attach, false),
            Err(error) => self.effects.push(refuse(attach.caller.reply_to, error)),
        }
    }

    pub(super) fn look_up_attached(&mut self, attach: Attach<R>, is_confirmed: bool) {
        let Some(attach) = self.attach_in_flight(attach) else { return };
        let (id, shared) =
            attach.key_ids.as_ref().map_or((attach.message_id, None), |ids| (ids.own, Some(ids.shared)));
        if let Some(read) = self.lookups.add(id, shared, Request::Attach { attach, is_confirmed }) {
            self.effects.push(Effect::ReadRows(read));
        }
    }

    /// Returns the request if its message is not in flight.
    fn attach_in_flight(&mut self, mut attach: Attach<R>) -> Option<Attach<R>> {
        if let Some(ids) = &attach.key_ids {
            ids.follow_in_flight(&self.callers, &mut attach.message_id, &mut attach.caller);
        }
        self.callers.attach(attach, self.now.elapsed(), &mut self.effects)
    }

    /// The recorded reply to the message is known, if there is one.
    pub(super) fn attach_looked_up(&mut self, attach: Attach<R>, reply: Option<&Reply>, is_confirmed: bool) {
        let Some(attach) = self.attach_in_flight(attach) else { return };
        let Attach { agent, method, message_id: id, .. } = &attach;
        if let Some(reply) = reply.filter(|reply| attach.is_for(reply.slot, reply.digest)) {
            let result = match check_method(*id, reply.digest, method) {
                Ok(()) => {
                    self.extend_expiry(*id, reply);
                    reply.reply.clone().into_result()
                }
                Err(error) => Err(error.into()),
            };
            return self.effects.push(Effect::Reply { to: attach.caller.reply_to, result });
        }
        if !is_confirmed {
            // Only a confirmed leader can tell that the message does not exist.
            return self.reads.push(Read::Attach(attach));
        }
        let text = format!(
            "no message of the id {id} to {agent} is known: it was not sent, has not arrived yet, or its time is over"
        );
        let error =
            GridError::new(Reason::NotFound, text).with("resource_type", "message").with("resource_name", id);
        self.effects.push(refuse(attach.caller.reply_to, error));
    }

    /// Returns what is known of a message, of which the agent is unknown. `caller` may wait for its outcome.
    pub(super) fn find(
        &mut self,
        ticket: Ticket,
        id: MessageId,
        method: String,
        mut caller: Option<Caller<R>>,
    ) {
        let known = self.callers.find(id, &method, &mut caller, self.now.elapsed(), &mut self.effects);
        if known.is_some() {
            return self.effects.push(Effect::Found { ticket, known });
        }
        if let Some(read) = self.lookups.add(id, None, Request::Find { ticket, method, caller }) {
            self.effects.push(Effect::ReadRows(read));
        }
    }

    pub(super) fn find_looked_up(
        &mut self,
        ticket: Ticket,
        id: MessageId,
        method: &str,
        mut caller: Option<Caller<R>>,
        reply: Option<&Reply>,
    ) {
        let in_flight = self.callers.find(id, method, &mut caller, self.now.elapsed(), &mut self.effects);
        let known = in_flight.or(reply.map(|reply| Known { slot: reply.slot, digest: reply.digest }));
        self.effects.push(Effect::Found { ticket, known });
        if let (Some(caller), Some(reply)) = (caller, reply)
            && check_method(id, reply.digest, method).is_ok()
        {
            self.extend_expiry(id, reply);
            self.effects
                .push(Effect::Reply { to: caller.reply_to, result: reply.reply.clone().into_result() });
        }
    }

    // --- housekeeping ---

    /// Checks whether old ids, old records and deleted rows have to be removed, and whether indexes need work.
    pub(super) fn keep_house(&mut self, retained_ms: Option<u64>) {
        self.admission.set_retained_ms(retained_ms);
        self.callers.remove_expired(self.now.elapsed());
        self.history.adjust_share();
        self.forget_decisions();
        // Until the cluster's time is known, this node's clock can be wrong by any amount.
        let retained_ms = retained_ms.unwrap_or(0);
        let (cluster, is_disk_full) = (self.admission.cluster(), self.admission.disk_full().is_some());
        let review = self.partitions.next_review(cluster, retained_ms, is_disk_full);
        self.effects.extend(review.map(|review| Effect::ReadRows(ReadRows::Partitions(review))));
        self.review_finished(retained_ms);
        let kept_ms =
            self.admission.settings().id_kept_ms(MessageIdKind::Router) + 2 * limits::CLOCK_SKEW_MS_MAX;
        let routers_until_ms = retained_ms.saturating_sub(kept_ms);
        let forget = ForgetIds { now_s: retained_ms / 1_000, routers_until_ms };
        let scale = self.admission.scale();
        let Housekeeping { forgetting, collecting, .. } = &self.housekeeping;
        if forgetting.has_room(scale) || collecting.has_room(scale) || self.copy.may_start_upkeep() {
            self.housekeeping.forget = Some(forget.clone());
            self.effects.push(Effect::ReadRows(ReadRows::Housekeeping(forget)));
        }
    }

    pub(super) fn start_housekeeping(&mut self, has_expired_ids: bool, has_garbage: bool) {
        let scale = self.admission.scale();
        if has_expired_ids
            && self.housekeeping.forgetting.has_room(scale)
            && let Some(forget) = self.housekeeping.forget.take()
        {
            self.housekeeping.forgetting.start();
            // From now on, messages with these ids are refused, because the ids can be forgotten at any moment.
            self.admission.forget_ids_until(forget.routers_until_ms);
            self.entries.push(Op::ForgetIds(forget.clone()), Then::IdsForgotten(forget));
        }
        if has_garbage && self.housekeeping.collecting.has_room(scale) {
            self.housekeeping.collecting.start();
            self.entries.push(Op::CollectGarbage(CollectGarbage {}), Then::GarbageCollected);
        }
    }
}

/// Returns the turn of a read-only call.
pub fn turn_of_read<R>(
    call: &Arrival<R>,
    program: &Program,
    now: Now,
    seed: Seed,
    limits: &TypeLimits,
) -> Turn {
    Turn {
        agent: call.agent.clone(),
        method: call.method.clone(),
        message_id: call.message_id,
        parent: call.message_id,
        request: call.request.clone(),
        now_ms: now.wall_ms(),
        seed,
        read_only: true,
        origin: call.origin.clone(),
        bounds: bounds_of(limits),
        version: program.version_for(call.agent.agent_type(), None),
    }
}

fn not_confirmed() -> GridError {
    GridError::new(Reason::NotLeader, "this replica could not make sure that it leads")
}

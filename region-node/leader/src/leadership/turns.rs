//! Turns start and end.

use super::{
    Leadership,
    decision::{Changes, Decision},
    failed_sends::is_hopeless,
    operators::cancelled,
    output::{to_change, to_outgoing},
    releases::lacks_code,
};
use crate::{
    agents::{Ended, Membership, Readiness, RunningTurn},
    callers::Acceptance,
    effect::{Effect, Role, StartTurn},
    entries::Then,
    input::{CallSummary, RunFailure, TurnEnd, TurnNotes},
    lane::LaneKey,
    load::PermitWaiter,
    message::{Message, SendState},
    overlay::TurnNumber,
    pace::Hop,
    schedules::cancelled_names,
};
use afdg_agent::host::{Turn, TurnBounds, TurnFailure, TurnOutput};
use afdg_region_machine::{
    CallsMade, Op, Suspended,
    op::{CommitTurn, KeepResult},
    table::{recorded_turns::RecordedTurn, replies::TurnReply},
};
use afdg_types::{
    AgentRef, GridError, MessageId, MessageIdKind, Origin, Reason, Seed, TraceContext, TypeLimit, TypeLimits,
};
use std::{collections::BTreeMap, sync::Arc};

/// Pause before a send is retried that this node's program can't run.
const WITHOUT_CODE_MS: u64 = 1_000;
/// The same if the disk is nearly full and the error does not say when to retry.
const DISK_FULL_MS: u64 = 5_000;

/// One run of a turn. With the same time and seed, a handler takes the same course.
pub(super) struct Run {
    pub number: TurnNumber,
    /// The turn's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    pub seed: Seed,
    /// See [`RecordedTurn::overlaps`].
    pub overlaps: bool,
    /// The calls of earlier runs.
    pub past_calls: CallsMade,
}

/// The decision about an ended turn, and what is needed to carry it out.
pub(super) struct Concluded {
    pub decision: Decision,
    /// See [`Leadership::copies_for_waiters`].
    pub copies: Vec<KeepResult>,
    pub trace: Option<TraceContext>,
    pub calls: Option<Box<CallSummary>>,
    pub notes: Option<Box<TurnNotes>>,
}

/// The messages of an agent that a turn makes obsolete.
pub(super) struct Obsolete {
    pub agent: AgentRef,
    /// The turn's own message, unless that has ended.
    pub by: Option<MessageId>,
    /// The names of the cancelled schedules.
    pub schedules: Vec<String>,
    pub is_deletion: bool,
}

impl Obsolete {
    pub fn after(agent: &AgentRef, by: MessageId, changes: &Changes) -> Self {
        let (schedules, is_deletion) = (cancelled_names(&changes.schedules), changes.is_deletion);
        Self { agent: agent.clone(), by: Some(by), schedules, is_deletion }
    }

    /// Returns `true` if further operations have to be in the turn's entry.
    pub fn needs_group(&self) -> bool {
        self.is_deletion || !self.schedules.is_empty()
    }
}

impl<R> Leadership<R> {
    // --- start ---

    /// Starts the agent's next turn, if it can start now.
    pub(super) fn start_next(&mut self, agent: &AgentRef) {
        self.release_if_resumed(agent);
        loop {
            let position = match self.agents.readiness(agent, self.now.elapsed()) {
                Readiness::Ready(position) => position,
                Readiness::Busy => return self.agents.remove_if_unused(agent),
                Readiness::Stuck => return self.clear_queue_of_stuck(agent),
            };
            if !self.take_permit_or_wait(agent, position) {
                return;
            }
            let Some(message) = self.agents.take_next(agent, position) else { return };
            let bytes = message.bytes();
            let Some(message) = self.agents.hold_if_blocked(agent, message) else {
                self.load.remove(agent.agent_type(), bytes);
                continue;
            };
            if self.suspensions.is_deleted(message.id) {
                self.commit_refusal(agent, &message, cancelled());
                continue;
            }
            if self.is_obsolete(agent, &message) {
                self.unblock(agent, message.sender(), message.id);
                self.commit_refusal(agent, &message, cancelled());
                continue;
            }
            let Some(message) = self.hold_if_paused(agent, message) else { continue };
            if let Err(error) = self.check_age(agent, &message) {
                self.give_up(agent, &message, error);
                continue;
            }
            if let Err(error) = self.check_expiry(agent, &message) {
                self.reject(agent, &message, error);
                continue;
            }
            if message.deadline.is_none_or(|deadline| deadline > self.now.elapsed()) {
                return self.start_message(agent, message);
            }
            let text = match message.retries() {
                Some(retries) => format!("the deadline passed; {}", retries.explain()),
                None => "the deadline passed while the message waited for its turn".to_owned(),
            };
            self.reject(agent, &message, GridError::new(Reason::DeadlineExceeded, text));
        }
    }

    /// Takes a permit for the agent's next turn, or lets the agent wait for one and returns `false`. The turn may delay other
    /// messages in the queue, so the longest call chain among them counts. A call in a transaction never waits, because the
    /// turns with the permits may wait for its transaction.
    fn take_permit_or_wait(&mut self, agent: &AgentRef, position: usize) -> bool {
        let agent_type = agent.agent_type();
        let next = || self.agents.view(agent)?.queue().nth(position);
        if self.load.has_permit(agent_type, 0)
            || self.load.has_permit(agent_type, self.agents.longest_chain(agent))
            || next().and_then(Message::attempt).is_some()
        {
            return true;
        }
        if !self.agents.set_waits_for_permit(agent, true) {
            self.load.wait_for_permit(agent_type, PermitWaiter::Agent(agent.clone()));
        }
        false
    }

    /// Starts waiting turns of the type while permits are available.
    pub(super) fn grant_permits(&mut self, agent_type: &str) {
        while let Some(waiter) = self.load.next_with_permit(agent_type) {
            match waiter {
                PermitWaiter::Agent(agent) => {
                    self.agents.set_waits_for_permit(&agent, false);
                    self.start_next(&agent);
                }
                PermitWaiter::Read(number) => {
                    if let Some(call) = self.reads.take_with_permit(number) {
                        self.start_read(call);
                    }
                }
            }
        }
    }

    fn start_message(&mut self, agent: &AgentRef, mut message: Message) {
        let past = message.send.as_ref().and_then(|send| send.run.clone());
        let period_ms = self.admission.settings().id_kept_ms(MessageIdKind::Keyed);
        message.parent_of_use =
            past.is_none().then(|| message.new_parent_of_use(self.now.wall_ms(), period_ms)).flatten();
        let run = match past {
            Some(past) => Run {
                number: self.agents.next_turn(),
                now_ms: past.now_ms,
                seed: past.seed,
                overlaps: past.overlaps,
                past_calls: past.calls,
            },
            None => self.first_run(message.inherited_calls()),
        };
        self.start_turn(agent, message, run, Role::New);
    }

    /// Starts the next message that may enter the agent while its turn waits.
    pub(super) fn start_inner(&mut self, agent: &AgentRef) {
        let Some((message, outer)) = self.agents.take_entering(agent) else { return };
        let run = self.first_run(CallsMade::default());
        self.start_turn(agent, message, run, Role::Inner { outer });
    }

    /// Runs a recorded turn again. With the same time and seed, it takes the same course. `send` is the state of its message
    /// if that is in the inbox.
    pub(super) fn run_again(&mut self, agent: &AgentRef, turn: RecordedTurn, send: Option<SendState>) {
        if !self.callers.contains(turn.message_id) {
            let held = self.holdings.add(&turn.origin, turn.request.len());
            self.callers.insert(turn.message_id, agent, turn.digest, Acceptance::None, held);
        }
        self.load.add(agent.agent_type(), turn.request.len());
        let past_calls = calls_of(&turn, send.as_ref());
        let RecordedTurn { now_ms, seed, overlaps, .. } = turn;
        let run = Run { number: self.agents.next_turn(), now_ms, seed, overlaps, past_calls };
        self.start_turn(agent, Message::of_recorded(agent, turn, send), run, Role::Recorded);
    }

    /// Returns a run with the current time and a new seed.
    fn first_run(&mut self, past_calls: CallsMade) -> Run {
        let number = self.agents.next_turn();
        Run { number, now_ms: self.now.wall_ms(), seed: self.new_seed(), overlaps: true, past_calls }
    }

    pub(super) fn start_turn(&mut self, agent: &AgentRef, mut message: Message, run: Run, role: Role) {
        let Run { number, now_ms, seed, overlaps, past_calls } = run;
        let agent_type = agent.agent_type();
        let limits = self.load.limits_of(agent_type);
        let is_inner = matches!(role, Role::Inner { .. });
        // An inner turn uses the outer turn's permit.
        let handlers = match is_inner {
            true => self.load.handlers(agent_type),
            false => self.load.take_permit(agent_type),
        };
        let suspended = message.suspended.as_deref();
        let version =
            self.admission.program().version_for(agent_type, message.version.or_else(|| suspended?.version));
        let lacks_version = message.version.is_some() && message.version != version;
        let has_chosen_version = message.version.is_none();
        message.version = message.version.or(version);
        let turn = Turn {
            agent: agent.clone(),
            method: message.method.clone(),
            message_id: message.id,
            parent: message.parent(),
            request: suspended.map_or(&message.request, |suspended| &suspended.journal).clone(),
            now_ms,
            seed,
            read_only: false,
            origin: message.origin.clone(),
            bounds: bounds_of(&limits),
            version,
        };
        let attempt = message.attempt().cloned();
        let overlay = match &attempt {
            Some(attempt) => self.join_attempt(agent, attempt),
            None => self.agents.overlay(agent),
        };
        self.effects.push(Effect::StartTurn(Box::new(StartTurn {
            attempt: attempt.clone(),
            number,
            turn,
            role,
            chain: message.chain.clone(),
            reentries: message.reentries.clone(),
            past_calls,
            is_send: message.send.is_some(),
            digest: message.digest,
            first_ordinal: suspended.map_or(0, |suspended| suspended.next_ordinal),
            suspensions: suspended.map_or(0, |suspended| suspended.count),
            overlaps,
            lacks_version,
            program: Arc::clone(self.admission.program()),
            age_from_ms: self.gap.skip(message.calls_since_ms(now_ms)),
            overlay,
            turn_ms_max: limits.get(TypeLimit::TurnMs),
            handlers,
        })));
        let running = RunningTurn {
            number,
            message,
            now_ms,
            seed,
            overlaps,
            started: self.now.elapsed(),
            is_recorded: role == Role::Recorded,
            lacks_version,
            has_chosen_version,
            is_reentrant: !is_inner && attempt.is_none() && self.admission.program().is_reentrant(agent_type),
            calls: BTreeMap::new(),
            timeline: None,
            transaction: attempt.map(|attempt| Box::new(Membership::new(attempt))),
        };
        match is_inner {
            true => self.agents.start_inner(agent, running),
            false => self.agents.start(agent, running),
        }
    }

    /// A turn is about to make its first call. It is recorded first, so that a later leader can finish it.
    pub(super) fn record_turn(&mut self, agent: &AgentRef, number: TurnNumber) {
        let Some(turn) = self.agents.running(agent, number) else { return };
        turn.is_recorded = true;
        let record = turn.to_record(agent);
        // A new leader that found only the record would take a send for a call.
        self.accept_now(record.turn.message_id);
        self.entries.push(Op::RecordTurn(record), Then::TurnRecorded { turn: number });
        self.settle_conflicts(agent);
    }

    // --- end ---

    pub(super) fn turn_ended(&mut self, agent: &AgentRef, number: TurnNumber, end: TurnEnd) {
        let agent_type = agent.agent_type();
        let unnoticed = self.now.elapsed().saturating_sub(end.ended);
        self.entries.record_wait(unnoticed);
        self.load.record_wait(agent_type, Hop::Turn, end.waited + unnoticed);
        let cycles = end.calls.as_ref().map_or("", |calls| &calls.cycles);
        match self.agents.end(agent, number, cycles) {
            None => {}
            Some(Ended::Inner(turn)) if lacks_code(&end) => {
                self.end_without_code(agent, number, turn, end);
                self.start_inner(agent);
            }
            Some(Ended::Inner(turn)) => {
                // The outer turn may have called other agents, so it is finished even if the disk is nearly full.
                self.finish(agent, turn, TurnEnd { needs_space: false, ..end });
                self.start_inner(agent);
            }
            Some(Ended::Outer { turn, inner }) => {
                self.effects.extend(inner.map(|turn| Effect::AbortTurn { turn }));
                self.load.return_permit(agent_type);
                match turn.transaction.is_none().then(|| self.pause_before_retry(&turn, &end)).flatten() {
                    Some(pause_ms) => {
                        self.load.remove(agent_type, turn.message.bytes());
                        if let Some(sender) = turn.message.sender_to_block() {
                            self.agents.block(agent, sender, turn.message.id);
                        }
                        self.inbox.schedule(turn.message.id, self.now.wall_ms() + pause_ms);
                        let bytes = turn.message.bytes();
                        self.note_if_fired(agent, turn.message, bytes);
                    }
                    None if turn.transaction.is_some() => self.finish_in_transaction(agent, turn, end),
                    None if lacks_code(&end) => self.end_without_code(agent, number, turn, end),
                    None => self.finish(agent, turn, end),
                }
                self.start_next(agent);
                self.grant_permits(agent_type);
            }
        }
    }

    /// Returns the pause before a send is retried whose turn could not run on this node. Such an attempt does not count.
    fn pause_before_retry(&mut self, turn: &RunningTurn, end: &TurnEnd) -> Option<u64> {
        let is_stored = turn.message.send.is_some()
            && self.callers.acceptance(turn.message.id) == Some(Acceptance::Committed);
        if turn.is_recorded || !is_stored {
            return None;
        }
        if lacks_code(end) {
            // The agent's other messages may need another release, so this one makes way for them.
            let has_called = end.calls.as_ref().is_some_and(|calls| !calls.made.is_empty());
            return (!has_called && !self.callers.is_being_cancelled(turn.message.id))
                .then_some(WITHOUT_CODE_MS);
        }
        if let Some(missing) = missing_code(&end.result) {
            if self.housekeeping.report(&missing) {
                afdg_types::sometimes!("turn: sends wait for another program");
                tracing::error!(missing, "sends wait for a node whose program can run them");
            }
            return Some(WITHOUT_CODE_MS);
        }
        let disk_full = self.admission.disk_full().filter(|_| end.needs_space);
        disk_full.map(|error| error.retry_after_ms.unwrap_or(DISK_FULL_MS))
    }

    /// Decides what happens to the message of an ended turn, and carries that out.
    pub(super) fn finish(&mut self, agent: &AgentRef, mut turn: RunningTurn, end: TurnEnd) {
        let concluded = self.conclude(agent, &mut turn, end);
        self.carry_out(agent, &turn, concluded);
    }

    /// Decides what happens to the message of an ended turn, and completes its timeline.
    // Inlined like `carry_out`, so that the large `Concluded` is not copied between them in every turn.
    #[inline(always)]
    pub(super) fn conclude(&self, agent: &AgentRef, turn: &mut RunningTurn, mut end: TurnEnd) -> Concluded {
        let (calls, mut notes, trace) = (end.calls.take(), end.notes.take(), end.trace);
        let caused = self.caused_by(turn, &end.result);
        let resets = notes.as_mut().map(|notes| std::mem::take(&mut notes.resets)).unwrap_or_default();
        let copies = self.copies_for_waiters(agent, turn.message.id, resets, &mut end);
        let decision = self.decide(agent, turn, end, calls.as_deref());
        turn.timeline = self.timeline_after(turn, notes.as_deref_mut(), caused, &decision);
        Concluded { decision, copies, trace, calls, notes }
    }

    #[inline(always)]
    pub(super) fn carry_out(&mut self, agent: &AgentRef, turn: &RunningTurn, concluded: Concluded) {
        let Concluded { decision, copies, trace, calls, notes } = concluded;
        let calls = calls.as_deref();
        match decision {
            Decision::StorageFailed { why } => self.storage_failed(why),
            Decision::Reject(error) => self.reject(agent, &turn.message, error),
            Decision::Stuck { reason, error } => self.set_stuck(agent, turn, reason, error, calls),
            Decision::Retry(failure) => {
                let is_reported = notes.is_some_and(|notes| notes.is_hopeless);
                let is_hopeless = is_hopeless(turn, &failure, is_reported);
                self.fail_attempt(agent, turn, failure, is_hopeless, calls);
            }
            Decision::Suspend(changes, suspension) => {
                let obsolete = Obsolete::after(agent, turn.message.id, &changes);
                let commit = self.take_over(agent, turn, changes, turn.message.origin.with_trace(trace));
                self.entries.begin_group(obsolete.needs_group() || !copies.is_empty());
                self.suspend(commit, turn, *suspension, calls, notes.as_deref());
                self.keep_results(copies);
                self.cancel_obsolete(&[obsolete]);
            }
            Decision::Commit(changes) => self.commit_turn(agent, turn, changes, trace, copies),
        }
    }

    fn commit_turn(
        &mut self,
        agent: &AgentRef,
        turn: &RunningTurn,
        changes: Changes,
        trace: Option<TraceContext>,
        mut copies: Vec<KeepResult>,
    ) {
        // A turn that has refused or failed has reset nothing.
        copies.retain(|_| matches!(changes.output.reply, TurnReply::Response(_)));
        let (origin, obsolete) =
            (changes.origin(turn, trace), Obsolete::after(agent, turn.message.id, &changes));
        let commit = self.take_over(agent, turn, changes, origin);
        self.entries.begin_group(obsolete.needs_group() || !copies.is_empty());
        self.commit(commit, &turn.message, Some(turn));
        self.keep_results(copies);
        self.cancel_obsolete(&[obsolete]);
    }

    /// Takes over the changes of a turn, so that the agent's next turn can build on them. Returns the operation that commits
    /// them. `origin` is that of the messages that follow from the turn.
    pub(super) fn take_over(
        &mut self,
        agent: &AgentRef,
        turn: &RunningTurn,
        changes: Changes,
        origin: Origin,
    ) -> CommitTurn {
        let (Changes { output, schedules, .. }, message) = (changes, &turn.message);
        self.schedules.expect(agent, &schedules);
        self.unblock(agent, message.sender(), message.id);
        let accepted = self.replace_acceptance(turn, &output.reply);
        // The turn's own message must not be woken from the wait that this turn has passed.
        self.suspensions.stop_waiting(message.id);
        self.wake_waiters(agent, &output.writes);
        self.agents.write(agent, turn.number, &output.writes);
        let (parent, now_ms) = (message.parent(), self.now.wall_ms());
        let sends = output.sends.into_iter().map(|send| to_outgoing(send, parent, turn.now_ms, now_ms));
        CommitTurn {
            agent: agent.clone(),
            message_id: message.id,
            digest: message.digest,
            expires_at_s: self.admission.kept_until_s(self.now, message.id),
            changes: output.writes.into_iter().map(to_change).collect(),
            reply: output.reply,
            recorded: turn.is_recorded,
            accepted,
            sends: sends.collect(),
            schedules,
            origin,
            publications: output.publications,
        }
    }

    /// Cancels the messages of cancelled schedules. After a deletion, also erases the agent, and ends its timers and suspended
    /// messages. Must precede the agents' next turns, which may be those of these messages.
    pub(super) fn cancel_obsolete(&mut self, obsolete: &[Obsolete]) {
        for Obsolete { agent, by, .. } in obsolete.iter().filter(|one| one.is_deletion) {
            self.erase(agent, *by);
        }
        for (agent, name) in
            obsolete.iter().flat_map(|one| one.schedules.iter().map(|name| (&one.agent, name)))
        {
            for send in self.schedules.take_firing_to_itself(agent, name) {
                if !self.callers.contains(send.message_id) {
                    self.refuse_firing(agent, send);
                }
            }
            for id in self.schedules.messages(agent, name) {
                if !self.suspensions.contains(id) {
                    self.cancel_send(agent.clone(), id, None, None);
                }
            }
        }
        // In the turn's entry. Afterwards, a new leader could not know that these messages are cancelled.
        self.entries.end_group();
        for Obsolete { agent, by, .. } in obsolete.iter().filter(|one| one.is_deletion) {
            self.end_suspended(agent, *by);
            for id in self.agents.own_sends(agent) {
                self.cancel_send(agent.clone(), id, None, None);
            }
        }
    }

    /// Ends a message without a turn. The reply is recorded, so a repeated message gets the same one. A transaction
    /// needs no record, because it never makes a call again.
    pub(super) fn commit_refusal(&mut self, agent: &AgentRef, message: &Message, error: GridError) {
        if message.attempt().is_some() {
            return self.reject(agent, message, error);
        }
        self.agents.add_uncommitted(agent);
        let run = message.send.as_ref().and_then(|send| send.run.as_deref());
        let commit = CommitTurn {
            agent: agent.clone(),
            message_id: message.id,
            digest: message.digest,
            expires_at_s: self.admission.kept_until_s(self.now, message.id),
            changes: Vec::new(),
            reply: self.final_failure(message.id, TurnReply::of(Err(error.into())), run),
            recorded: false,
            accepted: message.send.is_some(),
            sends: Vec::new(),
            schedules: Vec::new(),
            origin: Origin::EMPTY,
            publications: Vec::new(),
        };
        self.commit(commit, message, None);
    }

    /// Returns `true` if the turn's message is in the inbox, or will be before the turn's effects are committed.
    ///
    /// A client's send that has not been proposed yet does not need to go there. An agent's send does, because the agent's
    /// next one may be proposed in between, and must not be accepted without it. So does a send with a final refusal,
    /// because its sender's reply would otherwise depend on the turn's speed.
    fn replace_acceptance(&mut self, turn: &RunningTurn, reply: &TurnReply) -> bool {
        let message = &turn.message;
        let is_clients = message.send.as_ref().is_some_and(|send| send.sender.is_none());
        let is_refused = matches!(reply, TurnReply::Refused(_));
        if is_clients && is_refused {
            self.accept_now(message.id);
        }
        match self.callers.acceptance(message.id) {
            None | Some(Acceptance::None | Acceptance::Replaced) => false,
            Some(Acceptance::Deferred | Acceptance::Queued)
                if is_clients && !is_refused && !turn.is_recorded =>
            {
                self.callers.set_acceptance(message.id, Acceptance::Replaced);
                false
            }
            Some(_) => true,
        }
    }
}

/// Returns the error if this node's program does not have the type or the method.
fn missing_code(result: &Result<TurnOutput, RunFailure>) -> Option<String> {
    match result {
        Err(RunFailure::Turn(failure @ (TurnFailure::UnknownType(_) | TurnFailure::UnknownMethod(_)))) => {
            Some(failure.to_string())
        }
        _ => None,
    }
}

/// Returns the known calls of earlier runs of a recorded turn.
pub(super) fn calls_of(turn: &RecordedTurn, send: Option<&SendState>) -> CallsMade {
    if let Some(stuck) = &turn.stuck {
        return stuck.calls.clone();
    }
    let run = send.and_then(|send| send.run.as_ref());
    let inherited = || Some(Suspended::of(&turn.method, &turn.request)?.inherited?.0);
    let mut calls = run.map(|run| run.calls.clone()).or_else(inherited).unwrap_or_default();
    calls.is_partial = true;
    calls
}

pub(super) fn bounds_of(limits: &TypeLimits) -> TurnBounds {
    TurnBounds {
        memory_bytes_max: limits.size(TypeLimit::TurnMemoryBytes),
        effect_bytes_max: limits.size(TypeLimit::TurnEffectBytes),
    }
}

/// Returns the lane of a send.
pub(super) fn lane(sender: &AgentRef, receiver: AgentRef) -> LaneKey {
    LaneKey { sender: sender.clone(), receiver }
}

//! Operations are proposed and applied. Once a turn is committed, its reply is sent, and its sends may leave.

use super::{Leadership, operators::cancelled, turns::lane};
use crate::{
    agents::RunningTurn,
    callers::Acceptance,
    effect::{Effect, ReadRows},
    entries::{CommittedEffects, CommittedTurn, Then},
    history::Handled,
    inbox::records::sends_records,
    message::Message,
    overlay::TurnNumber,
    pace::Hop,
    schedules::name_and_state,
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{CollectGarbage, CommitTurn, FailAttempt, Next, Placed, Publication, ScheduleChange},
    table::{inbox::AcceptedSend, outbox::OutgoingSend, replies::TurnReply, schedules::Schedule},
};
use afdg_types::{
    AgentRef, GridError, Reason,
    planted::{Bug, planted},
};
use bytes::Bytes;

/// The state of a message once its turn is committed.
pub(super) enum AfterTurn {
    Ended(TurnReply),
    /// The message waits in the inbox as this send.
    Suspended(Box<AcceptedSend>),
}

impl<R> Leadership<R> {
    /// Queues the operation that commits a turn's effects.
    pub(super) fn commit(&mut self, commit: CommitTurn, message: &Message, turn: Option<&RunningTurn>) {
        let handled = self.describe(message, turn, false);
        let record = self.record_if_workflow(&commit.agent, message, &handled, &commit.reply);
        let turn = self.expect_commit(&commit, message, turn.map_or(0, |turn| turn.number), handled);
        let then = match commit.has_batch() {
            true => Then::BatchAppended(turn),
            false => Then::TurnCommitted { turn, reply: commit.reply.clone() },
        };
        self.entries.push_after(record, Op::CommitTurn(commit), then);
    }

    /// Returns what the follow-up of a turn's operation needs.
    pub(super) fn expect_commit(
        &mut self,
        commit: &CommitTurn,
        message: &Message,
        number: TurnNumber,
        handled: Handled,
    ) -> CommittedTurn {
        let effects = self.expect_effects(
            &commit.agent,
            number,
            &commit.sends,
            &commit.schedules,
            &commit.publications,
        );
        CommittedTurn { effects, handled, bytes: message.bytes(), ended: self.now.elapsed() }
    }

    /// Counts a turn's events towards their partitions, and returns what has to follow the commit of its effects.
    pub(super) fn expect_effects(
        &mut self,
        agent: &AgentRef,
        number: TurnNumber,
        sends: &[OutgoingSend],
        schedules: &[ScheduleChange],
        publications: &[Publication],
    ) -> CommittedEffects {
        // A batch counts when it is applied, because it may be refused then.
        for publication in publications.iter().filter(|one| one.is_event()) {
            self.partitions.add_bytes(publication.partition, publication.bytes());
        }
        CommittedEffects {
            agent: agent.clone(),
            number,
            sends: sends.iter().map(|send| (send.to.clone(), send.request.len())).collect(),
            schedules: schedules.iter().map(name_and_state).collect(),
        }
    }

    /// Queues the operation that commits a failed attempt of a send.
    pub(super) fn commit_failure(
        &mut self,
        mut fail: FailAttempt,
        message: &Message,
        turn: Option<&RunningTurn>,
    ) {
        if matches!(fail.next, Next::GiveUp { .. }) {
            fail.failure = self.final_failure(fail.message_id, fail.failure, fail.run.as_deref());
        }
        // A named promise must not end the backoff. The next attempt reads it anyway.
        self.suspensions.stop_waiting(fail.message_id);
        self.agents.add_uncommitted(&fail.agent);
        let handled = self.describe(message, turn, false);
        let record = match fail.next {
            Next::GiveUp { .. } => self.record_if_workflow(&fail.agent, message, &handled, &fail.failure),
            Next::TryAgain { .. } => None,
        };
        let then = Then::AttemptFailed {
            agent: fail.agent.clone(),
            handled,
            failure: fail.failure.clone(),
            next: fail.next,
            bytes: message.bytes(),
        };
        self.entries.push_after(record, Op::FailAttempt(fail), then);
    }

    /// Proposes the operations that wait, as many entries as may be in flight.
    pub(super) fn propose_waiting(&mut self) {
        let callers = &mut self.callers;
        let mut is_needed = |op: &Op| {
            let Op::AcceptSend(accept) = op else { return true };
            let id = accept.send.message_id;
            // If the send's turn has ended, the turn's effects follow among the next operations.
            let is_replaced = callers.acceptance(id) == Some(Acceptance::Replaced);
            if !is_replaced {
                callers.set_acceptance(id, Acceptance::Proposed);
            }
            !is_replaced
        };
        let mut commands = Vec::new();
        while let Some(command) = self.entries.next(&mut is_needed) {
            commands.push(command);
        }
        for command in commands {
            if planted(Bug::ReplyBeforeCommit) {
                for op in &command.ops {
                    if let Op::CommitTurn(turn) = op {
                        self.answer(turn.message_id, &turn.reply.clone().into_result());
                    }
                }
            }
            self.effects.push(Effect::Propose(command));
        }
    }

    /// The oldest entry in flight is applied.
    pub(super) fn entry_applied(&mut self, outcomes: Vec<OpOutcome>) {
        let follow_ups = self.entries.applied();
        if outcomes.len() != follow_ups.len() {
            tracing::error!(
                outcomes = outcomes.len(),
                ops = follow_ups.len(),
                "an entry's outcomes do not match it"
            );
            return self.start_over("an entry's outcomes do not match its operations");
        }
        for (then, outcome) in follow_ups.into_iter().zip(outcomes) {
            if let Err(unexpected) = self.follow_up(then, outcome) {
                let (then, outcome) = *unexpected;
                // Later turns may have run on effects that were never committed.
                tracing::warn!(?then, ?outcome, "an operation was refused when it was applied");
                return self.start_over("a turn was refused when it was applied");
            }
        }
    }

    /// Does what follows an operation. Returns it if its outcome was not expected.
    fn follow_up(&mut self, then: Then, outcome: OpOutcome) -> Result<(), Box<(Then, OpOutcome)>> {
        match (then, outcome) {
            (Then::TurnCommitted { turn, reply }, OpOutcome::Committed { first_send }) => {
                self.turn_committed(turn, first_send, AfterTurn::Ended(reply));
            }
            (Then::TurnSuspended(turn), OpOutcome::Suspended { first_send, send }) => {
                self.turn_committed(turn, first_send, AfterTurn::Suspended(send));
            }
            (Then::PartStored { agent, id, bytes, answer }, OpOutcome::Recorded) => {
                afdg_types::sometimes!("transaction: a part is stored");
                self.answer_part(&agent, id, bytes, &answer);
            }
            (
                Then::TransactionCommitted(committed),
                OpOutcome::TransactionCommitted { first_send, first_sends },
            ) => {
                self.transaction_committed(*committed, first_send, first_sends);
            }
            (Then::Resolved(resolution), OpOutcome::Resolved { first_sends }) => {
                self.parts_resolved(resolution, first_sends);
            }
            (Then::BatchAppended(turn), OpOutcome::Appended(appended)) => {
                if appended.first_offset.is_some() {
                    self.partitions.add_bytes(appended.partition, turn.bytes);
                }
                self.turn_committed(turn, None, AfterTurn::Ended(appended.to_sent_reply()));
            }
            (Then::PartitionTrimmed(trim), OpOutcome::Done { more }) => {
                self.partitions.end_trim(trim, more);
                self.trim_next();
            }
            (
                Then::Compacted { ticket } | Then::PositionsSaved { ticket } | Then::MarkedIdle { ticket },
                OpOutcome::Done { .. },
            ) => {
                self.effects.push(Effect::OperatorDone { ticket, is_done: true });
            }
            (Then::AgentErased, OpOutcome::Erased { agent }) => self.erased(agent),
            (Then::Purged { ticket }, OpOutcome::Done { more }) => {
                self.effects.push(Effect::OperatorDone { ticket, is_done: !more });
            }
            (Then::PromiseCompleted { promise, bytes }, outcome) => {
                self.promise_completed(&promise, bytes, &outcome)
            }
            (Then::MessagesWoken { agent, ticket, .. }, OpOutcome::Woken { was_due_ms }) => {
                self.messages_woken(&agent, &was_due_ms, ticket);
            }
            (Then::SendAccepted { message_id, due_ms }, OpOutcome::Accepted) => {
                self.callers.accepted(message_id, &mut self.effects);
                if let Some(due_ms) = due_ms {
                    self.inbox.schedule(message_id, due_ms);
                }
            }
            (Then::AttemptFailed { agent, handled, failure, next, bytes }, OpOutcome::Done { .. }) => {
                self.attempt_failed(&agent, handled, failure, next, bytes);
            }
            (Then::SendsSettled { blocked }, OpOutcome::Done { .. }) => {
                if let Some(lane) = blocked {
                    self.inbox.add_dead_letter();
                    self.outbox.unblock(lane);
                }
            }
            (Then::LetterSettled { agent, number, ticket }, outcome) => {
                self.inbox.letter_settled(&agent, number);
                self.letter_settled(agent, outcome);
                self.effects.push(Effect::OperatorDone { ticket, is_done: true });
            }
            (Then::TurnRecorded { turn }, OpOutcome::Recorded | OpOutcome::Done { .. }) => {
                self.effects.push(Effect::TurnRecorded { turn });
            }
            (Then::ScheduleFired { agent, name, schedule, now_ms }, OpOutcome::Fired { placed }) => {
                self.schedule_fired(&agent, &name, &schedule, now_ms, placed);
            }
            // The schedule was replaced or cancelled meanwhile.
            (Then::ScheduleFired { agent, name, .. }, OpOutcome::NotFired) => {
                self.schedules.fired(&agent, &name);
                self.read_schedule(&agent, &name);
            }
            (Then::ScheduleCancelled { agent, name, ticket }, OpOutcome::Cancelled { was_there }) => {
                if was_there {
                    self.cancel_messages_of_schedule(&agent, &name);
                }
                self.read_schedule(&agent, &name);
                self.effects.push(Effect::OperatorDone { ticket, is_done: was_there });
            }
            (Then::StuckMarked { agent, message_id }, OpOutcome::Done { .. }) => {
                // The turn may run again by now.
                let stuck = self.agents.stuck(&agent).filter(|stuck| stuck.message_id() == message_id);
                if let Some(outcome) = stuck.map(|stuck| stuck.outcome().clone()) {
                    self.callers.set_stuck(message_id, &outcome, &mut self.effects);
                }
            }
            (Then::Shifted { ticket }, outcome @ (OpOutcome::Done { .. } | OpOutcome::NotShifted)) => {
                self.effects.push(Effect::OperatorDone { ticket, is_done: outcome != OpOutcome::NotShifted });
            }
            (Then::RecordsAccepted(part), OpOutcome::RecordsAccepted { sends }) => {
                self.part_applied(part, Some(sends));
            }
            (Then::RecordsAccepted(part), OpOutcome::OtherGeneration) => self.part_applied(part, None),
            (then, OpOutcome::Done { more }) => return self.follow_up_housekeeping(then, more),
            unexpected => return Err(Box::new(unexpected)),
        }
        Ok(())
    }

    /// Like `follow_up`, for an operation on the region's own rows. `more` is set if another one is needed.
    fn follow_up_housekeeping(&mut self, then: Then, more: bool) -> Result<(), Box<(Then, OpOutcome)>> {
        match then {
            Then::Nothing => {}
            Then::DefinitionsFollowed { revision } => self.definitions_followed(revision, more),
            Then::FinishedForgotten(forget) => self.finished_forgotten(forget, more),
            Then::RefusalNoted => self.refusal_noted(),
            Then::UpkeepDone => self.upkeep_done(more),
            Then::IdsForgotten(forget) => {
                self.housekeeping.ids_forgotten(more);
                if more {
                    self.entries.push(Op::ForgetIds(forget.clone()), Then::IdsForgotten(forget));
                }
            }
            Then::GarbageCollected => {
                self.housekeeping.garbage_collected(more);
                if more {
                    self.entries.push(Op::CollectGarbage(CollectGarbage {}), Then::GarbageCollected);
                }
            }
            unexpected => return Err(Box::new((unexpected, OpOutcome::Done { more }))),
        }
        Ok(())
    }

    /// `first_send` is the number of the turn's first send, if it has any.
    pub(super) fn turn_committed(&mut self, turn: CommittedTurn, first_send: Option<u64>, after: AfterTurn) {
        let CommittedTurn { effects, handled, bytes, ended } = turn;
        let agent = &effects.agent;
        let (agent_type, message_id) = (agent.agent_type(), handled.id);
        self.load.record_wait(agent_type, Hop::Commit, self.now.elapsed().saturating_sub(ended));
        self.leave_inbox(agent, &handled, bytes);
        match after {
            AfterTurn::Suspended(send) => {
                self.history.add_turn(agent, handled, &TurnReply::Response(Bytes::new()), self.now);
                self.enter_inbox(agent, &send);
            }
            AfterTurn::Ended(reply) => {
                self.history.add_turn(agent, handled, &reply, self.now);
                self.answer(message_id, &reply.into_result());
            }
        }
        self.load.remove(agent_type, bytes);
        self.effects_committed(effects, first_send);
    }

    pub(super) fn effects_committed(&mut self, effects: CommittedEffects, first_send: Option<u64>) {
        let CommittedEffects { agent, number, sends, schedules } = effects;
        if let Some(outer) = self.agents.committed(&agent, number) {
            self.effects.push(Effect::InnerTurnsCommitted { outer, number });
        }
        if let Some(first) = first_send {
            for (number, (receiver, bytes)) in (first..).zip(sends) {
                self.outbox.add(lane(&agent, receiver), number, bytes);
            }
        }
        for (name, is_set) in schedules {
            if !is_set {
                self.cancel_messages_of_schedule(&agent, &name);
            }
            self.schedules.committed(&agent, &name);
            self.read_schedule(&agent, &name);
        }
    }

    /// A message in flight is stored in the inbox, and gets a turn when it is due.
    fn enter_inbox(&mut self, agent: &AgentRef, send: &AcceptedSend) {
        self.inbox.add(agent.agent_type(), send.sender.as_ref(), send.request.len());
        self.callers.accepted(send.message_id, &mut self.effects);
        self.callers.set_failures(send.message_id, send.attempts);
        self.suspensions.insert_stored(agent, send);
        let is_deleted = self.suspensions.is_deleted(send.message_id);
        self.inbox.schedule(send.message_id, if is_deleted { self.now.wall_ms() } else { send.due_ms });
    }

    /// A message has its result. If it was a send, its place in the inbox is free.
    fn leave_inbox(&mut self, agent: &AgentRef, message: &Handled, bytes: usize) {
        let sender = message.sender.as_ref();
        if self.callers.acceptance(message.id).is_some_and(|acceptance| acceptance != Acceptance::None) {
            self.inbox.remove(agent.agent_type(), sender, bytes);
        }
        // Otherwise, the pause between two rounds would limit the rate of one agent's records.
        if sender.is_some_and(sends_records) && self.inbox.is_parked(agent) && self.agent_has_room(agent) {
            self.inbox.parked().end_pause();
        }
    }

    fn attempt_failed(
        &mut self,
        agent: &AgentRef,
        handled: Handled,
        failure: TurnReply,
        next: Next,
        bytes: usize,
    ) {
        let id = handled.id;
        self.history.add_turn(agent, handled.clone(), &failure, self.now);
        self.load.remove(agent.agent_type(), bytes);
        match next {
            Next::TryAgain { due_ms } => {
                self.callers.attempt_failed(id);
                self.inbox.schedule(id, due_ms);
            }
            Next::GiveUp { .. } => {
                afdg_types::sometimes!("turn: a send becomes a dead letter");
                tracing::warn!(%agent, %id, "a send is a dead letter");
                self.inbox.add_dead_letter();
                self.leave_inbox(agent, &handled, bytes);
                self.answer(id, &failure.into_result());
            }
        }
        self.agents.committed(agent, 0);
        self.start_next(agent);
    }

    /// An operator's decision about a dead letter is applied.
    fn letter_settled(&mut self, agent: AgentRef, outcome: OpOutcome) {
        match outcome {
            OpOutcome::AcceptedAgain { send } => self.enter_inbox(&agent, &send),
            // Callers that have joined meanwhile repeat the message, and get the recorded reply.
            OpOutcome::LetterIsOver { message_id }
                if self.callers.acceptance(message_id) == Some(Acceptance::Proposed) =>
            {
                let error = GridError::new(Reason::OutcomeUnknown, "the dead letter was settled before");
                self.answer(message_id, &Err(error.into()));
            }
            OpOutcome::SentAgain { to, number, bytes } => self.outbox.add(lane(&agent, to), number, bytes),
            _ => {}
        }
    }

    /// The messages of a schedule are committed.
    fn schedule_fired(
        &mut self,
        agent: &AgentRef,
        name: &str,
        schedule: &Schedule,
        now_ms: u64,
        placed: Vec<Placed>,
    ) {
        let mut sent = Vec::new();
        let uncancelled = self.schedules.take_firing_to_itself(agent, name);
        for Placed { number, due_ms } in placed {
            if schedule.to != *agent {
                self.outbox.add(lane(agent, schedule.to.clone()), number, schedule.request.len());
                continue;
            }
            let send: AcceptedSend = schedule.firing(agent, name, due_ms, now_ms);
            if !uncancelled.iter().any(|other| other.message_id == send.message_id) {
                // Its refusal is in flight.
                continue;
            }
            sent.push(send.message_id);
            self.count_firing(agent, &send);
            self.inbox.fired().insert(Message::of_stored(agent, send.clone()), send.request.len());
            self.enqueue_due(agent.clone(), send);
        }
        self.schedules.add_sent(agent, name, sent, |id| self.callers.contains(id));
        self.schedules.fired(agent, name);
        self.read_schedule(agent, name);
    }

    fn count_firing(&mut self, agent: &AgentRef, send: &AcceptedSend) {
        self.inbox.add(agent.agent_type(), send.sender.as_ref(), send.request.len());
        let held = self.holdings.add(&send.origin, send.request.len());
        self.callers.insert(send.message_id, agent, send.digest, Acceptance::Committed, held);
    }

    /// Cancels a schedule's message to its own agent, which this leader has not counted yet.
    pub(super) fn refuse_firing(&mut self, agent: &AgentRef, send: AcceptedSend) {
        self.count_firing(agent, &send);
        self.load.add(agent.agent_type(), send.request.len());
        self.commit_refusal(agent, &Message::of_stored(agent, send), cancelled());
    }

    /// Reads a schedule that has changed.
    pub(super) fn read_schedule(&mut self, agent: &AgentRef, name: &str) {
        let read = ReadRows::Schedule { agent: agent.clone(), name: name.into() };
        self.effects.push(Effect::ReadRows(read));
    }
}

//! Operators' commands: they cancel messages and schedules, and settle dead letters and stuck turns.

use super::{Leadership, turns::calls_of};
use crate::{
    callers::Acceptance,
    effect::{Effect, ReadRows},
    entries::Then,
    input::{OperatorCommand, Ticket},
    message::{Message, SendState},
};
use afdg_region_machine::{
    Op,
    op::{CommitTurn, FailAttempt, LetterVerdict, Next, SettleDeadLetter},
    table::{
        dead_letters::{DeadLetter, Side},
        inbox::{AcceptedSend, PastRun},
        recorded_turns::RecordedTurn,
        replies::TurnReply,
    },
};
use afdg_types::{AgentRef, GridError, MessageId, Origin, Reason};

impl<R> Leadership<R> {
    pub(super) fn operator(&mut self, ticket: Ticket, command: OperatorCommand) {
        match command {
            OperatorCommand::SettleDeadLetter(op) => {
                // Only the first command for a letter has an effect.
                self.effects.push(match self.inbox.start_settling(&op.agent, op.number) {
                    true => Effect::ReadRows(ReadRows::DeadLetter { ticket, op }),
                    false => Effect::OperatorDone { ticket, is_done: false },
                });
            }
            OperatorCommand::SettleStuck { agent, message_id, retry } => {
                let stuck = self.agents.stuck(&agent);
                if stuck.is_none_or(|stuck| stuck.message_id() != message_id) {
                    return self.effects.push(Effect::OperatorDone { ticket, is_done: false });
                }
                self.effects.push(Effect::ReadRows(ReadRows::RecordedTurn { ticket, agent, retry }));
            }
            OperatorCommand::CancelMessage { agent, message_id } => {
                self.effects.push(Effect::ReadRows(ReadRows::Send {
                    agent,
                    message_id,
                    ticket: Some(ticket),
                }));
            }
            OperatorCommand::RetryNow { agent, message_id } => self.retry_now(ticket, agent, message_id),
            OperatorCommand::Shift(step) => self.entries.push(Op::Shift(step), Then::Shifted { ticket }),
            OperatorCommand::Compact(op) => self.compact(ticket, op),
            OperatorCommand::RemoveTombstones(op) => self.remove_tombstones(ticket, op),
            OperatorCommand::SavePositions(op) => self.save_positions(ticket, op),
            OperatorCommand::MarkIdle(agents) => self.mark_idle(ticket, agents),
            OperatorCommand::PurgeReplies(ids) => self.purge_replies(ticket, ids),
            OperatorCommand::CollectGarbage => self.collect_garbage(ticket),
            OperatorCommand::CancelSchedule(op) => {
                let then = Then::ScheduleCancelled { agent: op.agent.clone(), name: op.name.clone(), ticket };
                self.entries.push(Op::CancelSchedule(op), then);
            }
        }
    }

    /// Retries or drops a dead letter, if it still exists.
    pub(super) fn settle_letter(
        &mut self,
        ticket: Ticket,
        op: SettleDeadLetter,
        letter: Option<Box<DeadLetter>>,
    ) {
        let is_retry = op.verdict == LetterVerdict::TryAgain;
        let received = letter.as_ref().filter(|letter| is_retry && letter.side == Side::Receiver);
        // If the message was sent again under its id, the letter remains until that has ended.
        let is_in_flight = received.is_some_and(|letter| self.callers.contains(letter.send.message_id));
        if letter.is_none() || is_in_flight || received.is_some_and(|letter| letter.is_erased()) {
            self.inbox.stop_settling(&op.agent, op.number);
            return self.effects.push(Effect::OperatorDone { ticket, is_done: false });
        }
        if let Some(letter) = received {
            // Until the message is in the inbox, a repeated one must not be taken for a new one.
            let held = self.holdings.add(&letter.send.origin, letter.send.request.len());
            self.callers.insert(
                letter.send.message_id,
                &op.agent,
                letter.send.digest,
                Acceptance::Proposed,
                held,
            );
        }
        let then = Then::LetterSettled { agent: op.agent.clone(), number: op.number, ticket };
        self.entries.push(Op::SettleDeadLetter(op), then);
    }

    /// Runs a stuck turn again, or ends it with an error. `turn` is the recorded turn, with its message if that is in the
    /// inbox.
    pub(super) fn settle_stuck(
        &mut self,
        ticket: Ticket,
        agent: AgentRef,
        retry: bool,
        turn: Option<Box<(RecordedTurn, Option<AcceptedSend>)>>,
    ) {
        let is_stuck = |turn: &RecordedTurn| {
            self.agents.stuck(&agent).is_some_and(|stuck| stuck.message_id() == turn.message_id)
        };
        let Some((turn, send)) = turn.map(|turn| *turn).filter(|(turn, _)| is_stuck(turn)) else {
            // Another command was faster.
            return self.effects.push(Effect::OperatorDone { ticket, is_done: false });
        };
        let send = send.as_ref().map(SendState::new);
        for bytes in self.agents.release_stuck(&agent) {
            self.load.add(agent.agent_type(), bytes);
        }
        self.callers.clear_stuck(turn.message_id, (!retry).then_some(ticket));
        if retry {
            self.run_again(&agent, turn, send);
            return self.effects.push(Effect::OperatorDone { ticket, is_done: true });
        }
        self.abandon(&agent, turn, send);
        self.start_next(&agent);
    }

    /// Ends a recorded turn with an error. Its changes to other agents remain, and its own effects are lost.
    fn abandon(&mut self, agent: &AgentRef, turn: RecordedTurn, send: Option<SendState>) {
        let why = turn.stuck.as_ref().map_or("", |stuck| &stuck.error);
        let message = format!(
            "the turn was stuck, and an administrator has ended it; the effects of its calls and actions remain: {why}"
        );
        let reply = TurnReply::failed(Reason::TurnAbandoned, message);
        let expires_at_s = self.admission.kept_until_s(self.now, turn.message_id);
        let (message_id, digest, bytes) = (turn.message_id, turn.digest, turn.request.len());
        self.load.add(agent.agent_type(), bytes);
        self.unblock(agent, send.as_ref().and_then(|send| send.sender.as_ref()), message_id);
        let (calls, now_ms, seed) = (calls_of(&turn, send.as_ref()), turn.now_ms, turn.seed);
        let overlaps = turn.overlaps;
        let message = Message::of_recorded(agent, turn, send);
        if message.send.is_some() {
            let parent = message.parent();
            let run = Some(Box::new(PastRun { parent, now_ms, seed, calls, version: None, overlaps }));
            let (agent, next, now_ms) = (agent.clone(), Next::GiveUp { expires_at_s }, self.now.wall_ms());
            return self.commit_failure(
                FailAttempt { agent, message_id, failure: reply, had_turn: true, next, now_ms, run },
                &message,
                None,
            );
        }
        self.agents.add_uncommitted(agent);
        let commit = CommitTurn {
            agent: agent.clone(),
            message_id,
            digest,
            expires_at_s,
            changes: Vec::new(),
            reply,
            recorded: true,
            accepted: false,
            sends: Vec::new(),
            schedules: Vec::new(),
            origin: Origin::EMPTY,
            publications: Vec::new(),
        };
        self.commit(commit, &message, None);
    }

    // --- cancelled messages ---

    /// Cancels the messages of a schedule that was cancelled, unless they have their turn or are for another agent.
    pub(super) fn cancel_messages_of_schedule(&mut self, agent: &AgentRef, name: &str) {
        // The newest first, because its turn may start once an earlier one is cancelled.
        for message_id in self.schedules.messages(agent, name) {
            let read = ReadRows::Send { agent: agent.clone(), message_id, ticket: None };
            self.effects.push(Effect::ReadRows(read));
        }
    }

    /// Cancels a message. `send` is the message if it is in the inbox. `ticket` is the operator's command, or `None` if the
    /// message's schedule was cancelled or its sender deleted.
    ///
    /// A call gets an error. A send becomes a dead letter, unless its schedule was cancelled. A running turn is stopped, and
    /// changes nothing, except that its calls may have changed other agents.
    pub(super) fn cancel_send(
        &mut self,
        agent: AgentRef,
        id: MessageId,
        ticket: Option<Ticket>,
        send: Option<AcceptedSend>,
    ) {
        if send
            .as_ref()
            .is_some_and(|send| self.callers.is_outdated(send) || self.suspensions.is_outdated(send))
        {
            let read = ReadRows::Send { agent, message_id: id, ticket };
            return self.effects.push(Effect::ReadRows(read));
        }
        let error = cancelled();
        if let Some(ticket) = ticket {
            if self.agents.stuck(&agent).is_some_and(|stuck| stuck.message_id() == id) {
                let read = ReadRows::RecordedTurn { ticket, agent, retry: false };
                return self.effects.push(Effect::ReadRows(read));
            }
            let may_give_up = self.inbox.may_give_up();
            let running = self.agents.running_of(&agent, id);
            // A cancelled send becomes a dead letter.
            if let Some(turn) = running.filter(|turn| turn.message.send.is_none() || may_give_up) {
                let (turn, calls) = (turn.number, turn.calls.values().cloned().collect());
                self.callers.set_operator(id, ticket);
                self.effects.push(Effect::StopTurn { turn, error });
                return self.cancel_calls(calls);
            }
            if let Some(call) = self.agents.remove_waiting_call(&agent, id) {
                self.callers.set_operator(id, ticket);
                return self.commit_refusal(&agent, &call, error);
            }
        }
        let message = match self.inbox.may_give_up() || ticket.is_none() {
            true => self.remove_waiting_send(&agent, id, send),
            false => None,
        };
        let Some(message) = message else {
            return self.effects.extend(ticket.map(|ticket| Effect::OperatorDone { ticket, is_done: false }));
        };
        let Some(ticket) = ticket else {
            self.unblock(&agent, message.sender(), message.id);
            self.accept_now(id);
            return self.commit_refusal(&agent, &message, error);
        };
        self.callers.set_operator(id, ticket);
        self.give_up(&agent, &message, error);
    }

    /// Removes a send that has no turn from wherever it waits. It counts as a message in flight from now on.
    fn remove_waiting_send(
        &mut self,
        agent: &AgentRef,
        id: MessageId,
        stored: Option<AcceptedSend>,
    ) -> Option<Message> {
        if let Some(message) = self.agents.remove_queued_send(agent, id) {
            return Some(message);
        }
        let message = self.agents.remove_held_send(agent, id).or_else(|| {
            let Some(send) = stored else { return self.inbox.withdraw_fired(agent, id) };
            let send = Some(send).filter(|send| self.inbox.remove_due(agent, id, send.due_ms))?;
            self.inbox.fired().remove(id);
            Some(Message::of_stored(agent, send))
        })?;
        self.load.add(agent.agent_type(), message.bytes());
        Some(message)
    }
}

/// The text of [`cancelled`].
pub(super) const CANCELLED: &str = "the message was cancelled and has had no effect";

/// Returns the error of a message that is cancelled before it has taken effect.
pub(super) fn cancelled() -> GridError {
    GridError::new(Reason::MessageCancelled, CANCELLED)
}

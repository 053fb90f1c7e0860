//! A call in a transaction holds its agent, and its turn ends as a part.

use crate::{
    agents::RunningTurn,
    entries::Then,
    input::{Arrival, TurnEnd},
    leadership::{
        Leadership,
        decision::{Changes, Decision},
        output::{Output, to_change, to_outgoing},
        turns::Concluded,
        views::message_view,
    },
    message::Message,
    overlay::Overlay,
    transactions::{HeldPart, Hold},
};
use afdg_region_machine::{
    Op,
    op::{KeepResult, PrepareTurn},
    table::{
        parts::{Part, PostponedEffects},
        replies::TurnReply,
    },
};
use afdg_types::{
    AgentRef, CallError, GridError, MessageId, MessageKind, Origin, Reason,
    limits::TRANSACTION_CALLS_MAX,
    planted::{Bug, planted},
    topics::is_system_type,
    transactions::{
        self, Attempt, ListedPart, PartAnswer, PartId, Verdict, check_chain, check_size, conflict,
    },
};
use bytes::Bytes;
use std::sync::Arc;

impl<R> Leadership<R> {
    /// Checks a new message if it is a call in a transaction.
    pub(in crate::leadership) fn check_joining(
        &self,
        arrival: &Arrival<R>,
        kind: MessageKind,
    ) -> Result<(), GridError> {
        let (Some(attempt), agent) = (&arrival.attempt, &arrival.agent) else { return Ok(()) };
        if kind != MessageKind::Handler || is_system_type(agent.agent_type()) {
            let text = format!(
                "a transaction can call only the methods of your own types, not {agent}/{}",
                arrival.method
            );
            return Err(GridError::new(Reason::RequestMalformed, text));
        }
        check_chain(&arrival.chain, agent)?;
        let hold = self.transactions.holds.get(agent).filter(|hold| hold.attempt.id == attempt.id);
        check_size(hold.map_or(0, |hold| hold.parts().len()) + 1, 0)
    }

    /// Returns the rows on which a call of the attempt runs. Holds the agent if it is the first one.
    pub(in crate::leadership) fn join_attempt(
        &mut self,
        agent: &AgentRef,
        attempt: &Arc<Attempt>,
    ) -> Overlay {
        if let Some(hold) = self.transactions.holds.get(agent) {
            return hold.overlay().clone();
        }
        let (is_local, overlay) =
            (self.transactions.attempts.add_local(attempt.id, agent), self.agents.overlay(agent));
        self.hold(agent, Hold::new(Arc::clone(attempt), is_local, self.now.elapsed(), overlay.clone()));
        overlay
    }

    pub(super) fn hold(&mut self, agent: &AgentRef, hold: Hold) {
        self.agents.set_holder(agent, Some(hold.attempt.id));
        self.transactions.holds.insert(agent, hold);
        self.settle_conflicts(agent);
    }

    /// A called turn has ended. `obstacle` is the reason if it has no result. `is_fatal` says that its error is that of a call
    /// which has ended the transaction.
    pub(super) fn finish_part(
        &mut self,
        agent: &AgentRef,
        attempt: &Attempt,
        mut turn: RunningTurn,
        end: TurnEnd,
        obstacle: Option<GridError>,
        is_fatal: bool,
    ) {
        // The rows may have changed under such a turn, so not even a failure to read them counts.
        let is_over = self.transactions.holds.of(agent, attempt.id).is_none();
        if let Some(error) = obstacle.or_else(|| is_over.then(attempt_is_over)) {
            return self.dismiss(agent, &turn.message, error);
        }
        let Concluded { decision, copies, trace, .. } = self.conclude(agent, &mut turn, end);
        match decision {
            Decision::Commit(changes) => {
                let origin = changes.origin(&turn, trace);
                let (part, reply) = self.part_of(agent, &turn, changes, copies, origin);
                self.prepare(agent, attempt, &turn, part, reply, is_fatal);
            }
            Decision::StorageFailed { why } => self.storage_failed(why),
            Decision::Reject(error) => self.reject(agent, &turn.message, error),
            Decision::Stuck { .. } | Decision::Retry(_) | Decision::Suspend(..) => {
                self.reject(agent, &turn.message, GridError::new(Reason::Internal, transactions::NO_STEPS));
            }
        }
    }

    fn part_of(
        &mut self,
        agent: &AgentRef,
        turn: &RunningTurn,
        changes: Changes,
        copies: Vec<KeepResult>,
        origin: Origin,
    ) -> (HeldPart, TurnReply) {
        let (id, handled) = (PartId(self.random.next_u64()), self.describe(&turn.message, Some(turn), false));
        if !changes.has_effects() {
            self.history.add_turn(agent, handled, &changes.output.reply, self.now);
            return (
                HeldPart { id, effects: None, writes: Vec::new(), bytes: 0, handled: None },
                changes.output.reply,
            );
        }
        let copy_bytes: usize = copies.iter().map(KeepResult::bytes).sum();
        let bytes = changes.effect_bytes() + copy_bytes + agent.as_str().len() + origin.bytes();
        let Changes { output: Output { reply, writes, sends, postponed, .. }, schedules, is_deletion } =
            changes;
        let (parent, now_ms) = (turn.message.parent(), self.now.wall_ms());
        let effects = PostponedEffects {
            changes: writes.iter().cloned().map(to_change).collect(),
            sends: sends.into_iter().map(|send| to_outgoing(send, parent, turn.now_ms, now_ms)).collect(),
            schedules,
            records: postponed,
            copies,
            is_deletion,
            origin,
        };
        let handled = Some((handled, reply.clone()));
        (HeldPart { id, effects: Some(Box::new(effects)), writes, bytes, handled }, reply)
    }

    /// Adds a part to its agent's hold, and answers the call once no change of leaders can release the agent.
    fn prepare(
        &mut self,
        agent: &AgentRef,
        attempt: &Attempt,
        turn: &RunningTurn,
        part: HeldPart,
        reply: TurnReply,
        is_fatal: bool,
    ) {
        let Some(hold) = self.transactions.holds.of(agent, attempt.id) else { return };
        let (is_response, (id, bytes)) =
            (matches!(reply, TurnReply::Response(_)), (turn.message.id, turn.message.bytes()));
        let has_changed_others =
            turn.listed().iter().any(ListedPart::has_effects) && !planted(Bug::CaughtRefusalKeepsChanges);
        let own =
            ListedPart { agent: agent.clone(), id: part.id, previous: hold.last_change(), bytes: part.bytes };
        // One more than the limit is enough to end the transaction.
        let parts = turn.listed().iter().take(TRANSACTION_CALLS_MAX).cloned().chain([own]).collect();
        let ends_transaction = is_fatal || !is_response && has_changed_others;
        let answer =
            transactions::encode(&PartAnswer { result: reply.into_result(), parts, ends_transaction });
        let op = (!hold.is_local).then(|| PrepareTurn {
            agent: agent.clone(),
            number: hold.parts().len() as u64,
            part: Part { attempt: attempt.clone(), id: part.id, effects: part.effects.clone() },
        });
        hold.add_part(part);
        hold.last_call = Some(message_view(&turn.message));
        match op {
            Some(op) => {
                if planted(Bug::AnswerBeforePart) {
                    self.answer(id, &answer);
                }
                self.entries
                    .push(Op::PrepareTurn(op), Then::PartStored { agent: agent.clone(), id, bytes, answer });
                if planted(Bug::RefusalReleases) && !is_response {
                    self.resolve(agent, attempt.id, &Verdict::Committed(Vec::new()), None);
                }
            }
            None => self.answer_part(agent, id, bytes, &answer),
        }
    }

    /// Answers the call `id`, whose request has this size.
    pub(in crate::leadership) fn answer_part(
        &mut self,
        agent: &AgentRef,
        id: MessageId,
        bytes: usize,
        answer: &Result<Bytes, CallError>,
    ) {
        self.load.remove(agent.agent_type(), bytes);
        self.answer(id, answer);
    }

    /// Ends a call without a part. Operators don't see this as an error, because the transaction is tried again.
    pub(super) fn dismiss(&mut self, agent: &AgentRef, message: &Message, error: GridError) {
        self.answer_part(agent, message.id, message.bytes(), &Err(error.into()));
    }
}

pub(super) fn attempt_is_over() -> GridError {
    conflict("the attempt has ended")
}

//! A participant learns the verdict, and its parts take effect or are dropped.
//!
//! Only the root's leader can release a participant: no timeout and no operator does. A resolution needs no handler and is
//! never refused, because all checks have preceded the parts.

use super::parts::attempt_is_over;
use crate::{
    callers::{accept, refuse},
    effect::Effect,
    entries::{CommittedEffects, Then},
    history::Handled,
    input::Ticket,
    leadership::{Leadership, turns::Obsolete},
    load::overloaded,
    schedules::cancelled_names,
    transactions::{HeldPart, Hold},
};
use afdg_region_machine::{
    Op,
    op::{KeepResult, PartEffects, ResolveTurns},
    table::{parts::PostponedEffects, replies::TurnReply},
};
use afdg_types::{
    AgentRef, MessageId,
    limits::REGION_IN_FLIGHT_MESSAGES_MAX,
    planted::{Bug, planted},
    transactions::{PartId, Verdict},
};
use bytes::Bytes;
use std::time::Duration;

/// A participant that is held for this long asks its root, in case it has missed the verdict.
const ASK_AFTER: Duration = Duration::from_millis(250);

/// The follow-up of [`ResolveTurns`].
#[derive(Debug, Default)]
pub(crate) struct Resolution {
    /// They are of one agent.
    pub parts: Vec<CommittedPart>,
    /// The response that waits for the operation.
    reply: Option<Ticket>,
}

/// A part whose effects are in the log.
#[derive(Debug)]
pub(crate) struct CommittedPart {
    pub effects: CommittedEffects,
    handled: Option<(Handled, TurnReply)>,
}

/// Parts on which their agents' next turns can build.
#[derive(Default)]
pub(super) struct TakenOver {
    pub effects: Vec<PartEffects>,
    /// One for each item of `effects`.
    pub committed: Vec<CommittedPart>,
    pub copies: Vec<KeepResult>,
    pub obsolete: Vec<Obsolete>,
}

impl<R> Leadership<R> {
    /// Lets the agents that are held for long ask their roots, and ends the reads that have waited for too long.
    pub(in crate::leadership) fn check_holds(&mut self) {
        self.ask_roots(self.now.elapsed().saturating_sub(ASK_AFTER));
        self.reads.agents_behind_parts().iter().for_each(|agent| self.wake_reads(agent));
    }

    pub(super) fn ask_roots(&mut self, held_since: Duration) {
        for (agent, attempt) in self.transactions.holds.start_asking(held_since) {
            match planted(Bug::PartsTimeOut) {
                true => self.resolve(&agent, attempt.id, &Verdict::Aborted, None),
                false => self.effects.push(Effect::AskVerdict { agent, attempt }),
            }
        }
    }

    /// A question has ended. Without a verdict, it is repeated with the next check.
    pub(in crate::leadership) fn verdict_learned(
        &mut self,
        agent: &AgentRef,
        attempt: MessageId,
        verdict: Option<Verdict>,
    ) {
        self.transactions.holds.stop_asking(agent, attempt);
        if let Some(verdict) = verdict {
            self.resolve(agent, attempt, &verdict, None);
        }
    }

    /// The root's leader, or a participant that has called this one, tells the verdict.
    pub(in crate::leadership) fn verdict_told(
        &mut self,
        agent: AgentRef,
        attempt: MessageId,
        verdict: &Verdict,
        reply_to: R,
    ) {
        let is_held = self.transactions.holds.of(&agent, attempt).is_some_and(|hold| !hold.is_local);
        match verdict {
            Verdict::Committed(parts) if !parts.is_empty() && is_held => {
                let ticket = self.transactions.replies.add(reply_to, Bytes::new());
                self.resolve(&agent, attempt, verdict, Some(ticket));
            }
            // An earlier resolution may be in flight, or a later leader may have the parts.
            Verdict::Committed(parts) if !parts.is_empty() && !planted(Bug::ResolvedWithoutLog) => {
                self.reply_after_proof(agent, reply_to, Bytes::new());
            }
            Verdict::Committed(_) | Verdict::Aborted => {
                self.effects.push(accept(reply_to));
                self.resolve(&agent, attempt, verdict, None);
            }
        }
    }

    /// Responds once an empty operation has proved that this leadership serves the agent.
    pub(super) fn reply_after_proof(&mut self, agent: AgentRef, reply_to: R, response: Bytes) {
        // A leader without a majority would collect all repeated messages.
        if self.transactions.replies.len() >= self.admission.scale().of(REGION_IN_FLIGHT_MESSAGES_MAX) {
            return self
                .effects
                .push(refuse(reply_to, overloaded("too many transactions wait for the region's log")));
        }
        let resolution =
            Resolution { parts: Vec::new(), reply: Some(self.transactions.replies.add(reply_to, response)) };
        self.entries.push(
            Op::ResolveTurns(ResolveTurns { agent, stored: 0, parts: Vec::new() }),
            Then::Resolved(resolution),
        );
    }

    /// Carries out the verdict of an attempt of another leadership. `reply` is sent once that is applied.
    pub(super) fn resolve(
        &mut self,
        agent: &AgentRef,
        attempt: MessageId,
        verdict: &Verdict,
        reply: Option<Ticket>,
    ) {
        let is_held = self.transactions.holds.of(agent, attempt).is_some_and(|hold| !hold.is_local);
        let Some(hold) = is_held.then(|| self.release(agent)).flatten() else {
            return self.dismiss_calls_of(agent, attempt);
        };
        let ((parts, called), mut taken) = (hold.into_parts(), TakenOver::default());
        let stored = parts.len() as u16;
        match verdict {
            Verdict::Committed(listed) if !listed.is_empty() => {
                self.take_over_parts(agent, parts, listed, &mut taken)
            }
            Verdict::Committed(_) => {}
            Verdict::Aborted => self.tell(called, attempt, verdict),
        }
        if stored > 0 || reply.is_some() {
            if !taken.committed.is_empty() {
                self.transactions.holds.begin_resolution(agent, attempt);
            }
            let op = ResolveTurns { agent: agent.clone(), stored, parts: std::mem::take(&mut taken.effects) };
            let resolution = Resolution { parts: std::mem::take(&mut taken.committed), reply };
            self.push_with_aftermath(Op::ResolveTurns(op), Then::Resolved(resolution), taken);
        }
        self.wake_reads(agent);
        self.start_next(agent);
    }

    /// Ends a hold, and the calls of its attempt that are still there. The caller has to start the agent's next turn.
    pub(super) fn release(&mut self, agent: &AgentRef) -> Option<Hold> {
        let hold = self.transactions.holds.remove(agent)?;
        self.agents.set_holder(agent, None);
        self.dismiss_calls_of(agent, hold.attempt.id);
        let running = self.agents.view(agent).and_then(|view| view.running()).map(|turn| turn.number);
        self.effects.extend(running.map(|turn| Effect::StopTurn { turn, error: attempt_is_over() }));
        Some(hold)
    }

    fn dismiss_calls_of(&mut self, agent: &AgentRef, attempt: MessageId) {
        for call in self.agents.remove_joining(agent, |_, other| other.id == attempt) {
            self.dismiss(agent, &call, attempt_is_over());
        }
    }

    /// Takes over the `listed` parts of an agent, so that its next turn can build on them.
    pub(super) fn take_over_parts(
        &mut self,
        agent: &AgentRef,
        parts: Vec<HeldPart>,
        listed: &[PartId],
        taken: &mut TakenOver,
    ) {
        let before = taken.effects.len();
        let deletes = |part: &HeldPart| {
            listed.contains(&part.id) && part.effects.as_ref().is_some_and(|one| one.is_deletion)
        };
        let last_deletion = parts.iter().rposition(deletes).unwrap_or(0);
        for (position, HeldPart { id, effects, writes, handled, .. }) in parts.into_iter().enumerate() {
            let Some(effects) =
                effects.filter(|_| listed.contains(&id) || planted(Bug::UnlistedPartsApplied))
            else {
                continue;
            };
            let PostponedEffects { changes, mut sends, schedules, records, copies, is_deletion, origin } =
                *effects;
            // A deletion ends the agent's sends to itself, and finds only those that are committed.
            sends.retain(|send| position >= last_deletion || send.to != *agent);
            let publications = self.place_postponed(agent, records, &mut sends);
            sends.iter_mut().for_each(|send| send.sent_ms = self.now.wall_ms());
            let number = self.agents.next_turn();
            self.schedules.expect(agent, &schedules);
            self.wake_waiters(agent, &writes);
            self.agents.write(agent, number, &writes);
            taken.copies.extend(copies);
            taken.obsolete.push(Obsolete {
                agent: agent.clone(),
                by: None,
                schedules: cancelled_names(&schedules),
                is_deletion,
            });
            let effects = self.expect_effects(agent, number, &sends, &schedules, &publications);
            taken.committed.push(CommittedPart { effects, handled });
            taken.effects.push(PartEffects {
                agent: agent.clone(),
                changes,
                sends,
                schedules,
                origin,
                publications,
            });
        }
        // The operation also has to follow the earlier turns of an agent that was only read, and to precede its later ones.
        if taken.effects.len() == before {
            self.agents.add_uncommitted(agent);
            taken
                .committed
                .push(CommittedPart { effects: self.expect_effects(agent, 0, &[], &[], &[]), handled: None });
            taken.effects.push(PartEffects::none(agent.clone()));
        }
    }

    /// Queues the operation that commits parts, and what has to be in the same entry.
    pub(super) fn push_with_aftermath(&mut self, op: Op, then: Then, taken: TakenOver) {
        self.entries
            .begin_group(!taken.copies.is_empty() || taken.obsolete.iter().any(Obsolete::needs_group));
        self.entries.push(op, then);
        self.keep_results(taken.copies);
        self.cancel_obsolete(&taken.obsolete);
    }

    /// A [`ResolveTurns`] is applied.
    pub(in crate::leadership) fn parts_resolved(
        &mut self,
        resolution: Resolution,
        first_sends: Vec<Option<u64>>,
    ) {
        if let Some(part) = resolution.parts.first() {
            self.transactions.holds.end_resolution(&part.effects.agent);
            self.wake_reads(&part.effects.agent);
        }
        self.parts_committed(resolution.parts, first_sends);
        if let Some((to, response)) =
            resolution.reply.and_then(|ticket| self.transactions.replies.take(ticket))
        {
            self.effects.push(Effect::Reply { to, result: Ok(response) });
        }
    }

    pub(super) fn parts_committed(&mut self, parts: Vec<CommittedPart>, first_sends: Vec<Option<u64>>) {
        for (CommittedPart { effects, handled }, first_send) in parts.into_iter().zip(first_sends) {
            if let Some((handled, reply)) = handled {
                self.history.add_turn(&effects.agent, handled, &reply, self.now);
            }
            self.effects_committed(effects, first_send);
        }
    }
}

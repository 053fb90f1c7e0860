//! An attempt begins, and is committed or aborted. Participants learn its verdict, or ask for it.

use super::resolution::{CommittedPart, TakenOver};
use crate::{
    agents::{Membership, RunningTurn},
    effect::Effect,
    entries::{CommittedTurn, Then},
    input::TurnEnd,
    leadership::{
        Leadership,
        commits::AfterTurn,
        decision::{self, Changes},
        turns::{Concluded, Obsolete},
    },
    overlay::TurnNumber,
};
use afdg_region_machine::{
    Op,
    op::{CommitTransaction, ForgetDecisions, KeepResult, PartEffects, ResolveTurns},
    table::{decisions::Decision, replies::TurnReply},
};
use afdg_types::{
    AgentRef, GridError, MessageId, TraceContext,
    limits::{TRANSACTION_ATTEMPT_MS_MAX, TRANSACTION_CALLS_MAX},
    planted::{Bug, planted},
    transactions::{self, Attempt, ListedPart, PartId, Verdict, agent_with_gap, conflict},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Acknowledged decisions are deleted when there are this many, and once per second.
const FORGET_AT_ONCE: usize = 256;

/// A transaction whose commit is in the log.
#[derive(Debug)]
pub(crate) struct CommittedTransaction {
    pub root: CommittedTurn,
    pub parts: Vec<CommittedPart>,
    reply: TurnReply,
    attempt: MessageId,
    decision: Option<Decision>,
    /// The participants of other leaderships that have no effects.
    readers: Vec<AgentRef>,
}

impl<R> Leadership<R> {
    /// A turn of a marked method is about to make its first call.
    pub(in crate::leadership) fn begin_attempt(&mut self, agent: &AgentRef, number: TurnNumber) {
        let id = self.new_message_id();
        let Some(turn) = self.agents.running(agent, number) else { return };
        let attempt = Arc::new(Attempt { id, root: agent.clone(), age: turn.message.age(self.now) });
        turn.transaction = Some(Box::new(Membership::new(Arc::clone(&attempt))));
        self.transactions.attempts.begin(id, number, self.now.elapsed());
        self.effects.push(Effect::AttemptBegun { turn: number, attempt });
        self.settle_conflicts(agent);
    }

    /// Returns a random id.
    pub(in crate::leadership) fn new_message_id(&mut self) -> MessageId {
        MessageId::from_router(self.now.wall_ms(), self.random.next_u128())
    }

    /// Stops the attempts that have exceeded their time limit.
    pub(in crate::leadership) fn stop_long_attempts(&mut self) {
        let since = self.now.elapsed().saturating_sub(Duration::from_millis(TRANSACTION_ATTEMPT_MS_MAX));
        let text = || format!("an attempt has taken more than {TRANSACTION_ATTEMPT_MS_MAX} ms");
        let long = self.transactions.attempts.running_since_before(since);
        self.effects.extend(long.map(|turn| Effect::StopTurn { turn, error: conflict(text()) }));
    }

    /// The root's turn has ended. `obstacle` is the reason if it has no result.
    pub(super) fn finish_root(
        &mut self,
        agent: &AgentRef,
        attempt: &Attempt,
        mut turn: RunningTurn,
        end: TurnEnd,
        obstacle: Option<GridError>,
    ) {
        // A call gets this error, but a send has to wait.
        let full_disk = self.admission.disk_full().filter(|_| end.needs_space && turn.message.send.is_some());
        if let Some(obstacle) = obstacle.or_else(|| gap_in(turn.listed())).or_else(|| full_disk.cloned()) {
            self.abort(attempt.id);
            return self.retry_root(agent, turn, end, obstacle);
        }
        match self.conclude(agent, &mut turn, end) {
            Concluded { decision: decision::Decision::Commit(changes), copies, trace, .. }
                if matches!(changes.output.reply, TurnReply::Response(_))
                    && (changes.has_effects() || turn.listed().iter().any(ListedPart::has_effects)) =>
            {
                self.commit_transaction(agent, attempt.id, &turn, changes, trace, copies);
            }
            // All participants are still held, so the result is correct at this moment.
            concluded => {
                self.follow_local_turns(agent, turn.listed());
                self.abort(attempt.id);
                self.carry_out(agent, &turn, concluded);
            }
        }
    }

    /// Ends an attempt without any effects.
    fn abort(&mut self, attempt: MessageId) {
        let (mut called, local) = self.transactions.attempts.end_turn(attempt);
        self.transactions.attempts.end(attempt);
        for agent in &local {
            called.extend(self.release(agent).into_iter().flat_map(|hold| hold.into_parts().1));
        }
        self.tell(called.into_iter().filter(|agent| !local.contains(agent)), attempt, &Verdict::Aborted);
        local.iter().for_each(|agent| self.start_next(agent));
    }

    /// Lets the root's next operation depend on the uncommitted turns whose effects its local participants have read.
    fn follow_local_turns(&mut self, root: &AgentRef, listed: &[ListedPart]) {
        let is_needed = |agent: &&AgentRef| {
            self.agents.has_uncommitted(agent)
                && self.transactions.holds.get(agent).is_some_and(|hold| hold.is_local)
        };
        let agents: BTreeSet<_> = listed.iter().map(|part| &part.agent).filter(is_needed).collect();
        if !agents.is_empty() && !planted(Bug::RefusalOvertakes) {
            let parts = agents.into_iter().cloned().map(PartEffects::none).collect();
            let op = ResolveTurns { agent: root.clone(), stored: 0, parts };
            self.entries.push(Op::ResolveTurns(op), Then::Resolved(Default::default()));
        }
    }

    fn commit_transaction(
        &mut self,
        agent: &AgentRef,
        attempt: MessageId,
        turn: &RunningTurn,
        changes: Changes,
        trace: Option<TraceContext>,
        copies: Vec<KeepResult>,
    ) {
        let (_, local) = self.transactions.attempts.end_turn(attempt);
        let mut listed: BTreeMap<&AgentRef, Vec<PartId>> = BTreeMap::new();
        for part in turn.listed() {
            listed.entry(&part.agent).or_default().extend(part.has_effects().then_some(part.id));
        }
        let mut taken = TakenOver::default();
        for participant in &local {
            let parts = self.release(participant).map(|hold| hold.into_parts().0).unwrap_or_default();
            if let Some(ids) = listed.remove(participant) {
                self.take_over_parts(participant, parts, &ids, &mut taken);
            }
        }
        let remote = listed.into_iter().map(|(agent, ids)| (agent.clone(), ids));
        let (readers, participants): (Vec<_>, Vec<_>) = remote.partition(|(_, ids)| ids.is_empty());
        let decision = (!participants.is_empty()).then_some(Decision { attempt, participants });
        for (agent, ids) in
            decision.iter().flat_map(|one| &one.participants).filter(|_| planted(Bug::ResolveBeforeCommit))
        {
            self.tell([agent.clone()], attempt, &Verdict::Committed(ids.clone()));
        }

        taken.obsolete.push(Obsolete::after(agent, turn.message.id, &changes));
        taken.copies.extend(copies);
        let origin = changes.origin(turn, trace);
        let commit = self.take_over(agent, turn, changes, origin);
        let handled = self.describe(&turn.message, Some(turn), false);
        let committed = CommittedTransaction {
            root: self.expect_commit(&commit, &turn.message, turn.number, handled),
            parts: std::mem::take(&mut taken.committed),
            reply: commit.reply.clone(),
            attempt,
            decision: decision.clone(),
            readers: readers.into_iter().map(|(agent, _)| agent).collect(),
        };
        let op = CommitTransaction { turn: commit, parts: std::mem::take(&mut taken.effects), decision };
        self.push_with_aftermath(
            Op::CommitTransaction(Box::new(op)),
            Then::TransactionCommitted(Box::new(committed)),
            taken,
        );
        local.iter().for_each(|agent| self.start_next(agent));
    }

    /// The commit of a transaction is applied. Until now, no participant of another leadership could be released, not even
    /// one that was only read: others could have changed it, and then have read the root without the transaction's effects.
    pub(in crate::leadership) fn transaction_committed(
        &mut self,
        committed: CommittedTransaction,
        first_send: Option<u64>,
        first_sends: Vec<Option<u64>>,
    ) {
        let CommittedTransaction { root, parts, reply, attempt, decision, readers } = committed;
        self.transactions.attempts.end(attempt);
        // Before the reply, so that the caller's next transaction finds the participants free.
        if let Some(decision) = decision {
            afdg_types::sometimes!("transaction: is decided");
            self.announce(root.effects.agent.clone(), decision);
        }
        self.tell(readers, attempt, &Verdict::Committed(Vec::new()));
        self.turn_committed(root, first_send, AfterTurn::Ended(reply));
        self.parts_committed(parts, first_sends);
    }

    /// Tells the participants a committed decision, until they have acknowledged it.
    pub(super) fn announce(&mut self, root: AgentRef, decision: Decision) {
        self.transactions.attempts.decide(root, &decision);
        let Decision { attempt, participants } = decision;
        self.effects.extend(participants.into_iter().map(|(agent, parts)| Effect::Resolve {
            agent,
            attempt,
            parts,
        }));
    }

    pub(in crate::leadership) fn participant_resolved(&mut self, agent: &AgentRef, attempt: MessageId) {
        if self.transactions.attempts.acknowledge(attempt, agent) >= FORGET_AT_ONCE {
            self.forget_decisions();
        }
    }

    pub(in crate::leadership) fn forget_decisions(&mut self) {
        let attempts = self.transactions.attempts.take_acknowledged();
        if !attempts.is_empty() {
            self.entries.push(Op::ForgetDecisions(ForgetDecisions { attempts }), Then::Nothing);
        }
    }

    /// A participant asks how an attempt has ended.
    pub(in crate::leadership) fn verdict_asked(&mut self, root: AgentRef, attempt: MessageId, reply_to: R) {
        let attempts = &self.transactions.attempts;
        let verdict = match attempts.decided_parts(attempt) {
            Some(parts) => Some(Verdict::Committed(parts.to_vec())),
            None => (!attempts.is_undecided(attempt)).then_some(Verdict::Aborted),
        };
        match transactions::encode(&verdict) {
            // A later leader may run the attempt, or may have committed it.
            Ok(response) if verdict == Some(Verdict::Aborted) && !planted(Bug::VerdictWithoutLog) => {
                afdg_types::sometimes!("transaction: an abort is presumed");
                self.reply_after_proof(root, reply_to, response);
            }
            result => self.effects.push(Effect::Reply { to: reply_to, result }),
        }
    }
}

/// Returns the conflict if a turn has read a part that would not take effect. A longer list is incomplete, and fails anyway.
fn gap_in(listed: &[ListedPart]) -> Option<GridError> {
    let is_checked = listed.len() <= TRANSACTION_CALLS_MAX && !planted(Bug::GapInParts);
    let agent = agent_with_gap(listed).filter(|_| is_checked)?;
    afdg_types::sometimes!("transaction: a repeated call ends an attempt");
    Some(conflict(format!("a call to {agent} has had two turns, because its first answer was lost")))
}

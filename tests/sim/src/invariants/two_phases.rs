//! A remote part takes effect exactly if a committed decision lists it. Until then, nothing else changes its agent, and the
//! decision remains. No participant is released before its transaction is decided.
//!
//! Clients notice a breach only if a fault or another transaction follows within milliseconds. The logs always show it.

use crate::events::Events;
use afdg_region_machine::{
    Op, OpOutcome,
    op::{CommitTransaction, PartEffects, PrepareTurn, ResolveTurns},
    table::decisions::Decision,
};
use afdg_types::{AgentRef, MessageId, transactions::PartId};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct TwoPhases {
    holds: BTreeMap<AgentRef, Hold>,
    /// The attempts that have released a participant.
    released: BTreeSet<MessageId>,
    /// The grid has parts and decisions whose operations were not seen.
    is_restored: bool,
}

struct Hold {
    attempt: MessageId,
    stored: Vec<PartId>,
    /// Number of the parts that a decision lists.
    listed: usize,
}

impl TwoPhases {
    /// Checks the operations of an entry that the first replica has just applied.
    pub fn applied(&mut self, ops: &[(Op, OpOutcome)], events: &Events) {
        for (op, outcome) in ops {
            self.is_restored |= matches!(op, Op::Restore(_));
            if !self.is_restored
                && let Err(error) = self.check(op, outcome)
            {
                events.violation("two phases", format_args!("{error}"));
            }
        }
    }

    fn check(&mut self, op: &Op, outcome: &OpOutcome) -> Result<()> {
        match (op, outcome) {
            (Op::CommitTurn(turn), OpOutcome::Committed { .. }) if !turn.changes.is_empty() => {
                self.check_free(&turn.agent)
            }
            (Op::PrepareTurn(op), OpOutcome::Recorded) => self.prepare(op),
            (Op::CommitTransaction(op), OpOutcome::TransactionCommitted { .. }) => self.commit(op),
            (Op::ResolveTurns(op), OpOutcome::Resolved { .. }) if op.stored > 0 => self.resolve(op),
            (Op::ForgetDecisions(op), OpOutcome::Done { .. }) => {
                op.attempts.iter().try_for_each(|(_, attempt)| self.check_resolved(*attempt))
            }
            _ => Ok(()),
        }
    }

    fn check_free(&self, agent: &AgentRef) -> Result<()> {
        ensure!(!self.holds.contains_key(agent), "{agent} has a turn while another transaction holds it");
        Ok(())
    }

    fn check_resolved(&self, attempt: MessageId) -> Result<()> {
        let waits = self.holds.values().any(|hold| hold.attempt == attempt && hold.listed > 0);
        ensure!(!waits, "the decision of {attempt} is deleted before its parts have taken effect");
        Ok(())
    }

    fn prepare(&mut self, PrepareTurn { agent, number, part }: &PrepareTurn) -> Result<()> {
        if *number == 0 {
            self.check_free(agent)?;
        }
        let hold = Hold { attempt: part.attempt.id, stored: Vec::new(), listed: 0 };
        self.holds.entry(agent.clone()).or_insert(hold).stored.push(part.id);
        Ok(())
    }

    fn commit(&mut self, op: &CommitTransaction) -> Result<()> {
        self.check_free(&op.turn.agent)?;
        op.parts.iter().try_for_each(|part| self.check_free(&part.agent))?;
        let Some(Decision { attempt, participants }) = &op.decision else { return Ok(()) };
        ensure!(!self.released.contains(attempt), "{attempt} is decided after it has released an agent");
        for (agent, listed) in participants {
            let hold =
                self.holds.get_mut(agent).filter(|hold| listed.iter().all(|id| hold.stored.contains(id)));
            hold.with_context(|| format!("{attempt} lists a part of {agent} that is not stored"))?.listed =
                listed.len();
        }
        Ok(())
    }

    fn resolve(&mut self, ResolveTurns { agent, parts, .. }: &ResolveTurns) -> Result<()> {
        let Hold { attempt, listed, .. } =
            self.holds.remove(agent).with_context(|| format!("{agent} is released, but was not held"))?;
        self.released.insert(attempt);
        let applied = parts.iter().filter(|part| **part != PartEffects::none(agent.clone())).count();
        ensure!(applied == listed, "{applied} parts of {agent} take effect, and {attempt} lists {listed}");
        Ok(())
    }
}

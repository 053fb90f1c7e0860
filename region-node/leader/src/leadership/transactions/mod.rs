//! Transactions: trees of turns whose effects are postponed until the first one, the *root*, is committed.
//!
//! This is two-phase commit with presumed abort (C. Mohan, B. Lindsay, R. Obermarck: "Transaction Management in the R*
//! Distributed Database Management System", 1986). See docs/internals/adr/0073-transactions.md.
//!
//! | file | rules |
//! | --- | --- |
//! | `roots` | an attempt begins, and is committed or aborted; participants ask for its verdict |
//! | `parts` | a called turn holds its agent, and ends as a part |
//! | `resolution` | a participant learns the verdict, and its parts take effect or are dropped |
//! | `reads` | a read waits for parts |
//! | `conflicts` | which calls wait, and when a root runs again |

mod conflicts;
mod parts;
mod reads;
mod resolution;
mod roots;

pub(crate) use resolution::{CommittedPart, Resolution};
pub(crate) use roots::CommittedTransaction;

use super::Leadership;
use crate::{
    agents::RunningTurn,
    effect::Effect,
    input::{CalledParts, RunFailure, Signal, TurnEnd},
    overlay::TurnNumber,
    transactions::{Hold, StoredPart},
};
use afdg_agent::host::TurnOutput;
use afdg_region_machine::table::decisions::Decision;
use afdg_types::{AgentRef, CallError, GridError, MessageId, Reason, Retry, transactions::Verdict};
use std::sync::Arc;

impl<R> Leadership<R> {
    /// Holds the agents with stored parts, and continues to resolve the decisions. Must precede all turns.
    pub(super) fn take_over_transactions(
        &mut self,
        parts: Vec<StoredPart>,
        decisions: Vec<(AgentRef, Decision)>,
    ) {
        for StoredPart { agent, attempt, part } in parts {
            afdg_types::sometimes!("transaction: a new leader holds an agent");
            let id = attempt.id;
            if self.transactions.holds.get(&agent).is_none() {
                self.hold(
                    &agent,
                    Hold::new(Arc::new(attempt), false, self.now.elapsed(), Default::default()),
                );
            }
            if let Some(hold) = self.transactions.holds.of(&agent, id) {
                hold.add_part(part);
            }
        }
        self.ask_roots(self.now.elapsed());
        for (root, decision) in decisions {
            afdg_types::sometimes!("transaction: a new leader resolves a decision");
            self.announce(root, decision);
        }
    }

    /// Notes whom a turn has called, so that an abort can follow the calls.
    pub(super) fn note_called(&mut self, agent: &AgentRef, number: TurnNumber, callee: &AgentRef) {
        let attempt = self.agents.running(agent, number).and_then(|turn| Some(turn.attempt()?.id));
        let Some(attempt) = attempt else { return };
        match self.transactions.holds.of(agent, attempt) {
            Some(hold) => hold.add_called(callee),
            None => self.transactions.attempts.add_called(attempt, callee),
        }
    }

    /// Handles the end of a turn that belongs to an attempt.
    pub(super) fn finish_in_transaction(
        &mut self,
        agent: &AgentRef,
        mut turn: RunningTurn,
        mut end: TurnEnd,
    ) {
        let called = end.notes.as_mut().map(|notes| std::mem::take(&mut notes.called)).unwrap_or_default();
        let CalledParts { parts, fatal } = called;
        let Some(membership) = turn.transaction.as_mut() else { return };
        membership.listed = parts;
        let (attempt, obstacle, is_fatal) =
            (Arc::clone(&membership.attempt), obstacle_of(&end), fatal.is_some());
        if let Some(error) = fatal {
            end.result = match error {
                CallError::Agent(refusal) => Ok(refused(refusal)),
                CallError::Grid(error) => Err(RunFailure::Stopped(error)),
            };
        }
        match turn.message.attempt().is_some() {
            true => self.finish_part(agent, &attempt, turn, end, obstacle, is_fatal),
            false => self.finish_root(agent, &attempt, turn, end, obstacle),
        }
    }

    /// Tells participants a verdict once. Those that miss it ask.
    fn tell(
        &mut self,
        participants: impl IntoIterator<Item = AgentRef>,
        attempt: MessageId,
        verdict: &Verdict,
    ) {
        let signal =
            |agent| Effect::Signal { agent, message_id: attempt, signal: Signal::Resolve(verdict.clone()) };
        self.effects.extend(participants.into_iter().map(signal));
    }
}

/// Returns the error for which a turn has no result, if another attempt may not meet it.
fn obstacle_of(end: &TurnEnd) -> Option<GridError> {
    match &end.result {
        Err(RunFailure::NoCode(error)) => Some(error.clone()),
        Err(RunFailure::Stopped(error)) => (error.reason == Reason::TransactionConflict
            || error.retry() != Retry::Never)
            .then(|| error.clone()),
        _ => None,
    }
}

fn refused(refusal: afdg_types::AgentError) -> TurnOutput {
    let (writes, sends, schedules, records) = Default::default();
    TurnOutput { reply: Err(refusal), writes, sends, schedules, records, suspension: None }
}

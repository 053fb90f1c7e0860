//! Derives from a plan what its request must do, and compares the answer with that.

use super::{
    TURNS_MAX,
    v1::{Plan, Seen},
};
use crate::serializability::{Outcome, Read, Transaction};
use afdg_agent::CallError;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;

/// A plan that a client has sent.
pub struct Request {
    transaction: Transaction,
    responds: bool,
    /// For the number of each turn: its list, and how many of the request's own values it has to see at least.
    turns: BTreeMap<u64, (String, u64)>,
    /// The lists of all turns that may append before the request ends.
    written: Vec<String>,
}

/// The effects of a turn and of its calls.
#[derive(Clone, Default)]
struct Effects {
    appends: Vec<(String, u64)>,
    sends: Vec<(String, u64)>,
}

enum End {
    Responds(Effects),
    Refuses,
    /// The turn has refused after it has changed other agents, which no caller can catch.
    EndsAll,
}

impl Request {
    pub fn new(plan: &Plan, called: u64) -> Self {
        let (reads, appends, sends) = Default::default();
        let number = plan.number / TURNS_MAX;
        let transaction = Transaction { number, called, outcome: Outcome::Unknown, reads, appends, sends };
        let mut request = Self { transaction, responds: false, turns: BTreeMap::new(), written: Vec::new() };
        // The values of other plans are appended by no transaction, so the checker reports any of them.
        if let End::Responds(Effects { appends, sends }) = request.follow(plan, &[]) {
            (request.responds, request.transaction.appends, request.transaction.sends) =
                (true, appends, sends);
        }
        request
    }

    /// `earlier` are the lists to which turns have appended that have certainly run before.
    fn follow(&mut self, plan: &Plan, earlier: &[String]) -> End {
        let list = plan.agent();
        let own = earlier.iter().filter(|other| **other == list).count();
        self.turns.insert(plan.number, (list.clone(), own as u64));
        self.written.extend(plan.appends.then(|| list.clone()));
        let (mut effects, mut is_refused) = (Effects::default(), false);
        for calls in &plan.calls {
            let lists = effects.appends.iter().map(|(list, _)| list.clone());
            let earlier: Vec<_> = earlier.iter().cloned().chain(lists).collect();
            for end in calls.plans.iter().map(|plan| self.follow(plan, &earlier)).collect::<Vec<_>>() {
                match end {
                    End::Responds(Effects { appends, sends }) => {
                        effects.appends.extend(appends);
                        effects.sends.extend(sends);
                    }
                    End::Refuses => is_refused |= !plan.catches,
                    End::EndsAll => return End::EndsAll,
                }
            }
            if is_refused {
                break;
            }
        }
        if is_refused || plan.refuses {
            return if effects.appends.is_empty() && effects.sends.is_empty() {
                End::Refuses
            } else {
                End::EndsAll
            };
        }
        effects.appends.extend(plan.appends.then_some((list, plan.number)));
        effects.sends.extend(plan.sends.iter().map(|send| (send.agent(), send.number)));
        End::Responds(effects)
    }

    /// Returns the transaction of a request whose outcome is unknown.
    pub fn unanswered(self) -> Transaction {
        self.transaction
    }

    /// Returns `true` if the first turn responds, and `false` if it refuses.
    pub fn responds(&self) -> bool {
        self.responds
    }

    /// Returns the transaction of a request that the grid has accepted as a send. It has to take effect at some time.
    pub fn accepted(self) -> Transaction {
        Transaction { outcome: Outcome::Committed(u64::MAX), ..self.transaction }
    }

    /// Returns the transaction of a request that the grid has ended without any effect.
    pub fn rejected(self, ended: u64) -> Transaction {
        Transaction { outcome: Outcome::Refused(ended), ..self.transaction }
    }

    /// Returns the transaction of a request that a handler has answered. Fails if the answer contradicts the plan.
    pub fn answered(mut self, answer: Result<Seen, CallError>, ended: u64) -> Result<Transaction> {
        let number = self.transaction.number;
        ensure!(answer.is_ok() == self.responds, "transaction {number} has not ended as planned: {answer:?}");
        let seen = answer.or_else(|error| Seen::of_refusal(&error).ok_or(error));
        for sight in seen.with_context(|| format!("transaction {number} has failed"))?.sights {
            let (list, own_min) = self.turns.get(&sight.number).context("a turn is not in the plan")?.clone();
            let own_max = self.written.iter().filter(|other| **other == list).count() as u64;
            ensure!(
                (own_min..=own_max).contains(&sight.own),
                "transaction {number} has seen {} of its own values in {list}, not {own_min} to {own_max}",
                sight.own
            );
            self.transaction.reads.push(Read { list, length: sight.length as usize, digest: sight.digest });
        }
        let outcome = if self.responds { Outcome::Committed(ended) } else { Outcome::Refused(ended) };
        Ok(Transaction { outcome, ..self.transaction })
    }
}

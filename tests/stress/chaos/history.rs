//! The recorded calls and answers of each agent.

use crate::chaos::caller::{Called, Outcome};
use afdg_tests::linearizability::{History, Model, Operation};
use parking_lot::Mutex;
use rand::{RngExt, rngs::StdRng};
use std::collections::BTreeMap;

/// The histories of all agents of one workload.
pub struct Book<M: Model> {
    agents: Mutex<BTreeMap<String, History<M>>>,
    /// The agents that clients currently call.
    current: Mutex<Vec<Current>>,
    limits: Limits,
}

#[derive(Clone, Copy)]
pub struct Limits {
    /// Prefix of the agents' names.
    pub name: &'static str,
    /// Number of agents that clients call at a time.
    pub agents: usize,
    /// Maximum number of operations per agent. Then another agent replaces it, because short histories are
    /// quick to check.
    pub operations_max: usize,
    /// Maximum number of operations with an unknown outcome per agent. Each may double the time of a check.
    pub unknown_max: usize,
}

#[derive(Default)]
struct Current {
    generation: usize,
    operations: usize,
    unknown: usize,
}

impl<M: Model> Book<M> {
    pub fn new(limits: Limits) -> Self {
        let current = (0..limits.agents).map(|_| Current::default()).collect();
        Self { agents: Mutex::default(), current: Mutex::new(current), limits }
    }

    /// Returns a random agent for the next call. Replaces agents that have reached a limit.
    pub fn agent(&self, random: &mut StdRng) -> String {
        let place = random.random_range(0..self.limits.agents);
        let mut current = self.current.lock();
        let now = &mut current[place];
        if now.operations >= self.limits.operations_max || now.unknown >= self.limits.unknown_max {
            *now = Current { generation: now.generation + 1, ..Current::default() };
        }
        now.operations += 1;
        format!("{}-{place}-{}", self.limits.name, now.generation)
    }

    /// Records an operation. `answer` extracts from the response what the model predicts.
    pub fn note<A>(
        &self,
        agent: &str,
        client: u32,
        op: M::Op,
        called: &Called<A>,
        answer: impl Fn(&A) -> M::Answer,
    ) {
        let answered = match &called.outcome {
            Outcome::Answered(response) => Some((called.ended, answer(response))),
            Outcome::Unknown if !M::is_read(&op) => {
                self.count_unknown(agent);
                None
            }
            // The call had no effect, or was a read without an answer.
            Outcome::Unknown | Outcome::NoEffect => return,
        };
        let operation = Operation { client, op, called: called.called, answered };
        self.agents.lock().entry(agent.to_owned()).or_default().push(operation);
    }

    fn count_unknown(&self, agent: &str) {
        for (place, now) in self.current.lock().iter_mut().enumerate() {
            if agent == format!("{}-{place}-{}", self.limits.name, now.generation) {
                now.unknown += 1;
            }
        }
    }

    pub fn name(&self) -> &'static str {
        self.limits.name
    }

    pub fn agents(&self) -> Vec<String> {
        self.agents.lock().keys().cloned().collect()
    }

    pub fn histories(&self) -> BTreeMap<String, History<M>> {
        self.agents.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_tests::linearizability::{Counter, CounterOp};
    use rand::SeedableRng;

    #[test]
    fn an_agent_with_many_operations_or_unknown_outcomes_is_left_for_another() {
        let limits = Limits { name: "n", agents: 1, operations_max: 3, unknown_max: 1 };
        let book = Book::<Counter>::new(limits);
        let mut random = StdRng::seed_from_u64(1);
        let names: Vec<_> = (0..4).map(|_| book.agent(&mut random)).collect();
        assert_eq!(names, ["n-0-0", "n-0-0", "n-0-0", "n-0-1"]);
        let unknown = Called::<i64> { called: 1, ended: 2, outcome: Outcome::Unknown };
        book.note("n-0-1", 0, CounterOp::Add(1), &unknown, |value| *value);
        book.note("n-0-1", 0, CounterOp::Get, &unknown, |value| *value);
        assert_eq!(book.agent(&mut random), "n-0-2");
        let histories = book.histories();
        assert_eq!(histories["n-0-1"].len(), 1, "a read without an answer tells nothing");
    }
}

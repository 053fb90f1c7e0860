//! Draws random plans.

use super::{
    LEFT, RIGHT, TURNS_MAX,
    v1::{Calls, Plan},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

/// A plan begins no further calls once it has this many turns.
const TURNS_TARGET: u64 = 5;

/// Draws the plans of one client.
pub struct Planner {
    random: StdRng,
    lists: Vec<String>,
    /// The methods of the first turn: the one that writes, and the one that reads.
    roots: (&'static str, &'static str),
    /// The number of the next turn.
    next: u64,
    /// A list that the last plan has changed through a call, and that the next one reads.
    changed: Option<String>,
}

impl Planner {
    /// Each client needs another number.
    pub fn new(client: u32, seed: u64) -> Self {
        let (random, next) = (StdRng::seed_from_u64(seed), u64::from(client + 1) << 32);
        Self { random, lists: Vec::new(), roots: ("Transact", "Snapshot"), next, changed: None }
    }

    /// Lets the plans use ordinary calls instead of transactions.
    pub fn without_transactions(self) -> Self {
        Self { roots: ("Run", "Look"), ..self }
    }

    /// Returns the names of `count` lists. Those of different generations are different.
    pub fn lists(generation: u64, count: u64) -> Vec<String> {
        (0..count)
            .map(|number| format!("{}/{generation}-{number}", [LEFT, RIGHT][number as usize % 2]))
            .collect()
    }

    /// Returns the next plan, which uses some of the `lists`.
    pub fn draw(&mut self, lists: Vec<String>) -> Plan {
        (self.lists, self.next) = (lists, self.next.next_multiple_of(TURNS_MAX));
        let plan = match self.changed.take().filter(|list| self.lists.contains(list)) {
            Some(list) => Plan { number: self.number(), ..Plan::of(&list, "Look") },
            None => self.any_plan(),
        };
        let called = plan.calls.iter().flat_map(|calls| &calls.plans).find(|called| called.appends);
        self.changed = called.map(Plan::agent).filter(|_| self.chance(50));
        plan
    }

    /// Returns `true` if the next plan reads what the last one has changed. It should follow at once, because a participant
    /// learns of a commit later than the client.
    pub fn looks_back(&self) -> bool {
        self.changed.is_some()
    }

    fn any_plan(&mut self) -> Plan {
        let (writing, reading) = self.roots;
        match self.random.random_range(0..20) {
            0..=2 => Plan { appends: true, ..self.turn("Run", &[]) },
            3..=6 => self.turn("Look", &[]),
            7..=9 => self.tree(reading, true, &[]),
            // An ordinary turn calls the transaction. It is recorded, and has a list of its own.
            10 => {
                let number = self.number();
                let calls = vec![Calls { plans: vec![self.tree(writing, false, &[])] }];
                Plan { number, calls, ..Plan::of(&format!("caller-{number}"), "Run") }
            }
            _ => self.tree(writing, false, &[]),
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    /// Returns a turn that only reads, on a list that is not in the call chain.
    fn turn(&mut self, method: &str, chain: &[String]) -> Plan {
        let free: Vec<_> = self.lists.iter().filter(|list| !chain.contains(list)).collect();
        let plan = Plan::of(free.choose(&mut self.random).expect("the chain leaves a list"), method);
        Plan { number: self.number(), ..plan }
    }

    fn leaf(&mut self, method: &str, only_reads: bool, chain: &[String]) -> Plan {
        let mut plan = self.turn(method, chain);
        plan.appends = !only_reads && self.chance(70);
        (plan.refuses, plan.catches) = (self.chance(8), self.chance(60));
        plan.takes_ms = if self.chance(10) { self.random.random_range(1..40) } else { 0 };
        if !only_reads && self.chance(10) {
            plan.sends.push(Plan { appends: true, ..self.turn("Run", &[]) });
        }
        plan
    }

    fn tree(&mut self, method: &str, only_reads: bool, chain: &[String]) -> Plan {
        let mut plan = self.leaf(method, only_reads, chain);
        let chain = [chain, &[plan.agent()]].concat();
        while chain.len() < self.lists.len()
            && self.next % TURNS_MAX < TURNS_TARGET
            && (plan.calls.is_empty() || self.chance(40))
        {
            let mut plans = Vec::new();
            for index in 0..if self.chance(30) { 2 } else { 1 } {
                let only_reads = only_reads || self.chance(15);
                let marked = if only_reads { self.roots.1 } else { self.roots.0 };
                let method = if self.chance(15) { marked } else { ["Run", "Look"][usize::from(only_reads)] };
                // Two parallel calls with calls of their own could wait for each other.
                plans.push(match index == 0 && self.chance(30) {
                    true => self.tree(method, only_reads, &chain),
                    false => self.leaf(method, only_reads, &chain),
                });
            }
            plan.calls.push(Calls { plans });
        }
        plan
    }
}

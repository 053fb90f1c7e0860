//! Explores every order of the steps of shifts, by a breadth-first search over the [model].
//!
//! ```text
//! cargo run -p afdg-tests --bin afdg-stress -- shifts
//! ```

mod model;
mod rules;

use crate::planted::BugOption;
use anyhow::{Result, anyhow};
use clap::Args;
use model::{Action, Limits, State};
use rules::Rules;
use std::{
    collections::{HashMap, hash_map::Entry},
    process::ExitCode,
};

/// Explores all orders of the steps of shifts among three regions, with lost data. Exits with 0 only without a violation.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Number of shifts.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=3))]
    shifts: u8,
    /// Number of times that a region falls back to one of its earlier states. With 0, steps and routes are delayed
    /// beyond the end of their shift instead.
    #[arg(long, default_value_t = 0)]
    fallbacks: u8,
    #[command(flatten)]
    bug: BugOption,
}

/// The states in the order of their discovery.
#[derive(Default)]
struct Graph {
    states: Vec<State>,
    numbers: HashMap<State, usize>,
    /// The last step on a shortest way to each state.
    came_from: Vec<Option<(usize, Action)>>,
    /// For each state, those that lead to it without a new shift or a fault.
    earlier: Vec<Vec<usize>>,
}

pub fn main(arguments: &Arguments) -> ExitCode {
    arguments.bug.plant();
    let Arguments { shifts, fallbacks, .. } = *arguments;
    arguments.bug.report(explore(Limits { shifts, fallbacks, has_delays: fallbacks == 0 }))
}

fn explore(limits: Limits) -> Result<String> {
    let (mut rules, mut graph, mut settled) = (Rules::default(), Graph::default(), Vec::new());
    graph.add(State::first(&mut rules, limits)?, None);
    let mut number = 0;
    while let Some(state) = graph.states.get(number).copied() {
        for action in state.actions(&mut rules) {
            let next = state.after(action, &mut rules);
            let next = next.map_err(|error| graph.describe(number, Some(action), &rules, &error))?;
            let next = graph.add(next, Some((number, action)));
            if next != number && !action.is_disturbance() {
                graph.earlier[next].push(number);
            }
        }
        settled.extend(state.is_settled(&mut rules).then_some(number));
        number += 1;
    }
    match graph.find_stuck(settled) {
        Some(stuck) => Err(graph.describe(stuck, None, &rules, &anyhow!("the regions never settle"))),
        None => Ok(format!("{number} states; no violation")),
    }
}

impl Graph {
    fn add(&mut self, state: State, came_from: Option<(usize, Action)>) -> usize {
        match self.numbers.entry(state) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                self.states.push(state);
                self.came_from.push(came_from);
                self.earlier.push(Vec::new());
                *new.insert(self.states.len() - 1)
            }
        }
    }

    /// Returns a state from which none of the `settled` ones can be reached.
    fn find_stuck(&self, mut settled: Vec<usize>) -> Option<usize> {
        let mut can_settle = vec![false; self.states.len()];
        while let Some(number) = settled.pop() {
            if !std::mem::replace(&mut can_settle[number], true) {
                settled.extend(&self.earlier[number]);
            }
        }
        can_settle.iter().position(|can| !can)
    }

    /// Adds the way to a state, and the `last` action in it, to an error.
    fn describe(
        &self,
        number: usize,
        last: Option<Action>,
        rules: &Rules,
        error: &anyhow::Error,
    ) -> anyhow::Error {
        let way = std::iter::successors(self.came_from[number], |(earlier, _)| self.came_from[*earlier]);
        let actions = last.into_iter().chain(way.map(|(_, action)| action));
        let mut lines: Vec<String> = actions.map(|action| action.describe(rules)).collect();
        lines.reverse();
        anyhow!("{error:#}, after these steps:\n  {}", lines.join("\n  "))
    }
}

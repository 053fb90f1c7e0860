//! Messages per second, of agent types and of the busiest agents, in constant memory.
//!
//! The busiest agents are found with Space-Saving (Metwally, Agrawal, El Abbadi: "Efficient Computation of Frequent and
//! Top-k Elements in Data Streams", 2005), within small sets that the agent's hash selects. An agent's count is never too
//! high. It is exact unless the agent has lost its counter, which happens to agents with less than about 0.4 % of the messages.

use super::{Handled, series::Series};
use afdg_types::AgentRef;
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

/// Rates cover the current window and the one before.
const WINDOW_S: u64 = 5;
const SETS: usize = 64;
const AGENTS_PER_SET: usize = 4;
/// Further types are not counted.
const TYPES_MAX: usize = 1_024;

/// Averages over the last 5 to 10 seconds.
#[derive(Debug, Default, PartialEq)]
pub struct Rates {
    pub messages_per_second: f64,
    pub errors_per_second: f64,
    /// Messages per second, busiest agent first.
    pub agents: Vec<(AgentRef, f64)>,
}

pub(super) struct Counters {
    started: Duration,
    /// Even and odd windows.
    windows: [Window; 2],
    /// Kept here, so that one lookup of a message's type serves both.
    series: Series,
}

#[derive(Default)]
struct Window {
    number: u64,
    types: BTreeMap<String, TypeCounts>,
    /// Empty until the first message.
    sets: Vec<[Counter; AGENTS_PER_SET]>,
}

struct TypeCounts {
    messages: u64,
    errors: u64,
    /// See [`Series::register`].
    series: Option<usize>,
}

#[derive(Default)]
struct Counter {
    hash: u64,
    agent: Option<AgentRef>,
    /// Messages of this agent since it got the counter.
    own: u32,
    /// Messages of all agents that had the counter.
    total: u32,
}

impl Counters {
    pub fn new(now: Duration) -> Self {
        Self { started: now, windows: Default::default(), series: Series::default() }
    }

    pub fn add(&mut self, hash: u64, agent: &AgentRef, handled: &Handled, now: Duration) {
        let number = now.as_secs() / WINDOW_S;
        let window = &mut self.windows[(number % 2) as usize];
        if window.number != number {
            *window = Window { number, ..Window::default() };
        }
        let errors = handled.failure.is_some().into();
        if let Some(number) = window.count_type(agent.agent_type(), errors, &mut self.series) {
            self.series.add(number, handled);
        }
        window.count_agent(hash, agent);
    }

    pub fn series(&self) -> &Series {
        &self.series
    }

    /// Returns the rates of the wanted types, with at most `limit` agents.
    pub fn rates(&self, is_wanted: impl Fn(&str) -> bool, limit: usize, now: Duration) -> Rates {
        let first = (now.as_secs() / WINDOW_S).saturating_sub(1);
        let since = self.started.max(Duration::from_secs(first * WINDOW_S));
        // The first message of a new leader would otherwise look like a flood.
        let seconds = now.saturating_sub(since).as_secs_f64().max(1.0);
        let (mut rates, mut agents) = (Rates::default(), BTreeMap::new());
        for window in self.windows.iter().filter(|window| window.number >= first) {
            for (_, TypeCounts { messages, errors, .. }) in
                window.types.iter().filter(|(name, _)| is_wanted(name))
            {
                rates.messages_per_second += *messages as f64 / seconds;
                rates.errors_per_second += *errors as f64 / seconds;
            }
            for counter in window.sets.iter().flatten() {
                if let Some(agent) = counter.agent.as_ref().filter(|agent| is_wanted(agent.agent_type())) {
                    *agents.entry(agent).or_insert(0) += u64::from(counter.own);
                }
            }
        }
        let mut agents = Vec::from_iter(agents);
        agents.sort_by_key(|(_, count)| Reverse(*count));
        let busiest = agents.into_iter().take(limit);
        Rates {
            agents: busiest.map(|(agent, count)| (agent.clone(), count as f64 / seconds)).collect(),
            ..rates
        }
    }
}

impl Window {
    /// Returns the type's number in `series`.
    fn count_type(&mut self, agent_type: &str, errors: u64, series: &mut Series) -> Option<usize> {
        if let Some(counts) = self.types.get_mut(agent_type) {
            counts.messages += 1;
            counts.errors += errors;
            return counts.series;
        }
        let series = series.register(agent_type);
        if self.types.len() < TYPES_MAX {
            self.types.insert(agent_type.to_owned(), TypeCounts { messages: 1, errors, series });
        }
        series
    }

    fn count_agent(&mut self, hash: u64, agent: &AgentRef) {
        if self.sets.is_empty() {
            self.sets.resize_with(SETS, Default::default);
        }
        // Bits from the middle, because those at the ends may be equal for all slots of a region.
        let set = &mut self.sets[(hash >> 24) as usize % SETS];
        let Some(counter) = set.iter_mut().min_by_key(|counter| (counter.hash != hash, counter.total)) else {
            return;
        };
        if counter.hash != hash {
            (counter.hash, counter.agent, counter.own) = (hash, Some(agent.clone()), 0);
        }
        counter.own = counter.own.saturating_add(1);
        counter.total = counter.total.saturating_add(1);
    }
}

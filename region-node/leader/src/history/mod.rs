//! The messages that a leadership has handled recently, for operators. Nothing here is replicated or affects a message.
//!
//! | part | contents | bound |
//! | --- | --- | --- |
//! | `turns` | the last turns of each agent | [`TypeLimit::HistoryMessages`], and most of the region's share of [`NODE_BYTES_MAX`] |
//! | `others` | the region's last reads, and messages that got no turn | [`OTHERS_BYTES_MAX`], and the rest of that share |
//! | `errors` | the region's last errors | [`ERRORS_MAX`] |
//! | `rates` | messages per second, of types and of the busiest agents | a table of fixed size |
//! | `series` | messages and durations of the last 15 minutes, by type | 91 intervals for each type |
//!
//! Reads and floods of refused messages are kept apart from turns, so that they can't evict them. It also spares a read
//! the lookup of its agent.

mod handled;
mod rates;
mod series;
#[cfg(test)]
mod tests;
mod turns;

pub use handled::{Details, Failure, Handled};
pub use rates::Rates;
pub use series::Interval;

use crate::{input::Arrival, load::NodeLoad, message::Message, now::Now};
use afdg_region_machine::table::replies::TurnReply;
use afdg_types::{
    AgentRef, GridError, MessageId, Reason, Retry, TypeLimit, TypeLimits, limits, steps::Resumed,
};
use handled::{agent_bytes, shorten};
use rates::Counters;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use turns::Turns;
use xxhash_rust::xxh3::xxh3_64;

/// Memory for the histories of all agents on a node. The regions that it leads get equal shares.
const NODE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory for a region's reads and messages without a turn. Enough for about 1,000, and fits into a processor's cache.
const OTHERS_BYTES_MAX: usize = 192 * 1024;
/// Reads and messages without a turn that are shown of one agent, in addition to its turns.
const OTHERS_SHOWN_MAX: usize = 5;
/// Errors kept of a region.
const ERRORS_MAX: usize = 100;
/// An error that has this many similar ones evicts one of those, so that a flood does not hide rare errors.
const SIMILAR_ERRORS_MIN: usize = 10;
/// Method names that are shared between messages. Further names are copied.
const METHODS_MAX: usize = 1_024;
/// Larger responses are not shown.
const RESPONSE_BYTES_MAX: usize = 4 * 1024;

/// The last messages of one agent.
#[derive(Debug)]
pub struct AgentHistory {
    /// Newest first.
    pub messages: Vec<Handled>,
    /// The agent's type keeps no history.
    pub is_off: bool,
    /// Start of the leadership, milliseconds since the Unix epoch.
    pub since_ms: u64,
}

/// The recent messages of a region.
#[derive(Debug)]
pub struct Traffic {
    pub rates: Rates,
    /// Newest first.
    pub errors: Vec<(AgentRef, Handled)>,
}

pub struct History {
    node: NodeLoad,
    /// This region's share of [`NODE_BYTES_MAX`].
    bytes_max: usize,
    since_ms: u64,
    last_number: u64,
    /// [`TypeLimit::HistoryMessages`] of the types for which it is set.
    limits: BTreeMap<String, usize>,
    methods: BTreeSet<Arc<str>>,
    turns: Turns,
    others: VecDeque<(AgentRef, Handled)>,
    others_bytes: usize,
    errors: VecDeque<(AgentRef, Handled)>,
    counters: Counters,
}

impl Drop for History {
    fn drop(&mut self) {
        self.node.remove_leader();
    }
}

impl History {
    pub fn of_agent(&self, agent: &AgentRef) -> AgentHistory {
        let others = self.others.iter().rev().filter(|(other, _)| other == agent);
        let others = others.map(|(_, handled)| handled).take(OTHERS_SHOWN_MAX);
        let mut messages: Vec<_> = self.turns.of(hash_of(agent), agent).chain(others).cloned().collect();
        messages.sort_unstable_by_key(|handled| Reverse(handled.number));
        AgentHistory { messages, is_off: limit_of(&self.limits, agent) == 0, since_ms: self.since_ms }
    }

    /// Returns the agent and the entries of a message, newest first. Without `agent`, the turns of all agents are searched.
    pub fn of_message(&self, agent: Option<&AgentRef>, id: MessageId) -> Option<(AgentRef, Vec<Handled>)> {
        if let Some(agent) = agent.or_else(|| self.turns.agent_of(id)) {
            let turns = self.turns.of(hash_of(agent), agent).filter(|handled| handled.id == id);
            let mut turns: Vec<_> = turns.cloned().collect();
            turns.reverse();
            if !turns.is_empty() {
                return Some((agent.clone(), turns));
            }
        }
        let mut others = self.others.iter().rev().chain(self.errors.iter().rev());
        let found =
            others.find(|(other, handled)| handled.id == id && agent.is_none_or(|agent| agent == other));
        found.map(|(agent, handled)| (agent.clone(), vec![handled.clone()]))
    }

    /// Returns the recent intervals that have messages, oldest first. An empty `agent_type` means all types.
    pub fn series(&self, agent_type: &str, now: Now) -> Vec<Interval> {
        self.counters.series().sums(|other| agent_type.is_empty() || other == agent_type, now.wall_ms())
    }

    /// Returns at most `limit` agents and errors. An empty `agent_type` means all types.
    pub fn traffic(&self, agent_type: &str, limit: usize, now: Now) -> Traffic {
        let is_wanted = |other: &str| agent_type.is_empty() || other == agent_type;
        let errors = self.errors.iter().rev().filter(|(agent, _)| is_wanted(agent.agent_type()));
        let rates = self.counters.rates(is_wanted, limit, now.elapsed());
        Traffic { rates, errors: errors.take(limit).cloned().collect() }
    }

    pub(crate) fn new(node: NodeLoad, now: Now) -> Self {
        node.add_leader();
        Self {
            bytes_max: NODE_BYTES_MAX / node.leaders(),
            node,
            since_ms: now.wall_ms(),
            last_number: 0,
            limits: BTreeMap::new(),
            methods: BTreeSet::new(),
            turns: Turns::default(),
            others: VecDeque::new(),
            others_bytes: 0,
            errors: VecDeque::new(),
            counters: Counters::new(now.elapsed()),
        }
    }

    /// Applies new limits, also to the messages that are kept already.
    pub(crate) fn set_limits(&mut self, limits: &BTreeMap<String, TypeLimits>) {
        let set = limits.iter().filter(|(_, limits)| limits.is_set(TypeLimit::HistoryMessages));
        let limits =
            set.map(|(name, limits)| (name.clone(), limits.size(TypeLimit::HistoryMessages))).collect();
        if limits != self.limits {
            self.turns.truncate(|agent| limit_of(&limits, agent));
            self.retain_others(|agent| limit_of(&limits, agent) > 0);
            self.limits = limits;
        }
    }

    /// Adapts this region's share of memory to the number of regions that the node leads.
    pub(crate) fn adjust_share(&mut self) {
        self.bytes_max = NODE_BYTES_MAX / self.node.leaders();
        self.evict();
    }

    /// Describes a message whose outcome is not known yet. Retains no part of its frame.
    pub(crate) fn describe(&mut self, message: &Message) -> Handled {
        let sender = message.sender().or(message.chain.last());
        let method = Resumed::original(&message.method);
        self.describe_parts(message.id, method, sender, !message.is_call())
    }

    pub(crate) fn describe_arrival<R>(&mut self, arrival: &Arrival<R>) -> Handled {
        let sender = arrival.send.as_ref().and_then(|send| send.sender.as_ref()).or(arrival.chain.last());
        self.describe_parts(arrival.message_id, &arrival.method, sender, arrival.send.is_some())
    }

    fn describe_parts(
        &mut self,
        id: MessageId,
        method: &str,
        sender: Option<&AgentRef>,
        is_send: bool,
    ) -> Handled {
        let method = self.methods.get(method).cloned().unwrap_or_else(|| {
            let method: Arc<str> = shorten(method, limits::METHOD_BYTES_MAX).into();
            if self.methods.len() < METHODS_MAX {
                self.methods.insert(Arc::clone(&method));
            }
            method
        });
        Handled::new(id, method, sender.cloned(), is_send)
    }

    /// Adds a turn. If `reply` is a response, the turn must be committed. The same holds for a suspension, whose
    /// `reply` is an empty response.
    pub(crate) fn add_turn(&mut self, agent: &AgentRef, mut handled: Handled, reply: &TurnReply, now: Now) {
        handled.failure = Failure::of(reply);
        let has_response = handled.failure.is_none() && !handled.is_suspension();
        handled.has_small_response = has_response && reply.bytes() <= RESPONSE_BYTES_MAX;
        let hash = hash_of(agent);
        self.count(hash, agent, &mut handled, now);
        let limit = limit_of(&self.limits, agent);
        if limit > 0 {
            self.turns.add(hash, agent, handled, limit);
            self.evict();
        }
    }

    /// Removes all messages of a deleted agent.
    pub(crate) fn forget(&mut self, agent: &AgentRef) {
        self.turns.remove(hash_of(agent));
        self.retain_others(|other| other != agent);
        self.errors.retain(|(other, _)| other != agent);
    }

    /// Adds a read, or a message that ends without an entry in the log.
    pub(crate) fn add_other(&mut self, agent: AgentRef, mut handled: Handled, now: Now) {
        self.count(hash_of(&agent), &agent, &mut handled, now);
        if limit_of(&self.limits, &agent) > 0 {
            let other = (agent, handled);
            self.others_bytes += bytes_of(&other);
            self.others.push_back(other);
            self.evict();
        }
    }

    /// Adds a message that is not admitted, unless the refusal only redirects or reorders it.
    pub(crate) fn add_refused<R>(&mut self, arrival: &Arrival<R>, error: &GridError, now: Now) {
        if error.retry() != Retry::Elsewhere && !matches!(error.reason, Reason::NoLeader | Reason::OutOfOrder)
        {
            let handled = self.describe_arrival(arrival).failed(error);
            self.add_other(arrival.agent.clone(), handled, now);
        }
    }

    fn count(&mut self, hash: u64, agent: &AgentRef, handled: &mut Handled, now: Now) {
        self.last_number += 1;
        (handled.number, handled.at_ms) = (self.last_number, now.wall_ms());
        // A suspended message counts once, when it ends.
        if !handled.is_suspension() {
            self.counters.add(hash, agent, handled, now.elapsed());
        }
        if handled.failure.is_some() {
            self.add_error(agent, handled);
        }
    }

    fn add_error(&mut self, agent: &AgentRef, handled: &Handled) {
        if self.errors.len() == ERRORS_MAX {
            let mut similar = self.errors.iter().enumerate().filter(|(_, (_, other))| {
                other.method == handled.method && other.reason() == handled.reason()
            });
            let oldest = similar.next().filter(|_| similar.nth(SIMILAR_ERRORS_MIN - 2).is_some());
            self.errors.remove(oldest.map_or(0, |(index, _)| index));
        }
        // Errors are kept even if the type's history is off, and their memory is not counted.
        self.errors.push_back((agent.clone(), Handled { details: None, ..handled.clone() }));
    }

    fn evict(&mut self) {
        let others_max = OTHERS_BYTES_MAX.min(self.bytes_max / 4);
        while self.others_bytes > others_max
            && let Some(oldest) = self.others.pop_front()
        {
            self.others_bytes -= bytes_of(&oldest);
        }
        self.turns.evict(self.bytes_max - others_max);
    }

    fn retain_others(&mut self, is_kept: impl Fn(&AgentRef) -> bool) {
        self.others.retain(|(agent, _)| is_kept(agent));
        self.others_bytes = self.others.iter().map(bytes_of).sum();
    }
}

fn limit_of(limits: &BTreeMap<String, usize>, agent: &AgentRef) -> usize {
    const DEFAULT: usize = TypeLimit::HistoryMessages.facts().default as usize;
    limits.get(agent.agent_type()).copied().unwrap_or(DEFAULT)
}

fn hash_of(agent: &AgentRef) -> u64 {
    xxh3_64(agent.as_str().as_bytes())
}

fn bytes_of(other: &(AgentRef, Handled)) -> usize {
    size_of_val(other) + agent_bytes(&other.0) + other.1.heap_bytes()
}

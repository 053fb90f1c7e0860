//! The last turns of each agent. If memory is short, agents without recent turns lose their history.

use super::handled::{Details, Handled, agent_bytes};
use afdg_types::{AgentRef, MessageId};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// Memory of an agent's entry in a map whose nodes are half full.
const ENTRY_BYTES: usize = 2 * size_of::<(u64, AgentTurns)>();

#[derive(Default)]
pub(super) struct Turns {
    /// By the agent's hash, so that a lookup compares no texts.
    agents: BTreeMap<u64, AgentTurns>,
    bytes: usize,
    /// The hash at which the next eviction starts.
    hand: u64,
}

struct AgentTurns {
    agent: AgentRef,
    /// Oldest first.
    turns: VecDeque<Handled>,
    heap_bytes: usize,
    /// The agent has had a turn since the hand has passed it.
    is_recent: bool,
}

impl Turns {
    pub fn of(&self, hash: u64, agent: &AgentRef) -> impl Iterator<Item = &Handled> {
        self.agents
            .get(&hash)
            .filter(|known| known.agent == *agent)
            .into_iter()
            .flat_map(|known| &known.turns)
    }

    /// Returns an agent that has a turn of this message.
    pub fn agent_of(&self, id: MessageId) -> Option<&AgentRef> {
        let has_turn = |known: &&AgentTurns| known.turns.iter().any(|handled| handled.id == id);
        self.agents.values().find(has_turn).map(|known| &known.agent)
    }

    /// Adds a turn, and keeps the agent's last `limit` turns. `limit` is at least 1.
    pub fn add(&mut self, hash: u64, agent: &AgentRef, handled: Handled, limit: usize) {
        let known = self.agents.entry(hash).and_modify(|known| self.bytes -= known.bytes());
        let known = known.or_insert_with(|| AgentTurns::new(agent));
        if known.agent != *agent {
            // Two agents with the same hash must not see each other's messages.
            *known = AgentTurns::new(agent);
        }
        known.push(handled, limit);
        self.bytes += known.bytes();
    }

    pub fn remove(&mut self, hash: u64) {
        self.bytes -= self.agents.remove(&hash).map_or(0, |known| known.bytes());
    }

    pub fn truncate(&mut self, limit_of: impl Fn(&AgentRef) -> usize) {
        self.agents.retain(|_, known| {
            let limit = limit_of(&known.agent);
            known.truncate(limit);
            known.turns.shrink_to(limit);
            limit > 0
        });
        self.bytes = self.agents.values().map(AgentTurns::bytes).sum();
    }

    /// Evicts agents until the rest fits, with the clock algorithm (Corbató, "A Paging Experiment with the Multics
    /// System", 1968). It approximates LRU without reordering anything when a turn is added.
    pub fn evict(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max && !self.agents.is_empty() {
            let mut ahead = self.agents.range_mut(self.hand..);
            let idle =
                ahead.find_map(|(hash, known)| (!std::mem::take(&mut known.is_recent)).then_some(*hash));
            self.hand = idle.unwrap_or(0);
            if let Some(hash) = idle {
                self.remove(hash);
            }
        }
    }
}

impl AgentTurns {
    fn new(agent: &AgentRef) -> Self {
        Self { agent: agent.clone(), turns: VecDeque::new(), heap_bytes: agent_bytes(agent), is_recent: true }
    }

    fn push(&mut self, handled: Handled, limit: usize) {
        self.truncate(limit - 1);
        if handled.details.is_some() {
            self.drop_timeline_of_suspension(handled.id);
        }
        let length = self.turns.len();
        if length == self.turns.capacity() {
            // Most agents have few turns, and the default growth would exceed the limit.
            self.turns.reserve_exact(length.clamp(1, limit - length));
        }
        self.heap_bytes += handled.heap_bytes();
        self.turns.push_back(handled);
        self.is_recent = true;
    }

    /// The timeline of a message's next turn repeats that of its last suspension.
    fn drop_timeline_of_suspension(&mut self, id: MessageId) {
        let is_it = |earlier: &&mut Handled| earlier.id == id && earlier.is_suspension();
        if let Some(earlier) = self.turns.iter_mut().rfind(is_it) {
            self.heap_bytes -= earlier.heap_bytes();
            earlier.details = Some(Arc::new(Details { is_suspension: true, ..Details::default() }));
            self.heap_bytes += earlier.heap_bytes();
        }
    }

    fn truncate(&mut self, limit: usize) {
        while self.turns.len() > limit
            && let Some(oldest) = self.turns.pop_front()
        {
            self.heap_bytes -= oldest.heap_bytes();
        }
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.turns.capacity() * size_of::<Handled>() + self.heap_bytes
    }
}

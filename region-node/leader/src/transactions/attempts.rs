//! The attempts that this leadership runs, and the decisions that its participants have not acknowledged.

use crate::overlay::TurnNumber;
use afdg_region_machine::table::decisions::Decision;
use afdg_types::{AgentRef, MessageId, transactions::PartId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

#[derive(Default)]
pub(crate) struct Attempts {
    /// Those whose root runs, or whose commit is in flight.
    undecided: BTreeMap<MessageId, Undecided>,
    decided: BTreeMap<MessageId, Decided>,
    /// The roots and ids of the acknowledged decisions that are still stored.
    acknowledged: Vec<(AgentRef, MessageId)>,
    /// Number of attempts that this leadership has begun, and of those that have ended with a conflict.
    begun: u64,
    conflicts: u64,
}

pub(crate) struct Undecided {
    /// The root's turn while it runs, and the monotonic time of its first call.
    running: Option<(TurnNumber, Duration)>,
    /// The agents that the root has called.
    called: BTreeSet<AgentRef>,
    /// The participants in this region.
    local: Vec<AgentRef>,
}

struct Decided {
    root: AgentRef,
    parts: Vec<PartId>,
    unacknowledged: BTreeSet<AgentRef>,
}

impl Attempts {
    pub fn begin(&mut self, id: MessageId, turn: TurnNumber, now: Duration) {
        self.begun += 1;
        let (called, local) = Default::default();
        self.undecided.insert(id, Undecided { running: Some((turn, now)), called, local });
    }

    pub fn count_conflict(&mut self) {
        self.conflicts += 1;
    }

    /// Returns the number of attempts and of conflicts so far.
    pub fn counts(&self) -> (u64, u64) {
        (self.begun, self.conflicts)
    }

    pub fn add_called(&mut self, id: MessageId, callee: &AgentRef) {
        self.undecided.entry(id).and_modify(|attempt| _ = attempt.called.insert(callee.clone()));
    }

    /// Adds a participant of this region. Returns `false` unless the attempt's root runs here.
    pub fn add_local(&mut self, id: MessageId, agent: &AgentRef) -> bool {
        let attempt = self.undecided.get_mut(&id).filter(|attempt| attempt.running.is_some());
        attempt.map(|attempt| attempt.local.push(agent.clone())).is_some()
    }

    /// Returns the turns of the roots that have made their first call before `time`.
    pub fn running_since_before(&self, time: Duration) -> impl Iterator<Item = TurnNumber> {
        let running = self.undecided.values().filter_map(|attempt| attempt.running);
        running.filter(move |(_, since)| *since < time).map(|(turn, _)| turn)
    }

    /// The root's turn has ended. Returns the agents that it has called, and the participants in this region.
    pub fn end_turn(&mut self, id: MessageId) -> (BTreeSet<AgentRef>, Vec<AgentRef>) {
        let Some(attempt) = self.undecided.get_mut(&id) else { return Default::default() };
        attempt.running = None;
        (std::mem::take(&mut attempt.called), std::mem::take(&mut attempt.local))
    }

    /// The attempt is aborted, or its commit is applied.
    pub fn end(&mut self, id: MessageId) {
        self.undecided.remove(&id);
    }

    pub fn is_undecided(&self, id: MessageId) -> bool {
        self.undecided.contains_key(&id)
    }

    /// Adds a decision that is committed.
    pub fn decide(&mut self, root: AgentRef, decision: &Decision) {
        let parts = decision.participants.iter().flat_map(|(_, parts)| parts).copied().collect();
        let unacknowledged = decision.participants.iter().map(|(agent, _)| agent.clone()).collect();
        self.decided.insert(decision.attempt, Decided { root, parts, unacknowledged });
    }

    /// Returns the parts that a committed decision lists.
    pub fn decided_parts(&self, id: MessageId) -> Option<&[PartId]> {
        self.decided.get(&id).map(|decided| &decided.parts[..])
    }

    /// The parts of a participant have taken effect. Returns the number of decisions that can be deleted.
    pub fn acknowledge(&mut self, id: MessageId, participant: &AgentRef) -> usize {
        let is_last = |decided: &mut Decided| {
            decided.unacknowledged.remove(participant);
            decided.unacknowledged.is_empty()
        };
        if self.decided.get_mut(&id).is_some_and(is_last) {
            self.acknowledged.extend(self.decided.remove(&id).map(|decided| (decided.root, id)));
        }
        self.acknowledged.len()
    }

    pub fn take_acknowledged(&mut self) -> Vec<(AgentRef, MessageId)> {
        std::mem::take(&mut self.acknowledged)
    }
}

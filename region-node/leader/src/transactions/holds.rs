//! The agents that transactions hold, and their parts.

use crate::{MessageView, history::Handled, overlay::Overlay};
use afdg_agent::{host::RowWrite, row::Row};
use afdg_region_machine::{
    op::{RowChange, ScheduleChange},
    table::{
        parts::{Part, PostponedEffects},
        replies::TurnReply,
    },
};
use afdg_types::{
    AgentRef, MessageId, RowsError,
    transactions::{Attempt, PartId},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

#[derive(Default)]
pub(crate) struct Holds {
    by_agent: BTreeMap<AgentRef, Hold>,
    /// For each agent, the attempts whose stored parts are committed by operations in flight, the oldest first.
    resolving: BTreeMap<AgentRef, VecDeque<MessageId>>,
}

/// The claim of an attempt on a participant.
pub(crate) struct Hold {
    pub attempt: Arc<Attempt>,
    /// This leadership runs the attempt, so the parts are not stored.
    pub is_local: bool,
    /// Monotonic time.
    pub since: Duration,
    /// The last call that has had a turn under this leader.
    pub last_call: Option<MessageView>,
    /// A question to the root is on its way.
    is_asking: bool,
    parts: Vec<HeldPart>,
    /// The agent's uncommitted rows with the writes of all parts.
    overlay: Overlay,
    /// The agents that the parts' turns have called.
    called: BTreeSet<AgentRef>,
}

#[derive(Debug)]
pub(crate) struct HeldPart {
    pub id: PartId,
    pub effects: Option<Box<PostponedEffects>>,
    /// The decoded form of the effects' changes.
    pub writes: Vec<RowWrite>,
    /// See [`ListedPart::bytes`](afdg_types::transactions::ListedPart::bytes). 0 for a part of an earlier leader.
    pub bytes: usize,
    /// Enters the agent's history if the part takes effect.
    pub handled: Option<(Handled, TurnReply)>,
}

/// A part that an earlier leader has stored.
#[derive(Debug)]
pub struct StoredPart {
    pub(crate) agent: AgentRef,
    pub(crate) attempt: Attempt,
    pub(crate) part: HeldPart,
}

impl StoredPart {
    /// Fails if one of the part's rows can't be decoded.
    pub fn new(agent: AgentRef, Part { attempt, id, effects }: Part) -> Result<Self, RowsError> {
        let decode = |change: &RowChange| {
            Ok(match change.clone() {
                RowChange::Put { key, value } => RowWrite::Put(key, Arc::new(Row::decode(&value)?)),
                RowChange::Delete { key } => RowWrite::Delete(key),
                RowChange::DropPrefix { prefix, head } => RowWrite::DropPrefix { prefix, head },
            })
        };
        let writes =
            effects.iter().flat_map(|effects| &effects.changes).map(decode).collect::<Result<_, _>>();
        let writes = writes
            .map_err(|error: afdg_agent::row::RowError| RowsError(format!("a part of {agent}: {error}")))?;
        Ok(Self { agent, attempt, part: HeldPart { id, effects, writes, bytes: 0, handled: None } })
    }
}

impl Hold {
    pub fn new(attempt: Arc<Attempt>, is_local: bool, since: Duration, overlay: Overlay) -> Self {
        Self {
            attempt,
            is_local,
            since,
            last_call: None,
            is_asking: false,
            parts: Vec::new(),
            overlay,
            called: BTreeSet::new(),
        }
    }

    pub fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    pub fn parts(&self) -> &[HeldPart] {
        &self.parts
    }

    pub fn add_part(&mut self, part: HeldPart) {
        // Nothing is ever removed from this copy, so the turn's number does not matter.
        self.overlay.write(0, &part.writes);
        self.parts.push(part);
    }

    pub fn add_called(&mut self, callee: &AgentRef) {
        self.called.insert(callee.clone());
    }

    /// Returns the last part with effects.
    pub fn last_change(&self) -> Option<PartId> {
        self.parts.iter().rfind(|part| part.effects.is_some()).map(|part| part.id)
    }

    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub fn schedule_changes(&self) -> impl Iterator<Item = &ScheduleChange> {
        self.parts.iter().flat_map(|part| &part.effects).flat_map(|effects| &effects.schedules)
    }

    /// Returns the parts, and the agents that their turns have called.
    pub fn into_parts(self) -> (Vec<HeldPart>, BTreeSet<AgentRef>) {
        (self.parts, self.called)
    }
}

impl Holds {
    pub fn get(&self, agent: &AgentRef) -> Option<&Hold> {
        self.by_agent.get(agent)
    }

    /// Returns the agent's hold if it is that of this attempt.
    pub fn of(&mut self, agent: &AgentRef, attempt: MessageId) -> Option<&mut Hold> {
        self.by_agent.get_mut(agent).filter(|hold| hold.attempt.id == attempt)
    }

    pub fn insert(&mut self, agent: &AgentRef, hold: Hold) {
        self.by_agent.insert(agent.clone(), hold);
    }

    pub fn remove(&mut self, agent: &AgentRef) -> Option<Hold> {
        self.by_agent.remove(agent)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&AgentRef, &Hold)> {
        self.by_agent.iter()
    }

    /// Returns the agents that other leaderships have held since `time` or before, and that have no question on its way. They
    /// have one from now on.
    pub fn start_asking(&mut self, time: Duration) -> Vec<(AgentRef, Arc<Attempt>)> {
        let due = self
            .by_agent
            .iter_mut()
            .filter(|(_, hold)| !hold.is_local && !hold.is_asking && hold.since <= time);
        let ask = |(agent, hold): (&AgentRef, &mut Hold)| {
            hold.is_asking = true;
            (agent.clone(), Arc::clone(&hold.attempt))
        };
        due.map(ask).collect()
    }

    pub fn stop_asking(&mut self, agent: &AgentRef, attempt: MessageId) {
        self.of(agent, attempt).into_iter().for_each(|hold| hold.is_asking = false);
    }

    pub fn begin_resolution(&mut self, agent: &AgentRef, attempt: MessageId) {
        self.resolving.entry(agent.clone()).or_default().push_back(attempt);
    }

    pub fn end_resolution(&mut self, agent: &AgentRef) {
        if let Some(attempts) = self.resolving.get_mut(agent) {
            attempts.pop_front();
            if attempts.is_empty() {
                self.resolving.remove(agent);
            }
        }
    }

    /// Returns the attempts that may have responded although the agent's committed rows lack their effects.
    pub fn unapplied(&self, agent: &AgentRef) -> Vec<MessageId> {
        if self.by_agent.is_empty() && self.resolving.is_empty() {
            return Vec::new();
        }
        let holder = self.get(agent).filter(|hold| !hold.is_local && hold.last_change().is_some());
        self.resolving
            .get(agent)
            .into_iter()
            .flatten()
            .copied()
            .chain(holder.map(|hold| hold.attempt.id))
            .collect()
    }
}

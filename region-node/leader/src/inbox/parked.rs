//! Due sends for which there is no room.
//!
//! Only their ids are kept in memory. An agent's parked sends keep their order, and no send that arrives later overtakes
//! them. Agents take turns. To guarantee progress under load, a few agents of each type may queue one send beyond the limits.

use crate::{
    miscount::{Miscount, Underflow},
    now::Now,
};
use afdg_types::{AgentRef, MessageId, shares::open_part};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
};

/// Maximum number of sends in one round, and of agents that are checked for it.
const ROUND_SENDS_MAX: usize = 256;
const ROUND_AGENTS_MAX: usize = 1_024;
/// Agents of one type that have one of their sends in their queue although there was no room.
const WITHOUT_ROOM_MAX: usize = 64;
/// Larger sends get turns beyond their caller's share only one at a time, or they would use up the bytes in flight.
const SMALL_BYTES_MAX: usize = 16 * 1024;
/// Pause after a round that has used all room.
const PAUSE_MS: u64 = 20;
/// The pause is one millisecond longer for each of this many agents that a round checks.
const AGENTS_PER_MS: u64 = 256;

/// Returns the limit that replaces [`WITHOUT_ROOM_MAX`] for a send of `bytes` whose caller has used up its share. It is
/// lower, so that places remain for the sends of other callers.
pub(crate) fn without_share_max(bytes: usize) -> usize {
    if bytes <= SMALL_BYTES_MAX { open_part(WITHOUT_ROOM_MAX) } else { 1 }
}

#[derive(Debug, Default)]
pub(crate) struct Parked {
    agents: BTreeMap<AgentRef, Sends>,
    /// The agent that was checked last.
    last: Option<AgentRef>,
    /// By type: agents that got a send without room, until that send has ended.
    without_room: BTreeMap<String, BTreeMap<AgentRef, MessageId>>,
    is_reading: bool,
    paused_until_ms: u64,
    underflow: Underflow,
}

#[derive(Debug, Default)]
struct Sends {
    /// Sends that are being read.
    reading: usize,
    waiting: VecDeque<MessageId>,
}

impl Parked {
    pub fn contains(&self, agent: &AgentRef) -> bool {
        self.agents.contains_key(agent)
    }

    /// Returns the number of the agent's parked sends.
    pub fn sends(&self, agent: &AgentRef) -> usize {
        let sends = self.agents.get(agent);
        sends.map_or(0, |sends| sends.waiting.len() + sends.reading)
    }

    /// Returns the send that the agent gets next.
    pub fn first(&self, agent: &AgentRef) -> Option<MessageId> {
        self.agents.get(agent)?.waiting.front().copied()
    }

    /// Returns `true` if this send of the agent waits for a round.
    pub fn has_waiting(&self, agent: &AgentRef, id: MessageId) -> bool {
        self.agents.get(agent).is_some_and(|sends| sends.waiting.contains(&id))
    }

    /// Parks a send. A retried one is first, because its sender's later sends wait for it.
    pub fn park(&mut self, now: Now, agent: AgentRef, id: MessageId, is_first: bool) {
        if self.agents.is_empty() {
            self.pause(now);
        }
        let sends = self.agents.entry(agent).or_default();
        match is_first {
            true => sends.waiting.push_front(id),
            false => sends.waiting.push_back(id),
        }
    }

    /// Removes a parked send. Returns `false` if it is not parked.
    pub fn remove(&mut self, agent: &AgentRef, id: MessageId) -> bool {
        let Some(sends) = self.agents.get_mut(agent) else { return false };
        let Some(index) = sends.waiting.iter().position(|waiting| *waiting == id) else { return false };
        sends.waiting.remove(index);
        if sends.waiting.is_empty() && sends.reading == 0 {
            self.agents.remove(agent);
        }
        true
    }

    pub fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Returns `true` if the next round may begin.
    pub fn is_due(&self, now: Now) -> bool {
        !self.agents.is_empty() && !self.is_reading && now.wall_ms() >= self.paused_until_ms
    }

    /// Lets the next round begin without a pause.
    pub fn end_pause(&mut self) {
        self.paused_until_ms = 0;
    }

    pub fn next_due_ms(&self) -> Option<u64> {
        (!self.agents.is_empty() && !self.is_reading).then_some(self.paused_until_ms)
    }

    /// Forgets agents whose send without room has ended.
    pub fn remove_ended(&mut self, is_in_progress: impl Fn(&AgentRef, MessageId) -> bool) {
        self.without_room.retain(|_, agents| {
            agents.retain(|agent, id| is_in_progress(agent, *id));
            !agents.is_empty()
        });
    }

    /// Returns `true` if the agent may get a send without room. `type_max` limits the number of such agents of its type.
    pub fn may_exceed(&self, agent: &AgentRef, type_max: usize) -> bool {
        let known = self.without_room.get(agent.agent_type());
        known
            .is_none_or(|agents| agents.len() < type_max.min(WITHOUT_ROOM_MAX) && !agents.contains_key(agent))
    }

    /// Selects the sends for which there is room. They have to be read, and then passed to [`Parked::read`].
    pub fn next_round(
        &mut self,
        now: Now,
        mut room: impl FnMut(&Self, &AgentRef) -> Room,
    ) -> Vec<(AgentRef, MessageId)> {
        let mut round = Vec::new();
        for _ in 0..self.agents.len().min(ROUND_AGENTS_MAX) {
            let Some(agent) = self.next_agent() else { break };
            let (count, is_exceeded) = match room(self, &agent) {
                Room::For(count) => (count, false),
                Room::Exceeded => (1, true),
            };
            self.last = Some(agent.clone());
            let Some(sends) = self.agents.get_mut(&agent) else { continue };
            let count = count.min(sends.waiting.len()).min(ROUND_SENDS_MAX - round.len());
            sends.reading += count;
            for id in sends.waiting.drain(..count) {
                if is_exceeded {
                    let agents = self.without_room.entry(agent.agent_type().to_owned()).or_default();
                    agents.insert(agent.clone(), id);
                }
                round.push((agent.clone(), id));
            }
            if round.len() >= ROUND_SENDS_MAX {
                break;
            }
        }
        self.is_reading = !round.is_empty();
        if round.len() < ROUND_SENDS_MAX {
            self.pause(now);
        }
        round
    }

    /// A selected send of the agent has been read.
    pub fn read(&mut self, agent: &AgentRef) {
        self.is_reading = false;
        let Some(sends) = self.agents.get_mut(agent) else { return };
        self.underflow.subtract("parked sends that are being read", &mut sends.reading, 1);
        if sends.waiting.is_empty() && sends.reading == 0 {
            self.agents.remove(agent);
        }
    }

    /// Returns the agent after the one that was checked last.
    fn next_agent(&self) -> Option<AgentRef> {
        let first = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.agents.range::<AgentRef, _>((first, Bound::Unbounded)).next();
        next.or_else(|| self.agents.first_key_value()).map(|(agent, _)| agent.clone())
    }

    /// There is no room any more for a send that was selected and read. It stays the agent's next one.
    pub fn put_back(&mut self, now: Now, agent: AgentRef, id: MessageId) {
        self.agents.entry(agent).or_default().waiting.push_front(id);
        self.pause(now);
    }

    /// Returns `true` if the agent gets this send without room.
    pub fn exceeds(&self, agent: &AgentRef, id: MessageId) -> bool {
        self.without_room.get(agent.agent_type()).is_some_and(|agents| agents.get(agent) == Some(&id))
    }

    pub fn validate(&self) -> Result<(), Miscount> {
        self.underflow.check()
    }

    fn pause(&mut self, now: Now) {
        let checked = self.agents.len().min(ROUND_AGENTS_MAX) as u64;
        self.paused_until_ms = now.wall_ms() + PAUSE_MS + checked / AGENTS_PER_MS;
    }
}

/// The room for an agent's parked sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// The agent may get this many sends.
    For(usize),
    /// There is no room, but the agent may get one send nevertheless.
    Exceeded,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(key: &str) -> AgentRef {
        AgentRef::new("t.T", key).unwrap()
    }

    fn id(number: u128) -> MessageId {
        MessageId::from_router(1, number)
    }

    #[test]
    fn agents_take_turns_and_their_sends_keep_their_order() {
        let (mut parked, start) = (Parked::default(), Now::default());
        for (key, number) in [("a", 1), ("a", 2), ("b", 3), ("c", 4)] {
            parked.park(start, agent(key), id(number), false);
        }
        parked.park(start, agent("a"), id(5), true);
        assert!(!parked.is_due(start), "there was no room a moment ago");
        let later = Now::new(PAUSE_MS, Default::default());
        assert!(parked.is_due(later));
        let room_for_a = |_: &Parked, agent: &AgentRef| Room::For(if agent.key() == "a" { 2 } else { 0 });
        assert_eq!(parked.next_round(later, room_for_a), [(agent("a"), id(5)), (agent("a"), id(1))]);
        assert!(!parked.is_due(later), "until they are read");
        parked.read(&agent("a"));
        parked.read(&agent("a"));
        assert_eq!(parked.next_round(later, room_for_a), [(agent("a"), id(2))]);
        assert!(parked.contains(&agent("a")), "until it is read");
        parked.read(&agent("a"));
        assert!(!parked.contains(&agent("a")));
        let round = parked.next_round(later, |_, _| Room::For(9));
        assert_eq!(round, [(agent("b"), id(3)), (agent("c"), id(4))]);
    }

    #[test]
    fn few_agents_of_a_type_exceed_the_limit() {
        let (mut parked, start) = (Parked::default(), Now::default());
        (0..100).for_each(|number| parked.park(start, agent(&format!("{number:03}")), id(number), false));
        let exceed = |parked: &Parked, agent: &AgentRef| {
            if parked.may_exceed(agent, usize::MAX) { Room::Exceeded } else { Room::For(0) }
        };
        let round = parked.next_round(start, exceed);
        assert_eq!(round.len(), WITHOUT_ROOM_MAX);
        round.iter().for_each(|(agent, _)| parked.read(agent));
        assert!(parked.next_round(start, exceed).is_empty());
        parked.remove_ended(|agent, _| agent.key() != "000");
        assert_eq!(parked.next_round(start, exceed).len(), 1);
    }
}

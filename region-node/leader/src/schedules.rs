//! The schedules of the region's agents.
//!
//! The rows contain every schedule and its next due time. The leader keeps the due times in order. When a schedule is due,
//! the leader computes which messages it sends, and proposes them together with the next due time. The operation has no
//! effect if the schedule has changed meanwhile. One operation of a schedule is in flight at a time, so its messages keep
//! the order of their due times. While there is no room for the messages, the schedule waits. No message is dropped.
//!
//! A schedule also waits until its last message has its result. Due times that pass meanwhile count as missed. So a schedule
//! that is faster than its handler does not fill its agent's queue, unless it sends all missed messages.
//!
//! A schedule with a single due time is a *named send*. If its receiver is its own agent, its rows remain until its message
//! has ended. So a turn can cancel or replace the message even if that is queued already, and also under a new leader.

use crate::{
    miscount::{Miscount, Underflow},
    now::Now,
};
use afdg_agent::{
    due_times::{DueTimes, Firing},
    host::TurnSchedule,
};
use afdg_region_machine::{
    op::{FireSchedule, NewSchedule, ScheduleChange},
    table::{
        inbox::AcceptedSend,
        schedules::{Progress, Schedule},
    },
};
use afdg_types::{
    AgentRef, MessageId, Missed,
    limits::{AGENT_SCHEDULES_MAX, LimitScale, REGION_SCHEDULES_MAX},
    shares::Amount,
    topics::{GROUP_TYPE, REGION_GROUPS_MAX},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Schedules with an operation in flight at the same time.
const FIRING_AT_ONCE_MAX: usize = 4_096;
/// Pause before schedules are checked again while the region has no room.
const ROOM_PAUSE_MS: u64 = 20;

#[derive(Debug, Default)]
pub(crate) struct Schedules {
    agents: BTreeMap<AgentRef, BTreeMap<Arc<str>, State>>,
    /// By the time of the next check, in milliseconds since the Unix epoch.
    due: BTreeSet<(u64, AgentRef, Arc<str>)>,
    /// Number of schedules once all ended turns are committed.
    expected: usize,
    /// Those of `expected` that belong to consumer groups. Each group has one.
    expected_of_groups: usize,
    scale: LimitScale,
    /// Schedules that wait until their last message has its result, by the message's id.
    overlapping: BTreeMap<MessageId, (AgentRef, Arc<str>)>,
    /// Schedules that are due and being read.
    reading: BTreeSet<(AgentRef, Arc<str>)>,
    /// Number of operations in flight, and the messages that they send.
    firing: usize,
    firing_amount: Amount,
    /// No schedules are checked before this time, because there was no room.
    paused_until_ms: u64,
    underflow: Underflow,
}

#[derive(Debug, Default)]
struct State {
    /// The schedule's stored progress, or `None` if it does not exist.
    stored: Option<Progress>,
    /// The time of the next check.
    due_ms: Option<u64>,
    /// The messages of the operation in flight.
    firing: Option<Amount>,
    /// Those of them that go to the schedule's own agent, unless a turn has cancelled them already.
    firing_to_itself: Vec<AcceptedSend>,
    /// Messages to the schedule's own agent that may have no result yet. More than one only with `Missed::All`.
    sent: Vec<MessageId>,
    /// The last message whose end was awaited.
    ended: Option<MessageId>,
    /// Uncommitted changes by turns.
    uncommitted: usize,
    /// Whether the schedule exists once they are committed.
    is_expected: bool,
}

impl Schedules {
    pub fn set_scale(&mut self, scale: LimitScale) {
        self.scale = scale;
    }

    /// Validates the changes of an ended turn. Fails as a whole if one is invalid, or if there would be too many schedules.
    /// `postponed` are the changes of earlier turns in the same transaction.
    pub fn check<'a>(
        &self,
        agent: &AgentRef,
        postponed: impl Iterator<Item = &'a ScheduleChange>,
        changes: Vec<TurnSchedule>,
        now_ms: u64,
    ) -> Result<Vec<ScheduleChange>, String> {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let states = self.agents.get(agent).into_iter().flatten();
        let mut names: BTreeSet<String> =
            states.filter(|(_, state)| state.is_expected).map(|(name, _)| name.to_string()).collect();
        let (before, wanted) = (names.len(), changes);
        for (name, is_set) in postponed.map(name_and_state) {
            _ = if is_set { names.insert(name) } else { names.remove(&name) };
        }
        let mut changes = Vec::with_capacity(wanted.len());
        for change in wanted {
            match change {
                TurnSchedule::Cancel { name } => {
                    names.remove(&name);
                    changes.push(ScheduleChange::Cancel { name });
                }
                TurnSchedule::CancelAll => {
                    let all = std::mem::take(&mut names);
                    changes.extend(all.into_iter().map(|name| ScheduleChange::Cancel { name }));
                }
                TurnSchedule::Set { name, when, missed, agent: to, method, request } => {
                    let first = DueTimes::new(&when).map_err(|error| error.to_string())?.first(now_ms);
                    let first_due_ms =
                        first.ok_or_else(|| format!("the schedule '{name}' would never be due"))?;
                    names.insert(name.clone());
                    let new =
                        NewSchedule { name, when, missed, to, method, request, first_due_ms, set_ms: now_ms };
                    changes.push(ScheduleChange::Set(new));
                }
            }
        }
        let after = names.len();
        if after > AGENT_SCHEDULES_MAX && after > before {
            return Err(format!(
                "{agent} would have {after} schedules; an agent has {AGENT_SCHEDULES_MAX} at most"
            ));
        }
        let (max, groups_max) = (self.scale.of(REGION_SCHEDULES_MAX), self.scale.of(REGION_GROUPS_MAX));
        if after > before && self.expected + after - before > max {
            return Err(format!("the region's agents already have {max} schedules, the maximum"));
        }
        // Clients must not use up the schedules of other agents by creating groups.
        if after > before && is_group(agent) && self.expected_of_groups >= groups_max {
            return Err(format!("the region already has {groups_max} consumer groups; delete unused ones"));
        }
        Ok(changes)
    }

    /// Expects changes to be committed that have passed [`Schedules::check`].
    pub fn expect(&mut self, agent: &AgentRef, changes: &[ScheduleChange]) {
        for change in changes {
            let state =
                self.agents.entry(agent.clone()).or_default().entry(name_of(change).into()).or_default();
            let is_set = matches!(change, ScheduleChange::Set(_));
            state.uncommitted += 1;
            if std::mem::replace(&mut state.is_expected, is_set) != is_set {
                self.count(agent, is_set);
            }
        }
    }

    /// Counts a schedule that is expected from now on, or no longer.
    fn count(&mut self, agent: &AgentRef, is_expected: bool) {
        let of_groups = usize::from(is_group(agent));
        if is_expected {
            self.expected += 1;
            self.expected_of_groups += of_groups;
        } else {
            self.underflow.subtract("schedules", &mut self.expected, 1);
            self.underflow.subtract("schedules of groups", &mut self.expected_of_groups, of_groups);
        }
    }

    /// A change by a turn is committed. Its result has to be read, because it depends on the schedule that existed before.
    pub fn committed(&mut self, agent: &AgentRef, name: &str) {
        if let Some(state) = self.agents.get_mut(agent).and_then(|states| states.get_mut(name)) {
            self.underflow.subtract("uncommitted changes of a schedule", &mut state.uncommitted, 1);
        }
    }

    fn state(&mut self, agent: &AgentRef, name: &str) -> Option<&mut State> {
        self.agents.get_mut(agent)?.get_mut(name)
    }

    /// Updates a schedule from its stored progress, `None` if it does not exist.
    pub fn update(&mut self, agent: &AgentRef, name: &Arc<str>, stored: Option<Progress>) {
        if !self.reading.is_empty() {
            self.reading.remove(&(agent.clone(), Arc::clone(name)));
        }
        if stored.is_none() && self.state(agent, name).is_none() {
            return;
        }
        let states = self.agents.entry(agent.clone()).or_default();
        let state = states.entry(Arc::clone(name)).or_default();
        let is_unexpected = state.uncommitted == 0 && state.is_expected != stored.is_some();
        if is_unexpected {
            state.is_expected = stored.is_some();
        }
        if state.stored != stored || state.due_ms.is_none() {
            if let Some(due_ms) = state.due_ms.take() {
                self.due.remove(&(due_ms, agent.clone(), Arc::clone(name)));
            }
            if let Some(Progress { due_ms, .. }) = stored.filter(|_| state.firing.is_none()) {
                state.due_ms = Some(due_ms);
                self.due.insert((due_ms, agent.clone(), Arc::clone(name)));
            }
        }
        state.stored = stored;
        if stored.is_none() && state.firing.is_none() && state.uncommitted == 0 {
            states.remove(name);
            if states.is_empty() {
                self.agents.remove(agent);
            }
        }
        if is_unexpected {
            self.count(agent, stored.is_some());
        }
    }

    /// Stops waiting for the due time of a schedule, so that it can fire. Returns `false` if an operation is in flight.
    pub fn take_for_firing(&mut self, agent: &AgentRef, name: &Arc<str>) -> bool {
        let Some(state) = self.state(agent, name).filter(|state| state.firing.is_none()) else {
            return false;
        };
        if let Some(due_ms) = state.due_ms.take() {
            self.due.remove(&(due_ms, agent.clone(), Arc::clone(name)));
        }
        true
    }

    /// Adds messages to the schedule's own agent, and forgets those that are not in flight any more.
    pub fn add_sent(
        &mut self,
        agent: &AgentRef,
        name: &str,
        sent: Vec<MessageId>,
        is_in_flight: impl Fn(MessageId) -> bool,
    ) {
        if let Some(state) = self.state(agent, name) {
            state.sent.retain(|id| is_in_flight(*id));
            state.sent.extend(sent);
        }
    }

    /// Returns the schedule's messages that may wait for their turn, newest first. Of those from before this leadership,
    /// only the last one is known.
    pub fn messages(&self, agent: &AgentRef, name: &str) -> Vec<MessageId> {
        let state = self.agents.get(agent).and_then(|states| states.get(name));
        let Some(state) = state else { return Vec::new() };
        let last = state.stored.and_then(|stored| stored.last).map(|last| last.id);
        let last = last.filter(|last| !state.sent.contains(last));
        state.sent.iter().rev().copied().chain(last).collect()
    }

    /// Returns `true` if the message is among [`Schedules::messages`] of one of the agent's schedules.
    pub fn has_message(&self, agent: &AgentRef, id: MessageId) -> bool {
        let mut names = self.agents.get(agent).into_iter().flat_map(BTreeMap::keys);
        names.any(|name| self.messages(agent, name).contains(&id))
    }

    /// Returns the next schedule that is due. It has to be read, and then either fired or postponed.
    pub fn take_due(&mut self, now: Now) -> Option<(AgentRef, Arc<str>)> {
        self.next_due_ms().filter(|due_ms| *due_ms <= now.wall_ms())?;
        let (_, agent, name) = self.due.pop_first()?;
        if let Some(state) = self.state(&agent, &name) {
            state.due_ms = None;
        }
        self.reading.insert((agent.clone(), Arc::clone(&name)));
        Some((agent, name))
    }

    /// Returns the time of the next check, or `None` if there is none before another event.
    pub fn next_due_ms(&self) -> Option<u64> {
        let (due_ms, ..) = self.due.first().filter(|_| self.in_progress() < FIRING_AT_ONCE_MAX)?;
        Some((*due_ms).max(self.paused_until_ms))
    }

    /// Checks a schedule again at `due_ms`.
    pub fn postpone(&mut self, agent: AgentRef, name: Arc<str>, due_ms: u64) {
        if let Some(state) = self.state(&agent, &name) {
            state.due_ms = Some(due_ms);
            self.due.insert((due_ms, agent, name));
        }
    }

    /// Lets a schedule wait until its last message has its result. Returns `true` if it did not wait for that before.
    pub fn await_end(&mut self, agent: AgentRef, name: Arc<str>, last: MessageId) -> bool {
        self.overlapping.insert(last, (agent, name)).is_none()
    }

    /// Returns `true` if the message is known to have its result.
    pub fn has_ended(&self, agent: &AgentRef, name: &str, last: MessageId) -> bool {
        let state = self.agents.get(agent).and_then(|states| states.get(name));
        state.is_some_and(|state| state.ended == Some(last))
    }

    /// A message has its result. Checks the schedule that waits for it, if there is one.
    pub fn message_ended(&mut self, now: Now, id: MessageId) {
        if let Some((agent, name)) = self.stop_awaiting(id) {
            self.set_ended(agent, name, id, now);
        }
    }

    /// The last message of a schedule has its result, so the schedule may send the next one.
    pub fn set_ended(&mut self, agent: AgentRef, name: Arc<str>, last: MessageId, now: Now) {
        if let Some(state) = self.state(&agent, &name) {
            state.ended = Some(last);
        }
        self.postpone(agent, name, now.wall_ms());
    }

    /// Returns the schedule that waits for the message, and lets it no longer wait.
    pub fn stop_awaiting(&mut self, id: MessageId) -> Option<(AgentRef, Arc<str>)> {
        self.overlapping.remove(&id)
    }

    /// The region has no room for messages of schedules.
    pub fn pause(&mut self, now: Now) {
        self.paused_until_ms = now.wall_ms() + ROOM_PAUSE_MS;
    }

    fn in_progress(&self) -> usize {
        self.firing + self.reading.len()
    }

    /// Returns the messages of all schedules in progress, and one more.
    pub fn next_amount(&self) -> Amount {
        self.firing_amount.plus(Amount::new(self.reading.len() + 1, 0))
    }

    /// Returns the operation that fires a schedule. Fails if this program can't evaluate the schedule.
    pub fn fire(
        &mut self,
        now: Now,
        agent: &AgentRef,
        name: &str,
        schedule: &Schedule,
        progress: Progress,
    ) -> Result<FireSchedule, String> {
        let Progress { generation, due_ms, .. } = progress;
        let now_ms = now.wall_ms();
        let times = DueTimes::new(&schedule.when).map_err(|error| error.to_string())?;
        let Firing { firings, next_due_ms } = match (is_own_named_send(agent, schedule), progress.fired) {
            // The due time stays. An earlier program would fire again under the same id, which has no effect.
            (true, 0) => Firing { firings: vec![due_ms], next_due_ms: Some(due_ms) },
            (true, _) => Firing { firings: Vec::new(), next_due_ms: None },
            (false, _) => times.fire(schedule.missed, due_ms, now_ms),
        };
        let amount = Amount::new(firings.len(), firings.len() * schedule.request.len());
        if let Some(state) = self.state(agent, name) {
            state.firing = Some(amount);
            let own = firings.iter().filter(|_| schedule.to == *agent);
            state.firing_to_itself =
                own.map(|due_ms| schedule.firing(agent, name, *due_ms, now_ms)).collect();
            self.firing += 1;
            self.firing_amount = self.firing_amount.plus(amount);
        }
        let (agent, name) = (agent.clone(), name.to_owned());
        Ok(FireSchedule { agent, name, generation, due_ms, firings, next_due_ms, now_ms })
    }

    /// Returns the messages of the operation in flight to the schedule's own agent. Each is returned once.
    pub fn take_firing_to_itself(&mut self, agent: &AgentRef, name: &str) -> Vec<AcceptedSend> {
        self.state(agent, name).map(|state| std::mem::take(&mut state.firing_to_itself)).unwrap_or_default()
    }

    /// The operation in flight of this schedule is applied. Its result has to be read.
    pub fn fired(&mut self, agent: &AgentRef, name: &str) {
        self.take_firing_to_itself(agent, name);
        if let Some(amount) = self.state(agent, name).and_then(|state| state.firing.take()) {
            self.underflow.subtract("firing schedules", &mut self.firing, 1);
            self.underflow.subtract_amount(&mut self.firing_amount, amount);
        }
    }

    pub fn validate(&self) -> Result<(), Miscount> {
        self.underflow.check()?;
        let states = self.agents.values().flat_map(BTreeMap::values);
        let expected = states.clone().filter(|state| state.is_expected).count();
        Miscount::compare("schedules", "the region", self.expected, expected)?;
        let of_groups = self.agents.iter().filter(|(agent, _)| is_group(agent));
        let of_groups = of_groups.flat_map(|(_, states)| states.values()).filter(|state| state.is_expected);
        Miscount::compare("schedules of groups", "the region", self.expected_of_groups, of_groups.count())?;
        let firing = states.filter(|state| state.firing.is_some()).count();
        Miscount::compare("firing schedules", "the region", self.firing, firing)
    }
}

fn is_own_named_send(agent: &AgentRef, Schedule { when, missed, to, .. }: &Schedule) -> bool {
    to == agent && *missed == Missed::Once && when.start_ms.is_some() && when.start_ms == when.until_ms
}

fn is_group(agent: &AgentRef) -> bool {
    agent.agent_type() == GROUP_TYPE
}

fn name_of(change: &ScheduleChange) -> &str {
    match change {
        ScheduleChange::Set(new) => &new.name,
        ScheduleChange::Cancel { name } => name,
    }
}

/// Returns the name of a schedule, and whether the change sets or cancels it.
pub(crate) fn name_and_state(change: &ScheduleChange) -> (String, bool) {
    (name_of(change).to_owned(), matches!(change, ScheduleChange::Set(_)))
}

/// Returns the names of the schedules that the changes cancel.
pub(crate) fn cancelled_names(changes: &[ScheduleChange]) -> Vec<String> {
    let cancelled = changes.iter().filter(|change| matches!(change, ScheduleChange::Cancel { .. }));
    cancelled.map(|change| name_of(change).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{Timing, When};

    /// Sets the agent's only schedule. Returns `false` if that is refused.
    fn set(schedules: &mut Schedules, agent_type: &str, key: &str) -> bool {
        let agent = AgentRef::new(agent_type, key).unwrap();
        let when = When { timing: Timing::Every { period_ms: 1_000 }, start_ms: None, until_ms: None };
        let (name, missed, method, request) =
            ("n".to_owned(), Default::default(), "M".to_owned(), Default::default());
        let set = TurnSchedule::Set { name, when, missed, agent: agent.clone(), method, request };
        schedules
            .check(&agent, [].iter(), vec![set], 0)
            .map(|changes| schedules.expect(&agent, &changes))
            .is_ok()
    }

    #[test]
    fn consumer_groups_have_their_own_limit_which_grows_with_the_region() {
        let mut schedules = Schedules::default();
        let fill = |schedules: &mut Schedules, prefix: &str| {
            (0..).take_while(|number| set(schedules, GROUP_TYPE, &format!("{prefix}{number}"))).count()
        };
        assert_eq!(fill(&mut schedules, "a"), REGION_GROUPS_MAX);
        schedules.set_scale(LimitScale::new(384, 64));
        assert_eq!(fill(&mut schedules, "b"), REGION_GROUPS_MAX / 2);
        schedules.set_scale(LimitScale::default());
        assert!(
            set(&mut schedules, GROUP_TYPE, "b5"),
            "a group continues in a region that is above its limit"
        );
        assert!(set(&mut schedules, "a.A", "x") && !set(&mut schedules, GROUP_TYPE, "c"));
        let cancel = ScheduleChange::Cancel { name: "n".to_owned() };
        schedules.expect(&AgentRef::new(GROUP_TYPE, "a0").unwrap(), &[cancel]);
        assert!(schedules.validate().is_ok());
    }

    #[test]
    fn the_limit_of_schedules_grows_with_the_region() {
        let mut schedules = Schedules { expected: 2 * REGION_SCHEDULES_MAX - 1, ..Schedules::default() };
        assert!(!set(&mut schedules, "a.A", "x"));
        schedules.set_scale(LimitScale::new(512, 64));
        assert!(set(&mut schedules, "a.A", "x") && !set(&mut schedules, "a.A", "y"));
    }
}

//! The schedules of a [`super::TestGrid`]. They behave as in a region, but are not stored as rows.

use crate::{
    call::Target,
    due_times::{DueTimes, Firing},
    host::{TurnFailure, TurnSchedule},
    schedule::ScheduleError,
};
use afdg_types::{AgentRef, GridError, MessageId, Missed, Origin, Reason, When, limits::AGENT_SCHEDULES_MAX};
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(super) struct Schedules {
    standing: BTreeMap<(AgentRef, String), Standing>,
    generations: u64,
    /// The messages to a schedule's own agent whose turns have not begun.
    fired: BTreeMap<MessageId, Fired>,
}

#[derive(Clone)]
struct Fired {
    agent: AgentRef,
    name: String,
    is_cancelled: bool,
}

#[derive(Clone)]
struct Standing {
    generation: u64,
    when: When,
    missed: Missed,
    target: Target,
    origin: Origin,
    due_ms: u64,
}

impl Schedules {
    /// Applies the schedule changes of one turn, all or none of them.
    pub(super) fn change(
        &mut self,
        agent: &AgentRef,
        changes: Vec<TurnSchedule>,
        origin: &Origin,
        now_ms: u64,
    ) -> Result<(), TurnFailure> {
        let (mut standing, mut fired) = (self.standing.clone(), self.fired.clone());
        let mut cancel_fired = |name: Option<&str>| {
            for message in fired.values_mut().filter(|message| message.agent == *agent) {
                message.is_cancelled |= name.is_none_or(|name| name == message.name);
            }
        };
        for change in changes {
            match change {
                TurnSchedule::Cancel { name } => {
                    cancel_fired(Some(&name));
                    standing.remove(&(agent.clone(), name));
                }
                TurnSchedule::CancelAll => {
                    cancel_fired(None);
                    standing.retain(|(of, _), _| of != agent);
                }
                TurnSchedule::Set { name, when, missed, agent: to, method, request } => {
                    let first = DueTimes::new(&when).map(|times| times.first(now_ms));
                    let first = first.and_then(|first| first.ok_or(ScheduleError::NeverDue));
                    let first_ms = first.map_err(|error| TurnFailure::TooLarge(error.to_string()))?;
                    let key = (agent.clone(), name);
                    let earlier = standing.get(&key).filter(|earlier| earlier.when == when);
                    let due_ms = earlier.map_or(first_ms, |earlier| earlier.due_ms);
                    self.generations += 1;
                    let target = Target { agent: to, method, request };
                    let generation = self.generations;
                    let identical =
                        earlier.filter(|earlier| earlier.missed == missed && earlier.target == target);
                    let origin = identical.map_or(origin, |earlier| &earlier.origin).clone();
                    standing.insert(key, Standing { generation, when, missed, target, origin, due_ms });
                }
            }
        }
        let count = standing.keys().filter(|(of, _)| of == agent).count();
        if count > AGENT_SCHEDULES_MAX {
            let text =
                format!("{agent} would have {count} schedules; an agent has {AGENT_SCHEDULES_MAX} at most");
            return Err(TurnFailure::TooLarge(text));
        }
        (self.standing, self.fired) = (standing, fired);
        Ok(())
    }

    /// Notes that a message gets its turn. Fails if a turn has cancelled its schedule since that has fired.
    pub(super) fn begin_turn(&mut self, id: MessageId) -> Result<(), GridError> {
        match self.fired.remove(&id) {
            Some(Fired { is_cancelled: true, .. }) => {
                Err(GridError::new(Reason::MessageCancelled, "the message's schedule was cancelled"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn first_due_ms(&self) -> Option<u64> {
        self.standing.values().map(|standing| standing.due_ms).min()
    }

    /// Fires the schedule that is due first. Returns one message for each due time that fires.
    pub(super) fn fire_first(&mut self, now_ms: u64) -> Vec<(u64, MessageId, Target, Origin)> {
        let first = self.standing.iter().min_by_key(|(_, standing)| standing.due_ms);
        let Some((key, Standing { generation, when, missed, target, origin, due_ms })) =
            first.map(|(key, standing)| (key.clone(), standing.clone()))
        else {
            return Vec::new();
        };
        let fire = |times: DueTimes| times.fire(missed, due_ms, now_ms);
        let nothing = Firing { firings: Vec::new(), next_due_ms: None };
        let Firing { firings, next_due_ms } = DueTimes::new(&when).map_or(nothing, fire);
        match (next_due_ms, self.standing.get_mut(&key)) {
            (Some(next_ms), Some(standing)) => standing.due_ms = next_ms,
            _ => {
                self.standing.remove(&key);
            }
        }
        let (agent, name) = key;
        let id = |due_ms| MessageId::of_firing(&agent, &name, generation, due_ms);
        if target.agent == agent {
            let fired = Fired { agent: agent.clone(), name: name.clone(), is_cancelled: false };
            self.fired.extend(firings.iter().map(|due_ms| (id(*due_ms), fired.clone())));
        }
        firings.into_iter().map(|due_ms| (due_ms, id(due_ms), target.clone(), origin.clone())).collect()
    }

    pub(super) fn of(&self, agent: &AgentRef) -> Vec<(String, u64)> {
        let of_agent = self.standing.iter().filter(|((of, _), _)| of == agent);
        of_agent.map(|((_, name), standing)| (name.clone(), standing.due_ms)).collect()
    }
}

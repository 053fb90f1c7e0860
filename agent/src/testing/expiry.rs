//! Deletes the agents of a [`TestGrid`] whose types have the option `expire_after`, at exactly that time.

use super::{State, TestGrid};
use crate::host::TypeDescription;
use afdg_declarations::Declarations;
use afdg_types::AgentRef;
use std::collections::BTreeMap;

pub(super) struct Expiry {
    /// By agent type.
    after_ms: BTreeMap<String, u64>,
    due_ms: BTreeMap<AgentRef, u64>,
    /// The number of each agent's messages that have begun and not ended.
    unfinished: BTreeMap<AgentRef, usize>,
}

/// A message from its first turn until its end.
pub(super) struct Unfinished<'a>(&'a TestGrid, AgentRef);

impl Expiry {
    /// `types` has the newest versions first.
    pub fn new(types: &[TypeDescription]) -> Result<Self, String> {
        let mut after_ms = BTreeMap::new();
        for TypeDescription { name, descriptors, .. } in types {
            let declared = Declarations::of(name, descriptors).map_err(|error| error.to_string())?;
            after_ms.entry(name.clone()).or_insert(declared.expire_after_ms);
        }
        let after_ms = after_ms.into_iter().filter_map(|(name, time_ms)| Some((name, time_ms?))).collect();
        Ok(Self { after_ms, due_ms: BTreeMap::new(), unfinished: BTreeMap::new() })
    }

    pub fn note_change(&mut self, agent: &AgentRef, now_ms: u64) {
        if let Some(after_ms) = self.after_ms.get(agent.agent_type()) {
            self.due_ms.insert(agent.clone(), now_ms.saturating_add(*after_ms));
        }
    }
}

impl State {
    /// Deletes the agents whose time is over, unless they have schedules or unfinished messages.
    pub(super) fn expire(&mut self) {
        let Self { expiry: Expiry { due_ms, unfinished, .. }, agents, sends, schedules, now_ms, .. } = self;
        due_ms.retain(|agent, due_ms| {
            let is_kept = *due_ms > *now_ms
                || unfinished.contains_key(agent)
                || sends.values().any(|(_, target, _)| target.agent == *agent)
                || !schedules.of(agent).is_empty();
            if !is_kept {
                agents.remove(agent);
            }
            is_kept
        });
    }
}

impl<'a> Unfinished<'a> {
    pub fn new(grid: &'a TestGrid, agent: &AgentRef) -> Self {
        *grid.state().expiry.unfinished.entry(agent.clone()).or_default() += 1;
        Self(grid, agent.clone())
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let unfinished = &mut self.0.state().expiry.unfinished;
        if let Some(count @ 2..) = unfinished.remove(&self.1) {
            unfinished.insert(self.1.clone(), count - 1);
        }
    }
}

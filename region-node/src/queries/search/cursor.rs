//! Visits the selected agents in the order of their rows. With an index, it visits only the candidates.

use super::{candidates::Candidates, reader::Reader};
use crate::{queries::inspect::is_selected, scatter::Selection, store::unreadable};
use afdg_conditions::Condition;
use afdg_region_machine::table::entities;
use afdg_types::{AgentRef, GridError, Rows, prefix_end};

pub(super) struct Cursor<'a> {
    pub reader: Reader<'a>,
    rows: &'a dyn Rows,
    /// Here, an empty type selects all types.
    selection: &'a Selection,
    candidates: Candidates,
    /// The first key after all selected agents.
    end: Vec<u8>,
}

impl<'a> Cursor<'a> {
    pub fn new(
        rows: &'a dyn Rows,
        selection: &'a Selection,
        conditions: &[Condition],
    ) -> Result<Self, GridError> {
        let candidates = Candidates::new(rows, &selection.agent_type, conditions).map_err(unreadable)?;
        Ok(Self { reader: Reader::new(rows), rows, selection, candidates, end: selection.end() })
    }

    pub fn is_at_end(&self, key: &[u8]) -> bool {
        key >= self.end.as_slice()
    }

    /// Returns `true` if all steps so far have used an index.
    pub fn is_indexed(&self) -> bool {
        self.candidates.has_index()
    }

    /// Reads the first row of one agent from `key` on. If the agent may match, returns it, and sets `key` to the start of its
    /// rows. Otherwise advances `key` past the agents that can't match.
    pub fn step(&mut self, key: &mut Vec<u8>) -> Result<Option<AgentRef>, GridError> {
        let candidate = self.candidates.seek(self.rows, key).map_err(unreadable)?;
        let Some(agent) = self.reader.first_agent(candidate.unwrap_or(key.as_slice()), &self.end)? else {
            key.clone_from(&self.end);
            return Ok(None);
        };
        *key = entities::prefix(&agent);
        // The candidate, and any others before this agent, were deleted or are in hidden slots.
        if candidate.is_some_and(|candidate| candidate < key.as_slice()) {
            return Ok(None);
        }
        let Selection { agent_type, key_prefix } = self.selection;
        if is_selected(&agent, agent_type) && agent.key().starts_with(key_prefix.as_str()) {
            return Ok(Some(agent));
        }
        *key = behind(&agent);
        if !agent_type.is_empty()
            && let Some(next) = self.selection.skip(&agent)
        {
            *key = next.unwrap_or_else(|| self.end.clone()).max(std::mem::take(key));
        }
        Ok(None)
    }
}

/// Returns the first key after all rows of `agent`.
pub(super) fn behind(agent: &AgentRef) -> Vec<u8> {
    prefix_end(&entities::prefix(agent)).unwrap_or_else(|| entities::END.to_vec())
}

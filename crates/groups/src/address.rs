//! The keys of the agents of groups: see [`tagged_agents`].

use crate::{GroupError, limits::NAME_BYTES_MAX};
use afdg_types::{AgentRef, Slot, tagged_agents, topics::GROUP_TYPE};
use std::collections::BTreeSet;

/// Returns the agent of the group with this name.
pub fn agent_of(name: &str) -> Result<AgentRef, GroupError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    tagged_agents::agent_of(GROUP_TYPE, name).map_err(|_| GroupError::InvalidGroupId)
}

/// The inverse of [`agent_of`].
pub fn name_of(agent: &str) -> Option<&str> {
    tagged_agents::name_of(GROUP_TYPE, agent)
}

/// Returns the slots that can contain groups.
pub fn slots() -> BTreeSet<Slot> {
    tagged_agents::slots(GROUP_TYPE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_valid_name_has_an_agent_in_a_listed_slot() {
        for name in ["billing", "a/b {c} ü", "}", "{}", &"x".repeat(NAME_BYTES_MAX)] {
            let agent = agent_of(name).unwrap();
            assert_eq!(name_of(agent.as_str()), Some(name));
            assert!(slots().contains(&Slot::of(&agent)));
        }
        for name in ["", "a\nb", &"x".repeat(NAME_BYTES_MAX + 1)] {
            assert_eq!(agent_of(name), Err(GroupError::InvalidGroupId));
        }
        assert_eq!(agent_of("billing").unwrap().key(), "{121}billing");
    }
}

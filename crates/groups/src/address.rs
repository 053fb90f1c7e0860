//! The keys of the agents of groups.
//!
//! A key is one of a few tags followed by the group's name, such as `{121}billing`. So all groups are in a few slots, and
//! can be listed without scanning other agents.

use crate::{GroupError, limits::NAME_BYTES_MAX};
use afdg_types::{AgentRef, Slot, topics::GROUP_TYPE};
use std::collections::BTreeSet;

/// Number of tags. Stored keys depend on it.
const TAGS: u16 = 128;

/// Returns the agent of the group with this name.
pub fn agent_of(name: &str) -> Result<AgentRef, GroupError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    let agent = |key: &str| AgentRef::new(GROUP_TYPE, key).map_err(|_| GroupError::InvalidGroupId);
    let tag = Slot::of(&agent(name)?).0 % TAGS;
    agent(&format!("{{{tag}}}{name}"))
}

/// The inverse of [`agent_of`].
pub fn name_of(agent: &str) -> Option<&str> {
    Some(agent.strip_prefix(GROUP_TYPE)?.split_once('}')?.1)
}

/// Returns the slots that can contain groups.
pub fn slots() -> BTreeSet<Slot> {
    (0..TAGS).filter_map(|tag| Slot::of_prefix(GROUP_TYPE, &format!("{{{tag}}}"))).collect()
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

//! The agents of consumer groups, named limits and layers.
//!
//! A key is one of a few tags followed by a name, such as `{121}billing`. So all agents of such a type are in a few slots, and
//! can be listed without scanning other agents.

use crate::{AgentRef, AgentRefError, Slot};
use std::collections::BTreeSet;

/// Number of tags. Stored keys depend on it.
const TAGS: u16 = 128;

/// Returns the agent with this name.
pub fn agent_of(agent_type: &str, name: &str) -> Result<AgentRef, AgentRefError> {
    let tag = Slot::of(&AgentRef::new(agent_type, name)?).0 % TAGS;
    AgentRef::new(agent_type, &format!("{{{tag}}}{name}"))
}

/// The inverse of [`agent_of`].
pub fn name_of<'a>(agent_type: &str, agent: &'a str) -> Option<&'a str> {
    Some(agent.strip_prefix(agent_type)?.split_once('}')?.1)
}

/// Returns the slots that can contain agents of the type.
pub fn slots(agent_type: &str) -> BTreeSet<Slot> {
    (0..TAGS).filter_map(|tag| Slot::of_prefix(agent_type, &format!("{{{tag}}}"))).collect()
}

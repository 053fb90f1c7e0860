//! Forgets an agent type that no node hosts any more, with its limits, subscriptions and indexes, at an administrator's request.

use super::record_action::check_who_and_why;
use crate::{AuditRecord, CatalogState, MUST_REGISTER, NodeState, Refusal, Reply};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveType {
    pub actor: String,
    pub reason: String,
    pub agent_type: String,
    pub at_ms: u64,
}

impl RemoveType {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        state.formed()?;
        check_who_and_why(&self.actor, &self.reason)?;
        let name = self.agent_type;
        // A dead node has to register its types again when it comes back.
        let hosts =
            state.nodes.iter().find(|(_, node)| node.state != NodeState::Dead && node.types.contains(&name));
        if let Some((node, _)) = hosts {
            return Err(Refusal::TypeInUse { node: *node, name });
        }
        if let Some(app) = state.apps.owner_of(&name) {
            let problem = format!("belongs to a kept release of {app}; see 'afdg app releases {app}'");
            return Err(Refusal::InvalidType { name, problem });
        }
        if state.types.remove(&name).is_none() {
            let name = name.chars().take(80).collect::<String>().escape_debug().to_string();
            return Err(Refusal::UnknownType { name });
        }
        state.limits.remove(&name);
        for node in state.nodes.values_mut() {
            if node.types.remove(&name) {
                node.format_version = MUST_REGISTER;
            }
        }
        let removed = state.remove_definitions(self.at_ms, |all| {
            all.subscriptions.retain(|_, subscription| subscription.agent_type != name);
            all.additions.paused.retain(|(agent_type, _)| *agent_type != name);
            all.indexes.retain(|_, index| index.agent_type != name);
        });
        let action = format!("remove the agent type {name}{removed}");
        state.audit(AuditRecord { index, at_ms: self.at_ms, actor: self.actor, reason: self.reason, action });
        Ok(Reply::Recorded { index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        assert_frozen(
            Command::RemoveType(RemoveType {
                actor: "ann".to_owned(),
                reason: "why".to_owned(),
                agent_type: "a.B".to_owned(),
                at_ms: 1_700_000_000_000,
            }),
            "010b03616e6e0377687903612e4280d095ffbc31",
        );
    }
}

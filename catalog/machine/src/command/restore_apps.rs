//! Replaces the apps with those of a backup. All regions must be empty, and closed for the restore.

use super::{record_action::check_who_and_why, register_node::put_types};
use crate::{
    AgentType, AuditRecord, CatalogState, Refusal, Reply,
    apps::{check_size, find_broken, next_revision},
};
use afdg_types::apps::Apps;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreApps {
    pub actor: String,
    pub reason: String,
    pub apps: Apps,
    /// The types of the apps' kept releases.
    pub types: Vec<AgentType>,
    pub at_ms: u64,
}

impl RestoreApps {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        state.formed()?;
        check_who_and_why(&self.actor, &self.reason)?;
        let Self { actor, reason, mut apps, types, at_ms } = self;
        if apps.by_name != state.apps.by_name {
            check_size(&apps)?;
            put_types(types, state)?;
            apps.revision = next_revision(apps.revision.max(state.apps.revision), at_ms);
            if let Some(why) = find_broken(&apps, &state.types) {
                return Err(Refusal::InvalidDefinition {
                    problem: format!("the backup's apps are invalid: {why}"),
                });
            }
            let action =
                format!("restore the apps: {}", Vec::from_iter(apps.by_name.keys().cloned()).join(", "));
            state.apps = Arc::new(apps);
            state.audit(AuditRecord { index, at_ms, actor, reason, action });
        }
        Ok(Reply::AppsChanged(Arc::clone(&state.apps)))
    }
}

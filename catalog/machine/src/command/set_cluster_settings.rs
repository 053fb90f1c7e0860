//! Changes cluster settings, or resets them to their defaults, at an administrator's request.

use super::record_action::check_who_and_why;
use crate::{AuditRecord, CatalogState, Refusal, Reply};
use afdg_types::ClusterSetting;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetClusterSettings {
    pub actor: String,
    pub reason: String,
    /// New values. `None` resets a setting to its default. Settings that are not listed do not change.
    pub settings: BTreeMap<ClusterSetting, Option<u64>>,
    pub at_ms: u64,
}

impl SetClusterSettings {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let invalid = |problem| Refusal::Invalid { field: "settings", problem };
        state.formed()?;
        check_who_and_why(&self.actor, &self.reason)?;
        if self.settings.is_empty() {
            return Err(invalid("are missing".to_owned()));
        }
        let mut changes = Vec::new();
        for (setting, value) in self.settings {
            match value {
                Some(value) => {
                    setting.check(value).map_err(|error| invalid(format!("can't be so: {error}")))?;
                    state.settings.insert(setting, value);
                    changes.push(format!("{setting} = {value}"));
                }
                None => {
                    state.settings.remove(&setting);
                    changes.push(format!("{setting} = default"));
                }
            }
        }
        let action = format!("set the cluster's {}", changes.join(", "));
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
            Command::SetClusterSettings(SetClusterSettings {
                actor: "ann".to_owned(),
                reason: "why".to_owned(),
                settings: [(ClusterSetting::RouterIdsKept, Some(60)), (ClusterSetting::IdsKept, None)].into(),
                at_ms: 1_700_000_000_000,
            }),
            "010703616e6e037768790200013c010080d095ffbc31",
        );
    }
}

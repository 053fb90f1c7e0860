//! Raises the version of the replicated formats at an administrator's request.

use super::{RaiseFormat, record_action::check_who_and_why};
use crate::{AuditRecord, CatalogState, Refusal, Reply};
use afdg_types::{Feature, access::AccessRule};
use serde::{Deserialize, Serialize};

/// A [`RaiseFormat`] with an audit record. A cluster that was open for lack of rules gets [`AccessRule::open`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeCluster {
    pub actor: String,
    pub reason: String,
    pub raise: RaiseFormat,
}

impl UpgradeCluster {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { actor, reason, raise } = self;
        check_who_and_why(&actor, &reason)?;
        let mut action =
            format!("raise the format version from {} to {}", state.format_version(), raise.version);
        let would_close =
            !state.has(Feature::ClosedByDefault) && Feature::ClosedByDefault.is_in(raise.version);
        if would_close && state.rules.is_empty() {
            let added = state.rules.add(AccessRule::open());
            let number = added.map_err(|error| Refusal::InvalidRule { problem: error.to_string() })?;
            action += &format!(", and stay open by rule {number}: {}", AccessRule::open());
        }
        let record = AuditRecord { index, at_ms: raise.at_ms, actor, reason, action };
        let reply = raise.apply(state)?;
        state.audit(record);
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let raise = RaiseFormat { version: 4, at_ms: 1_700_000_000_000 };
        let upgrade = UpgradeCluster { actor: "ann".to_owned(), reason: "why".to_owned(), raise };
        assert_frozen(Command::UpgradeCluster(upgrade), "011503616e6e037768790480d095ffbc31");
    }
}

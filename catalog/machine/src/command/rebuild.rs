//! The first command of a catalog that replaces a lost one: continues with a copy of its state.
//!
//! The copy may lack the last changes, such as the removal of an access rule. So its rules apply only on request.

use crate::{
    AuditRecord, CATALOG_ACTOR, CatalogState, Progress, Refusal, Reply,
    limits::{NODES_MAX, REGIONS_MAX},
};
use afdg_types::access::{AccessRule, Permission};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Running servers may have routes that are newer than the copy, and ignore those of an earlier epoch.
const EPOCHS_SKIPPED: u64 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    /// See [`CatalogState::to_copy`].
    pub copy: Bytes,
    /// The identity that may administer the cluster afterwards.
    pub admin: String,
    /// Keeps the copy's access rules. Otherwise, only `admin` has access.
    pub keep_rules: bool,
    pub at_ms: u64,
}

impl Rebuild {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        if let Some(cluster) = &state.cluster {
            return Err(Refusal::AlreadyFormed { cluster: cluster.id.clone() });
        }
        let invalid = |problem: String| Refusal::Invalid { field: "the copy", problem };
        let copy =
            CatalogState::from_copy(&self.copy).map_err(|error| invalid(format!("is invalid: {error}")))?;
        let (cluster, epoch) = (copy.formed()?.id.clone(), copy.epoch);
        if epoch.0.max(copy.node_id_last).max(copy.last_region()).max(copy.reshaping.last_shift)
            > u64::MAX / 2
            || copy.definitions.revision.max(copy.apps.revision) > u64::MAX / 2
        {
            return Err(invalid("has an invalid epoch or node id".to_owned()));
        }
        *state = CatalogState {
            servers: std::mem::take(&mut state.servers),
            removed_servers: Default::default(),
            // The lengths of the nodes' logs can have decreased since, with `accept_older_data`.
            progress: Progress { time_ms: copy.progress.time_ms, log_records: Default::default() },
            // The lost catalog may have assigned further ids.
            node_id_last: copy.node_id_last + NODES_MAX as u64,
            audit: Default::default(),
            ..copy
        };
        state.epoch.0 += EPOCHS_SKIPPED;
        state.skip_revisions(self.at_ms);
        state.skip_releases(self.at_ms);
        if state.has_shifts() && state.is_placed() {
            // Shift numbers can't be skipped like ids: regions would take the copy's slots as newer than their own.
            state.reshaping.is_unverified = true;
            state.skip_region_ids(state.last_region() + u64::from(REGIONS_MAX));
        }
        let rules = self.change_rules(state)?;
        state.audit(AuditRecord {
            index,
            at_ms: self.at_ms,
            actor: CATALOG_ACTOR.to_owned(),
            reason: "the setting 'rebuild'".to_owned(),
            action: format!("rebuild the catalog from a copy of epoch {epoch}, for {}; {rules}", self.admin),
        });
        Ok(Reply::Formed { cluster })
    }

    /// Returns a description of the change.
    fn change_rules(&self, state: &mut CatalogState) -> Result<String, Refusal> {
        let numbers: Vec<u64> =
            state.rules.iter().map(|(number, _)| number).filter(|_| !self.keep_rules).collect();
        let removed = numbers.into_iter().filter_map(|number| state.rules.remove(number));
        let removed: Vec<String> = removed.map(|rule| rule.to_string()).collect();
        if !state.rules.may_administer(&self.admin) {
            let rule = AccessRule { who: self.admin.clone(), allows: Permission::Administer };
            state.rules.add(rule).map_err(|error| Refusal::InvalidRule { problem: error.to_string() })?;
        }
        Ok(match removed.is_empty() {
            true => "remove no rules".to_owned(),
            false => format!("remove the rules: {}", removed.join("; ")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let rebuild =
            Rebuild { copy: Bytes::from_static(b"c"), admin: "ann".to_owned(), keep_rules: true, at_ms: 8 };
        assert_frozen(Command::Rebuild(rebuild), "011a016303616e6e0108");
    }
}

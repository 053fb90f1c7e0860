//! Makes one surviving replica the only one of its region, at an administrator's request, because a majority is lost.
//!
//! The writes that only the lost replicas had are gone. Further replicas are added afterwards.

use super::record_action::check_who_and_why;
use crate::{AuditRecord, CatalogState, Refusal, Reply};
use afdg_types::{NodeId, RegionId};
use serde::{Deserialize, Serialize};

/// The proposer has checked that the region has no leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoverRegion {
    pub region: RegionId,
    /// The node with the surviving replica.
    pub from: NodeId,
    pub actor: String,
    pub reason: String,
    pub at_ms: u64,
}

impl RecoverRegion {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { region, from, actor, reason, at_ms } = self;
        check_who_and_why(&actor, &reason)?;
        // The survivor may be a replica that has moved away, or one that was being added.
        let may_be_unlisted = state.has_provenance() && state.nodes.contains_key(&from);
        let held = state.regions.get_mut(&region).ok_or(Refusal::UnknownRegion { region })?;
        if !held.replicas.contains(&from) && !may_be_unlisted {
            return Err(Refusal::NotAReplica { node: from, region });
        }
        held.replicas = vec![from];
        state.moves.remove(&region);
        state.recoveries.insert(region, from);
        let action = format!("recover region {region} from its replica on node {from}, without the others");
        state.audit(AuditRecord { index, at_ms, actor, reason, action });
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
            Command::RecoverRegion(RecoverRegion {
                region: RegionId(300),
                from: NodeId(5),
                actor: "ann".to_owned(),
                reason: "why".to_owned(),
                at_ms: 1_700_000_000_000,
            }),
            "0111ac020503616e6e0377687980d095ffbc31",
        );
    }
}

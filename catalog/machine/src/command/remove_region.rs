//! Removes a region that has no slots and takes part in no shift. Its nodes delete their replicas
//! once other regions have confirmed that they hold the slots.

use crate::{CatalogState, Refusal, Reply};
use afdg_types::RegionId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveRegion {
    pub region: RegionId,
    /// The reason for which the split that has created the region is given up. Required if the split is unfinished.
    pub given_up: Option<String>,
    pub at_ms: u64,
}

impl RemoveRegion {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { region, given_up, at_ms } = self;
        state.check_shifts()?;
        let is_awaited = state.goal_of(region).is_some_and(|goal| !goal.is_merge()) && given_up.is_none();
        if !state.region(region)?.slots.is_empty() || state.shift_of(region).is_some() || is_awaited {
            return Err(Refusal::RegionInUse { region });
        }
        state.reshaping.last_region = state.last_region();
        state.regions.remove(&region);
        state.moves.remove(&region);
        state.recoveries.remove(&region);
        state.provenance.remove(&region);
        state.reshaping.refusals.remove(&region);
        state.reshaping.intents.retain(|id, intent| *id != region && intent.goal.partner() != Some(region));
        if let Some(reason) = given_up {
            state.audit_own(index, at_ms, format!("give up the new region {region}"), reason);
        }
        Ok(Reply::RegionRemoved { region })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let command = RemoveRegion { region: RegionId(300), given_up: Some("why".to_owned()), at_ms: 8 };
        assert_frozen(Command::RemoveRegion(command), "0121ac02010377687908");
    }
}

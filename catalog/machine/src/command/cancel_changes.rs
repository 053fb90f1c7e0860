//! Cancels the move, the split or merge, and the shift of a region, at an administrator's request.
//!
//! This is safe at any moment. No replica is deleted before its group has removed it, and the target of a shift still
//! decides. So a change that was nearly complete may take effect all the same.

use super::{RequestedBy, record_action::check_who_and_why};
use crate::{AuditRecord, CatalogState, Intent, Refusal, Reply};
use afdg_types::RegionId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelChanges {
    pub region: RegionId,
    pub requested_by: RequestedBy,
    pub at_ms: u64,
}

impl CancelChanges {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { region, requested_by: RequestedBy { actor, reason }, at_ms } = self;
        check_who_and_why(&actor, &reason)?;
        let action = format!("cancel {}", state.cancellable(region)?.join(", and "));
        state.moves.remove(&region);
        state.reshaping.intents.retain(|id, intent| !involves((id, intent), region));
        let shift = state.shift_of(region).map(|shift| shift.number);
        state.interrupted.extend(shift);
        state.audit(AuditRecord { index, at_ms, actor, reason, action });
        Ok(Reply::Recorded { index })
    }
}

impl CatalogState {
    /// Describes what [`CancelChanges`] would cancel. Fails if there is nothing.
    pub fn cancellable(&self, region: RegionId) -> Result<Vec<String>, Refusal> {
        self.region(region)?;
        let moved = self
            .moves
            .get(&region)
            .map(|planned| format!("the move of region {region} to node {}", planned.to));
        let intents = self.reshaping.intents.iter().filter(|intent| involves(*intent, region));
        let intents = intents.map(|(id, intent)| match intent.goal.is_merge() {
            true => format!("the merge of region {id}"),
            false => format!("the split that fills region {id}"),
        });
        let shift = self
            .shift_of(region)
            .map(|shift| format!("the shift from region {} to region {}", shift.from, shift.to));
        let all: Vec<String> = moved.into_iter().chain(intents).chain(shift).collect();
        if all.is_empty() { Err(Refusal::NothingToCancel { region }) } else { Ok(all) }
    }
}

fn involves((id, intent): (&RegionId, &Intent), region: RegionId) -> bool {
    *id == region || intent.goal.partner() == Some(region)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
        let command = CancelChanges { region: RegionId(300), requested_by, at_ms: 8 };
        assert_frozen(Command::CancelChanges(command), "012aac0203616e6e0377687908");
    }
}

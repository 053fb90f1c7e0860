//! Copies the catalog's subscriptions and indexes into the region's rows, so that `apply` can depend on them.

use super::OpOutcome;
use crate::table::{
    definitions,
    index_states::{self, IndexNumber, IndexState},
};
use afdg_types::{IndexId, RowsError, RowsMut, SubscriptionId, definitions::Definitions, indexes::Index};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Changes nothing unless its revision is above the region's. The outcome tells whether [`super::Upkeep`] is needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowDefinitions {
    pub revision: u64,
    /// The generation of each subscription.
    pub subscriptions: BTreeMap<SubscriptionId, u64>,
    pub indexes: BTreeMap<IndexId, Index>,
}

impl FollowDefinitions {
    pub fn of(definitions: &Definitions) -> Self {
        let subscriptions = definitions.subscriptions.iter().map(|(id, one)| (*id, one.generation)).collect();
        Self { revision: definitions.revision, subscriptions, indexes: definitions.indexes.clone() }
    }

    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let is_newer = definitions::follow(rows, self.revision, &self.subscriptions)?;
        if is_newer {
            self.follow_indexes(rows)?;
        }
        Ok(OpOutcome::Done { more: definitions::needs_upkeep(rows)? })
    }

    fn follow_indexes(&self, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
        let states = index_states::all(rows)?;
        for (id, (number, state)) in &states {
            let wanted = self.indexes.get(id);
            if wanted.is_none() || state.maintained() != wanted {
                index_states::set(rows, *id, *number, Some(&IndexState::Clearing { then: wanted.cloned() }))?;
            }
        }
        let added = self.indexes.iter().filter(|(id, _)| !states.contains_key(*id));
        let free =
            (0..=u16::MAX).map(IndexNumber).filter(|free| states.values().all(|(used, _)| used != free));
        for ((id, index), number) in added.zip(free) {
            index_states::set(rows, *id, number, Some(&IndexState::new(index.clone())))?;
        }
        Ok(())
    }
}

//! Stores how far the readers of subscriptions have delivered this region's partitions.

use super::OpOutcome;
use crate::table::{
    definitions::Followed,
    positions::{self, Position},
};
use afdg_types::{RowsError, RowsMut, SlotSet, SubscriptionId, topics::PartitionId};
use serde::{Deserialize, Serialize};

/// Skips positions of slots that are not served, of other generations, and below the stored ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavePositions {
    pub positions: Vec<(PartitionId, SubscriptionId, Position)>,
}

impl SavePositions {
    /// Without `served`, the region serves all slots.
    pub(crate) fn apply(
        &self,
        served: Option<&SlotSet>,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let followed = Followed::read(rows)?;
        for &(partition, subscription, position) in &self.positions {
            let is_served = served.is_none_or(|slots| slots.contains(partition.slot));
            if !is_served || !followed.has(subscription, position.generation) {
                continue;
            }
            let is_newer = |stored: Position| {
                (stored.generation, stored.offset) < (position.generation, position.offset)
            };
            if positions::get(rows, partition, subscription)?.is_none_or(is_newer) {
                positions::put(rows, partition, subscription, position)?;
            }
        }
        Ok(OpOutcome::Done { more: false })
    }
}

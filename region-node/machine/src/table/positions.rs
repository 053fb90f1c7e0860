//! The offset at which a subscription's reader continues in a partition. Key: `0x29`, the subscription (u64 BE), the
//! partition. Value: [`Position`].
//!
//! A position belongs to the partition's slot. Deleting the subscription or its topic deletes the position.

use super::{POSITIONS, decode_value, encode_value, subscription_prefix};
use afdg_types::{Rows, RowsError, RowsMut, Slot, SubscriptionId, topics::PartitionId};
use serde::{Deserialize, Serialize};

/// The progress of one generation of a subscription in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub generation: u64,
    /// All records below this offset are accepted or skipped.
    pub offset: u64,
}

pub fn get(
    rows: &dyn Rows,
    partition: PartitionId,
    subscription: SubscriptionId,
) -> Result<Option<Position>, RowsError> {
    rows.get(&key(partition, subscription))?.map(|value| decode_value("position", &value)).transpose()
}

pub(crate) fn put(
    rows: &mut dyn RowsMut,
    partition: PartitionId,
    subscription: SubscriptionId,
    position: Position,
) -> Result<(), RowsError> {
    rows.put(key(partition, subscription).into(), encode_value(&position)?);
    Ok(())
}

/// Returns the slot that the part of a key after the subscription names, if that part is valid.
pub(super) fn check_key(rest: &[u8]) -> Option<Slot> {
    PartitionId::from_bytes(rest).filter(|(_, more)| more.is_empty()).map(|(partition, _)| partition.slot)
}

fn key(partition: PartitionId, subscription: SubscriptionId) -> Vec<u8> {
    let mut key = subscription_prefix(POSITIONS, subscription);
    key.extend(partition.to_bytes());
    key
}

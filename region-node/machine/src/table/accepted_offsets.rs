//! The offset below which a slot has accepted the records of a partition. Key: `0x28`, the subscription (u64 BE), the
//! receiving slot (u16 BE), the partition's index (u32 BE). Value: [`Position`].
//!
//! Offsets are stored per slot, so that shifts and restores can move them with their agents.

use super::{ACCEPTED_OFFSETS, decode_value, encode_value, positions::Position, subscription_prefix};
use afdg_types::{Rows, RowsError, RowsMut, SLOTS, Slot, SubscriptionId};
use bytes::BufMut;

#[derive(Clone, Copy, Debug)]
pub struct OffsetKey {
    pub subscription: SubscriptionId,
    pub slot: Slot,
    /// Index of the partition.
    pub partition: u32,
}

impl OffsetKey {
    fn encode(self) -> Vec<u8> {
        let mut key = subscription_prefix(ACCEPTED_OFFSETS, self.subscription);
        key.put_u16(self.slot.0);
        key.put_u32(self.partition);
        key
    }
}

pub fn get(rows: &dyn Rows, key: OffsetKey) -> Result<Option<Position>, RowsError> {
    rows.get(&key.encode())?.map(|value| decode_value("accepted offset", &value)).transpose()
}

pub(crate) fn put(rows: &mut dyn RowsMut, key: OffsetKey, position: Position) -> Result<(), RowsError> {
    rows.put(key.encode().into_boxed_slice().into(), encode_value(&position)?);
    Ok(())
}

/// Returns the slot that the part of a key after the subscription names, if that part is valid.
pub(super) fn check_key(rest: &[u8]) -> Option<Slot> {
    let (slot, partition) = rest.split_first_chunk()?;
    let slot = u16::from_be_bytes(*slot);
    (slot < SLOTS && partition.len() == size_of::<u32>()).then_some(Slot(slot))
}

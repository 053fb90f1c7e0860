//! The slots of the region, and what it keeps of shifts.
//!
//! | key | value |
//! | --- | --- |
//! | `0x04` | [`Ownership`]. Absent until the region's first leadership has stored it |
//! | `0x05` | the key at which the purge of leftover rows continues |
//! | `0x06` | the [`Gap`] of a restored region from which this one has got slots |

use super::{
    INHERITED_GAP, OWNERSHIP, PURGE_POSITION, decode_value, encode_value,
    restore::{self, Gap},
};
use afdg_types::{Rows, RowsError, RowsMut, shift::Ownership};
use bytes::Bytes;

pub const KEY: &[u8] = &[OWNERSHIP];

pub fn get(rows: &dyn Rows) -> Result<Option<Ownership>, RowsError> {
    rows.get(KEY)?.map(|value| decode(&value)).transpose()
}

/// Decodes the value of the row [`KEY`].
pub fn decode(value: &[u8]) -> Result<Ownership, RowsError> {
    decode_value("list of slots", value)
}

pub(crate) fn put(rows: &mut dyn RowsMut, ownership: &Ownership) -> Result<(), RowsError> {
    rows.put(Bytes::from_static(KEY), encode_value(ownership)?);
    Ok(())
}

pub(crate) fn purge_position(rows: &dyn Rows) -> Result<Bytes, RowsError> {
    Ok(rows.get(&[PURGE_POSITION])?.unwrap_or_default())
}

/// With `None`, the next purge starts at the first row.
pub(crate) fn set_purge_position(rows: &mut dyn RowsMut, position: Option<Bytes>) {
    let key = Bytes::from_static(&[PURGE_POSITION]);
    match position {
        Some(position) => rows.put(key, position),
        None => rows.delete(key),
    }
}

/// Returns the time between the backup and the restore of the region's data. Empty if it was not restored.
pub fn gap(rows: &dyn Rows) -> Result<Gap, RowsError> {
    match (restore::get(rows)?, rows.get(&[INHERITED_GAP])?) {
        (Some(state), _) => Ok(state.gap),
        (None, Some(value)) => decode_value("inherited gap", &value),
        (None, None) => Ok(Gap::default()),
    }
}

/// Keeps the gap of a region from which this one gets slots. All regions of a cluster come from the same backup.
pub(crate) fn inherit_gap(rows: &mut dyn RowsMut, gap: Gap) -> Result<(), RowsError> {
    if gap != Gap::default() {
        rows.put(Bytes::from_static(&[INHERITED_GAP]), encode_value(&gap)?);
    }
    Ok(())
}

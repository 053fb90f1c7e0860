//! The backup from which the region is restored. Key: `0x03`. Value: [`RestoreState`].

use super::{ENTITIES, PARTITION_HEADS, RESTORE, ROUTER_IDS_FORGOTTEN, decode_value, encode_value};
use afdg_types::{Rows, RowsError, RowsMut};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// Id of the backup.
    pub backup: String,
    pub gap: Gap,
    /// Until the restore is finished, the region handles no messages.
    pub is_finished: bool,
}

/// The time between a backup and its restore.
///
/// Message ids, unfinished messages and records don't age during the gap. Otherwise, the restore of an old backup would forget ids,
/// and could not finish the transfers that were in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Time of the backup, milliseconds since the Unix epoch.
    pub start_ms: u64,
    pub length_ms: u64,
}

impl Gap {
    /// Returns the time from which the age of an event counts that happened at `time_ms`.
    pub fn skip(self, time_ms: u64) -> u64 {
        time_ms.min(self.start_ms).saturating_add(self.length_ms).max(time_ms)
    }
}

pub fn get(rows: &dyn Rows) -> Result<Option<RestoreState>, RowsError> {
    rows.get(&[RESTORE])?.map(|value| decode_value("restore", &value)).transpose()
}

pub(crate) fn put(rows: &mut dyn RowsMut, state: &RestoreState) -> Result<(), RowsError> {
    rows.put(Bytes::from_static(&[RESTORE]), encode_value(state)?);
    Ok(())
}

/// Returns `true` if a restore has begun and is not finished.
pub fn is_running(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(get(rows)?.is_some_and(|state| !state.is_finished))
}

/// Returns `true` if the region has no entities, messages, schedules, replies, partitions or progress of subscriptions.
/// Its copy of the definitions does not count, because programs declare theirs before a restore can begin.
pub fn is_empty(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(rows.scan(&[ENTITIES], Some(&[ROUTER_IDS_FORGOTTEN]), 1)?.is_empty()
        && rows.scan(&[PARTITION_HEADS], None, 1)?.is_empty())
}

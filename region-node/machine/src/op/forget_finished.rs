//! Deletes the oldest rows of finished workflows, a bounded number per operation.

use super::OpOutcome;
use crate::table::finished::{self, Key, Scope};
use afdg_types::{Rows, RowsError, RowsMut, Slot, SlotSet};
use serde::{Deserialize, Serialize};

/// Maximum number of messages that one operation deletes: a few milliseconds of work.
const MESSAGES_PER_OP: usize = 256;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForgetFinished {
    pub scope: Scope,
    /// Messages that have ended earlier are deleted, milliseconds since the Unix epoch.
    pub before_ms: u64,
    /// Later ones are deleted too, as long as the rows of their type are larger.
    pub bytes_max: u64,
}

impl ForgetFinished {
    /// Returns `true` if the operation would delete something.
    pub fn is_due(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        self.scope.oldest(rows, 1)?.first().map_or(Ok(false), |oldest| self.selects(rows, oldest))
    }

    /// `slots` are those that the region serves. A shift is moving the rows of others.
    pub(crate) fn apply(
        &self,
        slots: Option<&SlotSet>,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let oldest = self.scope.oldest(rows, MESSAGES_PER_OP)?;
        let mut has_deleted = false;
        for key in oldest.iter().filter(|key| slots.is_none_or(|slots| slots.contains(Slot::of(&key.agent))))
        {
            if !self.selects(rows, key)? {
                return Ok(OpOutcome::Done { more: false });
            }
            finished::delete(rows, key)?;
            has_deleted = true;
        }
        Ok(OpOutcome::Done { more: has_deleted && oldest.len() == MESSAGES_PER_OP })
    }

    fn selects(&self, rows: &dyn Rows, key: &Key) -> Result<bool, RowsError> {
        Ok(key.stamp.ended_ms < self.before_ms
            || finished::size_of_type(rows, key.agent.agent_type())? > self.bytes_max)
    }
}

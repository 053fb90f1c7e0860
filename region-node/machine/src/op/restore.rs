//! One step of the restore of a backup into an empty region. Every step can be repeated.
//!
//! The leader proposes each step as the first entry of a new leadership. So no turn that ran before the step is applied
//! after it.

use super::OpOutcome;
use crate::table::{
    backup_row::BackupRow,
    numbers::Numbers,
    restore::{self, Gap, RestoreState},
};
use afdg_types::{RowsError, RowsMut, shift::Ownership};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// Id of the backup.
    pub backup: String,
    pub step: RestoreStep,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RestoreStep {
    Begin(Gap),
    /// Keys and values: see [`BackupRow`].
    Put(Vec<(Bytes, Bytes)>),
    Finish,
}

impl Restore {
    pub(crate) fn apply(
        &self,
        ownership: Option<&Ownership>,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let is_shifting = ownership.is_some_and(|own| own.transfer.is_some() || !own.leftover.is_empty());
        let is_served = |row: &BackupRow| {
            ownership.zip(row.slot()).is_none_or(|(own, slot)| own.tenure_of(slot).is_some())
        };
        match (restore::get(rows)?, &self.step) {
            (None, &RestoreStep::Begin(gap)) if !is_shifting && restore::is_empty(rows)? => {
                restore::put(rows, &RestoreState { backup: self.backup.clone(), gap, is_finished: false })?;
            }
            (None, _) => return Ok(OpOutcome::NotRestored),
            (Some(state), _) if state.backup != self.backup => return Ok(OpOutcome::NotRestored),
            (Some(_), RestoreStep::Begin(_)) => {}
            // Turns may have changed these rows by now.
            (Some(state), RestoreStep::Put(_)) if state.is_finished => {}
            (Some(state), RestoreStep::Put(new)) => {
                let decoded = new.iter().map(|(key, value)| BackupRow::decode(key, value));
                let decoded = decoded.map(|row| row.ok().filter(is_served));
                let Some(decoded) = decoded.collect::<Option<Vec<_>>>() else {
                    return Ok(OpOutcome::NotRestored);
                };
                let mut is_complete = true;
                for row in decoded {
                    is_complete &= row.put(state.gap, rows)?;
                }
                *numbers = Numbers::restore(rows)?;
                if !is_complete {
                    return Ok(OpOutcome::NotRestored);
                }
            }
            (Some(state), RestoreStep::Finish) => {
                restore::put(rows, &RestoreState { is_finished: true, ..state })?
            }
        }
        Ok(OpOutcome::Done { more: false })
    }
}

//! Records a step for a running turn: the result of an action, a new promise, its deadline, or its timeout.
//!
//! A final result is never replaced. The turn reads the row afterwards to learn which result counts.

use super::OpOutcome;
use crate::table::{
    recorded_turns,
    steps::{self, StepKey, StepState, StoredStep},
};
use afdg_types::{RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordStep {
    pub key: StepKey,
    pub step: StoredStep,
}

impl RecordStep {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let Self { key, step } = self;
        match steps::get(rows, key)? {
            None | Some(StoredStep { state: StepState::Failed(_), .. }) => {
                // Without the record, nothing would delete the row.
                if !recorded_turns::contains(rows, &key.agent, key.message_id)? {
                    return Ok(OpOutcome::RefusedGone);
                }
                steps::put(rows, key, step)?;
            }
            Some(StoredStep { course, digest, state: StepState::Open { .. } }) => {
                steps::put(rows, key, &StoredStep { course, digest, state: step.state.clone() })?;
            }
            Some(StoredStep { state: StepState::Done(_), .. }) => {}
        }
        Ok(OpOutcome::Done { more: false })
    }
}

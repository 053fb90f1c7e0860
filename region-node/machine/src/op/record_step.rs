//! Records a step for a running turn: the result of an action, a new promise or wait, or its deadline or end.
//!
//! A final result is never replaced. The turn reads the row afterwards to learn which result counts.

use super::OpOutcome;
use crate::table::{
    recorded_turns, refusals,
    steps::{self, StepKey, StepState, StoredStep},
};
use afdg_types::{RowsError, RowsMut, waits::is_wait};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordStep {
    pub key: StepKey,
    pub step: StoredStep,
}

impl RecordStep {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let Self { key, step } = self;
        // A wait may end with a named promise that a refused turn has written.
        if has_refusals && is_wait(&key.name) && refusals::contains(rows, &key.agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        match steps::get(rows, key)? {
            None | Some(StoredStep { state: StepState::Failed(_), .. }) => {
                // Without the record, nothing would delete the row.
                if !recorded_turns::contains(rows, &key.agent, key.message_id)? {
                    return Ok(OpOutcome::RefusedGone);
                }
                steps::put(rows, key, step)?;
            }
            Some(StoredStep {
                course,
                digest,
                state: StepState::Open { .. } | StepState::Labelled { .. },
            }) => {
                steps::put(rows, key, &StoredStep { course, digest, state: step.state.clone() })?;
            }
            Some(StoredStep { state: StepState::Done(_), .. }) => {}
        }
        Ok(OpOutcome::Done { more: false })
    }
}

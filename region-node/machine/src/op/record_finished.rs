//! Stores the timeline of a workflow that ends. Precedes the operation that ends it, in the same entry.

use super::OpOutcome;
use crate::table::{
    finished::{self, Finished, Key},
    refusals, replies,
};
use afdg_types::{RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordFinished {
    pub key: Key,
    /// Without its completions, which are in the message's rows.
    pub finished: Finished,
}

impl RecordFinished {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let (agent, id) = (&self.key.agent, self.key.stamp.message_id);
        // The next operation is refused for the same reasons, and reports that.
        let is_refused = has_refusals && refusals::contains(rows, agent, term)?;
        if !is_refused && replies::get(rows, id)?.is_none() {
            let completions = finished::completions(rows, agent, id)?;
            finished::put(rows, &self.key, &Finished { completions, ..self.finished.clone() })?;
        }
        Ok(OpOutcome::Done { more: false })
    }
}

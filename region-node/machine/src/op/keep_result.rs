//! Gives suspended messages a copy of a named promise's result, because a turn has reset the promise before their own turns.
//!
//! The operation follows that turn's commit in the same entry.

use super::OpOutcome;
use crate::{
    Suspended,
    table::{
        inbox, refusals,
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    AgentRef, MessageId, RowsError, RowsMut,
    steps::{StepResult, note_step},
    waits::reset_note,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeepResult {
    pub agent: AgentRef,
    /// Messages that don't wait for the promise, or that have a copy already, are ignored.
    pub message_ids: Vec<MessageId>,
    /// The promise's name.
    pub name: String,
    pub result: StepResult,
}

impl KeepResult {
    /// Returns the approximate size in an entry.
    pub fn bytes(&self) -> usize {
        self.message_ids.len() * (MessageId::BYTES + 1) + self.result.as_ref().map_or(0, |value| value.len())
    }

    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        // The refused turn may also have completed the promise.
        if has_refusals && refusals::contains(rows, &self.agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        for &message_id in &self.message_ids {
            let found = inbox::find(rows, message_id)?.filter(|(agent, _)| *agent == self.agent);
            let Some((agent, send)) = found else { continue };
            let Some(suspended) = Suspended::of(&send.method, &send.request) else { continue };
            let key =
                StepKey { agent, message_id, name: note_step(&reset_note(suspended.count, &self.name)) };
            let waits = suspended.awaiting.is_some_and(|awaiting| awaiting.names.contains(&self.name));
            if waits && steps::get(rows, &key)?.is_none() {
                let state = StepState::Done(self.result.clone());
                steps::put(rows, &key, &StoredStep { course: 0, digest: send.digest, state })?;
            }
        }
        Ok(OpOutcome::Done { more: false })
    }
}

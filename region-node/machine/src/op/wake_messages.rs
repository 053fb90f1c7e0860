//! Makes messages in the inbox due now: suspended ones whose named promise is about to be written, or a failed send that
//! an operator retries.

use super::OpOutcome;
use crate::table::inbox;
use afdg_types::{AgentRef, MessageId, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WakeMessages {
    pub agent: AgentRef,
    /// Messages that are due already, have ended, or belong to another agent are ignored.
    pub message_ids: Vec<MessageId>,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl WakeMessages {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let mut was_due_ms = Vec::new();
        for &id in &self.message_ids {
            let Some(place) = inbox::place(rows, id)?.filter(|place| place.agent == self.agent) else {
                continue;
            };
            let mut send = inbox::get(rows, &place)?;
            if send.due_ms > self.now_ms {
                was_due_ms.push((id, send.due_ms));
                // A failed send keeps its age.
                (send.due_ms, send.ready_ms) = (self.now_ms, send.ready_ms.min(self.now_ms));
                inbox::put(rows, &place, &send)?;
            }
        }
        Ok(OpOutcome::Woken { was_due_ms })
    }
}

//! Lets any version of an agent type run a recorded turn, because the turn's own version can't finish it.

use super::OpOutcome;
use crate::table::recorded_turns::{self, RecordedTurn};
use afdg_types::{AgentRef, MessageId, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReleaseVersion {
    pub agent: AgentRef,
    /// Id of the turn's message.
    pub message_id: MessageId,
}

impl ReleaseVersion {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        if let Some(turn) =
            recorded_turns::get(rows, &self.agent)?.filter(|turn| turn.message_id == self.message_id)
        {
            recorded_turns::put(rows, &self.agent, &RecordedTurn { version: None, ..turn })?;
        }
        Ok(OpOutcome::Done { more: false })
    }
}

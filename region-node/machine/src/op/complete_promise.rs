//! Gives an open promise its result. A message that is suspended for the promise becomes due.

use super::OpOutcome;
use crate::table::{
    inbox,
    replies::{self, Reply, TurnReply},
    steps::{self, StepKey, StepState, StoredStep},
};
use afdg_types::{MessageId, RowsError, RowsMut, Slot, steps::StepResult};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CompletePromise {
    pub key: StepKey,
    pub result: StepResult,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Id of the completing message. Its reply is recorded, so that it can be repeated after the promise is gone.
    pub message_id: MessageId,
    /// See [`Reply::digest`].
    pub digest: u128,
    /// See [`Reply::expires_at_s`].
    pub expires_at_s: u64,
}

impl CompletePromise {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let Some(StoredStep { course, digest, state: StepState::Open { until_ms } }) =
            steps::get(rows, &self.key)?
        else {
            return Ok(OpOutcome::NotCompleted);
        };
        steps::put(
            rows,
            &self.key,
            &StoredStep { course, digest, state: StepState::Done(self.result.clone()) },
        )?;
        let reply = Reply {
            slot: Slot::of(&self.key.agent),
            digest: self.digest,
            expires_at_s: self.expires_at_s,
            reply: TurnReply::Response(Bytes::new()),
        };
        replies::forget(rows, self.message_id)?;
        replies::put(rows, self.message_id, reply)?;

        if let Some(place) = inbox::place(rows, self.key.message_id)? {
            let mut send = inbox::get(rows, &place)?;
            // A suspended message is due at the deadline of its promise.
            if Some(send.due_ms) == until_ms && send.due_ms > self.now_ms {
                (send.due_ms, send.ready_ms) = (self.now_ms, self.now_ms);
                inbox::put(rows, &place, &send)?;
                return Ok(OpOutcome::Completed { was_due_ms: until_ms });
            }
        }
        Ok(OpOutcome::Completed { was_due_ms: None })
    }
}

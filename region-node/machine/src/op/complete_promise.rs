//! Gives an open promise its result. A message that is suspended for the promise becomes due.

use super::OpOutcome;
use crate::{
    Suspended,
    table::{
        inbox::{self, AcceptedSend},
        replies::{self, Reply, TurnReply},
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    MessageId, RowsError, RowsMut, Slot,
    planted::{Bug, planted},
    steps::{StepResult, promise_number},
};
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
        let open = steps::get(rows, &self.key)?.filter(|step| step.state.is_open());
        let Some(StoredStep { course, digest, state }) = open else {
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
            // An empty response is never erased.
            number: 0,
        };
        replies::forget(rows, self.message_id)?;
        replies::put(rows, self.message_id, reply)?;

        if let Some(place) = inbox::place(rows, self.key.message_id)? {
            let mut send = inbox::get(rows, &place)?;
            // A message that is suspended for this promise alone is due at the promise's deadline.
            let due_ms = send.due_ms;
            if due_ms > self.now_ms && (Some(due_ms) == state.until_ms() || self.is_awaited_by(&send)) {
                (send.due_ms, send.ready_ms) = (self.now_ms, self.now_ms);
                inbox::put(rows, &place, &send)?;
                return Ok(OpOutcome::Completed { was_due_ms: Some(due_ms) });
            }
        }
        Ok(OpOutcome::Completed { was_due_ms: None })
    }

    /// Returns `true` if the message's wait lists the promise. After a failed attempt, the message waits for its retry
    /// instead.
    fn is_awaited_by(&self, send: &AcceptedSend) -> bool {
        let number = promise_number(&self.key.name).filter(|_| send.attempts == 0);
        number.filter(|_| !planted(Bug::WaitForFirstNotWoken)).is_some_and(|number| {
            Suspended::awaiting(&send.method, &send.request)
                .is_some_and(|awaiting| awaiting.promises.contains(&number))
        })
    }
}

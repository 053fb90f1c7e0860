//! Commits the effects of a turn whose handler waits. Its message gets no reply yet: it waits in the inbox like a delayed
//! send, until one of its promises is completed or its deadline has passed.

use super::{CommitTurn, OpOutcome};
use crate::{
    Suspended,
    table::{
        inbox::{self, AcceptedSend, Place},
        numbers::Numbers,
        refusals, replies,
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    Rows, RowsError, RowsMut,
    steps::promise_step,
    waits::{Awaiting, wait_step},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SuspendTurn {
    /// The effects. The reply is ignored, and the origin is also that of the message's next turn.
    pub turn: CommitTurn,
    /// Method and request of the next turn: see [`afdg_types::steps::Resumed`] and [`crate::Suspended`].
    pub method: String,
    pub request: Bytes,
    /// Number of the promise. Ignored, like the timeout, if the request has [`Suspended::awaiting`].
    pub promise: u16,
    pub timeout_ms: u64,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl SuspendTurn {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let CommitTurn { ref agent, message_id, digest, .. } = self.turn;
        if has_refusals && refusals::contains(rows, agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        if let Some(known) = replies::get(rows, message_id)? {
            refusals::put(rows, agent, term);
            return Ok(OpOutcome::Duplicate { digest: known.digest, reply: known.reply });
        }
        let first_send = self.turn.put_effects(numbers, rows)?;
        let (refusals, place) = match inbox::place(rows, message_id)? {
            Some(place) => (inbox::get(rows, &place)?.refusals, place),
            None => (0, Place { agent: agent.clone(), number: numbers.assign(1, rows) }),
        };
        let due_ms = match Suspended::awaiting(&self.method, &self.request) {
            Some(awaiting) => self.due_ms(&awaiting, rows)?,
            None => self.begin_wait(rows)?,
        };
        let send = AcceptedSend {
            message_id,
            method: self.method.clone(),
            request: self.request.clone(),
            digest,
            // Later sends of the same sender don't wait for this one any more.
            sender: None,
            accepted_ms: self.now_ms,
            ready_ms: due_ms,
            due_ms,
            attempts: 0,
            // The ids of calls depend on this number, and must differ from those of refused attempts.
            refusals,
            last_failure: None,
            run: None,
            origin: self.turn.origin.for_later(),
        };
        inbox::put(rows, &place, &send)?;
        Ok(OpOutcome::Suspended { first_send, send: Box::new(send) })
    }

    /// Returns the time at which the message of a wait is due: now if the wait or one of its promises has a result.
    fn due_ms(&self, awaiting: &Awaiting, rows: &dyn Rows) -> Result<u64, RowsError> {
        for &number in &awaiting.promises {
            if steps::get(rows, &self.key(promise_step(number)))?.is_none_or(|step| !step.state.is_open()) {
                return Ok(self.now_ms);
            }
        }
        let wait = steps::get(rows, &self.key(wait_step(awaiting.number)))?;
        Ok(wait.and_then(|wait| wait.state.until_ms()).unwrap_or(self.now_ms))
    }

    /// Sets the deadline of a single promise unless it has one. Returns the time at which the message is due.
    fn begin_wait(&self, rows: &mut dyn RowsMut) -> Result<u64, RowsError> {
        let key = self.key(promise_step(self.promise));
        let open = steps::get(rows, &key)?.filter(|step| step.state.is_open());
        let Some(StoredStep { course, digest, state }) = open else { return Ok(self.now_ms) };
        let until_ms = state.until_ms().unwrap_or(self.now_ms.saturating_add(self.timeout_ms));
        steps::put(
            rows,
            &key,
            &StoredStep { course, digest, state: StepState::Open { until_ms: Some(until_ms) } },
        )?;
        Ok(until_ms)
    }

    fn key(&self, name: String) -> StepKey {
        StepKey { agent: self.turn.agent.clone(), message_id: self.turn.message_id, name }
    }
}

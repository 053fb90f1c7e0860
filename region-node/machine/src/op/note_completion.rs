//! Adds a request that completes a promise, or that tries to, to the timeline of the promise's message.
//!
//! For a request that may succeed, the operation precedes [`CompletePromise`](super::CompletePromise) in the same entry.

use super::OpOutcome;
use crate::table::{
    finished,
    steps::{self, StepKey},
};
use afdg_types::{
    AgentRef, MessageId, Reason, RowsError, RowsMut,
    steps::promise_step,
    timeline::{CompletionEvent, EventEnd},
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NoteCompletion {
    pub agent: AgentRef,
    /// The promise's message. If the region knows neither the promise nor that message, nothing is stored.
    pub message_id: MessageId,
    pub event: CompletionEvent,
    /// The request has been refused, and the event says why. Otherwise, it is refused unless the promise is open.
    pub is_refused: bool,
}

impl NoteCompletion {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let Self { agent, message_id, .. } = self;
        let key =
            StepKey { agent: agent.clone(), message_id: *message_id, name: promise_step(self.event.promise) };
        if let Some(step) = steps::get(rows, &key)? {
            let mut completions = finished::completions(rows, agent, *message_id)?;
            self.event_if((!step.state.is_open()).then_some("the promise was closed"))
                .add_to(&mut completions);
            finished::put_completions(rows, (agent, *message_id, step.digest), &completions)?;
        } else if let Some((key, mut ended)) =
            finished::find(rows, *message_id)?.filter(|(key, _)| key.agent == *agent)
        {
            self.event_if(Some("the message had ended")).add_to(&mut ended.completions);
            finished::put(rows, &key, &ended)?;
        }
        Ok(OpOutcome::Done { more: false })
    }

    /// `too_late` says why the promise is not open.
    fn event_if(&self, too_late: Option<&str>) -> CompletionEvent {
        let Some(why) = too_late.filter(|_| !self.is_refused) else { return self.event.clone() };
        let (reason, text) = (Reason::NotFound.as_str().to_owned(), why.to_owned());
        CompletionEvent { end: EventEnd { reason, text, ..self.event.end.clone() }, ..self.event.clone() }
    }
}

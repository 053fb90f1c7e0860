//! Finished workflows are stored, and deleted when they are old. The completions of promises join their timelines.

use super::Leadership;
use crate::{
    effect::{Effect, ReadRows},
    entries::Then,
    history::{Failure, Handled},
    input::Arrival,
    message::Message,
};
use afdg_agent::host::original_request;
use afdg_region_machine::{
    Op,
    op::{ForgetFinished, NoteCompletion, RecordFinished},
    table::{
        finished::{Finished, Key, Scope, Stamp},
        replies::TurnReply,
    },
};
use afdg_types::{
    AgentRef, GridError, Reason, TypeLimit,
    steps::{Completion, Resumed},
    timeline::{CompletionEvent, EventEnd},
};
use bytes::Bytes;
use std::collections::BTreeSet;

/// A larger request or response is not stored.
const BODY_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of refused completions whose notes are not applied yet. They count towards no other limit.
const REFUSALS_IN_FLIGHT_MAX: usize = 256;

/// The operations in flight that nobody waits for.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The agent types whose oldest messages are being deleted.
    forgetting: BTreeSet<String>,
    refusals: usize,
}

impl<R> Leadership<R> {
    /// Returns the operation that stores a message that ends with `reply`, if it is a workflow.
    pub(super) fn record_if_workflow(
        &self,
        agent: &AgentRef,
        message: &Message,
        handled: &Handled,
        reply: &TurnReply,
    ) -> Option<Op> {
        let details = handled
            .details
            .as_deref()
            .filter(|details| message.suspended.is_some() || details.timeline.has_steps())?;
        let limits = self.load.limits_of(agent.agent_type());
        let is_wanted =
            limits.get(TypeLimit::WorkflowHistoryS) > 0 && limits.get(TypeLimit::WorkflowHistoryBytes) > 0;
        if !is_wanted || !self.may_store_history() || self.suspensions.is_forgotten(message.id) {
            return None;
        }
        let request = message
            .suspended
            .as_ref()
            .map_or(Some(message.request.clone()), |earlier| original_request(&earlier.journal));
        let small = |body: &Bytes| (body.len() <= BODY_BYTES_MAX).then(|| body.clone());
        let finished = Finished {
            method: Resumed::original(&message.method).to_owned(),
            is_send: !message.is_call(),
            sender: handled.sender.clone(),
            caller: details.caller.clone(),
            request: request.as_ref().and_then(small),
            response: if let TurnReply::Response(response) = reply { small(response) } else { None },
            failure: Failure::of(reply).map(|failure| (failure.reason.clone(), failure.text.clone())),
            timeline: details.timeline.clone(),
            completions: Vec::new(),
        };
        let key = Key {
            agent: agent.clone(),
            stamp: Stamp { ended_ms: self.now.wall_ms(), message_id: message.id },
        };
        Some(Op::RecordFinished(Box::new(RecordFinished { key, finished })))
    }

    /// Deletes the finished messages and the history of a deleted agent, in a cluster that can't erase it yet.
    pub(super) fn forget_finished_of(&mut self, agent: &AgentRef) {
        let before_ms = self.now.wall_ms() + 1;
        self.forget(ForgetFinished { scope: Scope::Agent(agent.clone()), before_ms, bytes_max: u64::MAX });
    }

    /// Checks which types have messages to delete. `now_ms` is the time by which they expire.
    pub(super) fn review_finished(&mut self, now_ms: u64) {
        self.effects
            .push(Effect::ReadRows(ReadRows::Finished { now_ms, limits: self.load.all_limits().clone() }));
    }

    pub(super) fn finished_reviewed(&mut self, due: Vec<ForgetFinished>) {
        for forget in due {
            if matches!(&forget.scope, Scope::Type(name) if self.finished.forgetting.insert(name.clone())) {
                self.forget(forget);
            }
        }
    }

    pub(super) fn finished_forgotten(&mut self, forget: ForgetFinished, has_more: bool) {
        match (has_more, &forget.scope) {
            (true, _) => self.forget(forget),
            (false, Scope::Type(name)) => _ = self.finished.forgetting.remove(name),
            (false, Scope::Agent(agent)) => self.history.forget(agent),
        }
    }

    /// Returns the operation that adds a completion to its message's timeline. `refusal` is absent if it may succeed.
    pub(super) fn note_of(&self, arrival: &Arrival<R>, refusal: Option<&GridError>) -> Option<Op> {
        let Completion { message_id, number, result } =
            Completion::decode(&arrival.request).ok().filter(|_| self.may_store_history())?;
        let now_ms = self.now.wall_ms();
        let value = EventEnd::success(now_ms, result.as_deref().ok());
        let end = match (refusal, &result) {
            (Some(error), _) if error.reason == Reason::IdReused => {
                EventEnd::failure(now_ms, error.reason.as_str(), "the promise already had another result")
            }
            (Some(error), _) => EventEnd::failure(now_ms, error.reason.as_str(), &error.message),
            (None, Err(rejection)) => EventEnd::failure(now_ms, &rejection.reason, &rejection.message),
            (None, Ok(_)) => value.clone(),
        };
        let caller = arrival.origin.caller().unwrap_or_default().to_owned();
        let event = CompletionEvent {
            promise: number,
            caller,
            count: 1,
            first_ms: now_ms,
            end: EventEnd { result: value.result, ..end },
        };
        Some(Op::NoteCompletion(NoteCompletion {
            agent: arrival.agent.clone(),
            message_id,
            event,
            is_refused: refusal.is_some(),
        }))
    }

    /// Notes a completion that is refused for good, before it has reached the log.
    pub(super) fn note_refused(&mut self, arrival: &Arrival<R>, error: &GridError) {
        let is_final = matches!(error.reason, Reason::IdReused | Reason::RequestMalformed);
        if is_final
            && self.finished.refusals < REFUSALS_IN_FLIGHT_MAX
            && let Some(note) = self.note_of(arrival, Some(error))
        {
            self.finished.refusals += 1;
            self.entries.push(note, Then::RefusalNoted);
        }
    }

    pub(super) fn refusal_noted(&mut self) {
        self.finished.refusals = self.finished.refusals.saturating_sub(1);
    }

    fn forget(&mut self, forget: ForgetFinished) {
        self.entries.push(Op::ForgetFinished(forget.clone()), Then::FinishedForgotten(forget));
    }

    fn may_store_history(&self) -> bool {
        self.admission.disk_full().is_none()
    }
}

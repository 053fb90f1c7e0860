//! The timeline of a message: its earlier turns, the executor's events, and what only the leader knows.

use super::{Leadership, decision::Decision};
use crate::{
    agents::RunningTurn,
    history::{Details, Handled},
    input::{RunFailure, TurnNotes},
    message::Message,
};
use afdg_agent::host::{PromiseWait, TurnOutput, original_request};
use afdg_region_machine::table::replies::TurnReply;
use afdg_types::{
    MessageId,
    timeline::{Event, EventEnd, EventKind, Timeline},
};
use bytes::Bytes;

impl<R> Leadership<R> {
    /// Returns the events for the sends and records of an ended turn. Consecutive records for one topic share an event.
    pub(super) fn caused_by(&self, turn: &RunningTurn, result: &Result<TurnOutput, RunFailure>) -> Timeline {
        let Ok(output) = result else { return Timeline::default() };
        let now_ms = self.now.wall_ms();
        let ended = |kind: EventKind, name: &str| Event {
            end: Some(EventEnd::success(now_ms, None)),
            ..Event::new(kind, name, now_ms)
        };
        let mut caused = Timeline::of_ended(&output.sends, |send| Event {
            caused: Some((send.agent.clone(), MessageId::of_send(turn.message.parent(), send.ordinal))),
            until_ms: (send.delay_ms > 0).then(|| turn.now_ms.saturating_add(send.delay_ms)),
            ..ended(EventKind::Send, &send.method)
        });
        for records in output.records.chunk_by(|one, next| one.topic == next.topic) {
            caused.push(ended(EventKind::Publish, &records[0].topic));
        }
        caused
    }

    /// Returns the timeline of all turns of a message, the last of which has just ended. Returns `None` for a first attempt
    /// that has ended its message without any event.
    pub(super) fn timeline_after(
        &self,
        turn: &RunningTurn,
        notes: Option<&mut TurnNotes>,
        caused: Timeline,
        decision: &Decision,
    ) -> Option<Box<Timeline>> {
        let (message, now_ms) = (&turn.message, self.now.wall_ms());
        let failures = message.send.as_ref().map_or(0, |send| send.attempts);
        let is_plain = notes.is_none() && caused.events().is_empty() && message.suspended.is_none();
        if is_plain && failures == 0 && matches!(decision, Decision::Commit(_) | Decision::Reject(_)) {
            return None;
        }
        let none = &mut TurnNotes::default();
        let notes = notes.unwrap_or(none);
        let mut timeline = Box::new(earlier_timeline(message));
        if let Some(wait) = timeline.in_progress(|event| event.kind == EventKind::Wait) {
            // The message was woken, and its wait goes on.
            if notes.wait_end.is_none() && matches!(decision, Decision::Suspend(..)) {
                return Some(timeline);
            }
            wait.end = notes.wait_end.take();
        }
        let elapsed_ms = self.now.elapsed().saturating_sub(turn.started).as_millis() as u64;
        let retries = message.retries().filter(|retries| retries.conflicts > 0);
        if let Some(retries) = retries {
            // One event stands for all attempts that have met a conflict.
            let since_ms = self.now.elapsed().saturating_sub(retries.since).as_millis() as u64;
            let reason = afdg_types::Reason::TransactionConflict.as_str();
            timeline.push(Event {
                attempts: failures + retries.conflicts,
                end: Some(EventEnd::failure(now_ms.saturating_sub(elapsed_ms), reason, &retries.cause)),
                ..Event::new(EventKind::Turn, "", now_ms.saturating_sub(since_ms))
            });
        }
        timeline.push(Event {
            attempts: failures + retries.map_or(0, |retries| retries.conflicts) + 1,
            end: Some(end_of_turn(decision, now_ms)),
            ..Event::new(EventKind::Turn, "", now_ms.saturating_sub(elapsed_ms))
        });
        timeline.append(std::mem::take(&mut notes.events));
        match decision {
            Decision::Suspend(_, suspension) => {
                timeline.append(caused);
                timeline.push(wait_event(suspension.wait, notes, now_ms));
            }
            Decision::Commit(changes) if matches!(changes.output.reply, TurnReply::Response(_)) => {
                timeline.append(caused);
            }
            _ => {}
        }
        Some(timeline)
    }

    /// Describes a message for its agent's history. `turn` has ended just now.
    pub(super) fn describe(
        &mut self,
        message: &Message,
        turn: Option<&RunningTurn>,
        is_suspension: bool,
    ) -> Handled {
        let duration = turn.map(|turn| self.now.elapsed().saturating_sub(turn.started));
        let handled = self.history.describe(message).took(duration.unwrap_or_default());
        if self.suspensions.is_forgotten(message.id) && !is_suspension {
            return handled;
        }
        let mut timeline = match turn.and_then(|turn| turn.timeline.as_deref()) {
            Some(timeline) => timeline.clone(),
            None if message.suspended.is_some() => earlier_timeline(message),
            None => return handled,
        };
        while !is_suspension && let Some(event) = timeline.in_progress(|_| true) {
            event.end =
                Some(EventEnd::failure(self.now.wall_ms(), "INTERRUPTED", "the handler has not continued"));
        }
        let request = match &message.suspended {
            Some(suspended) => original_request(&suspended.journal),
            None => Some(message.request.clone()),
        };
        // Copied, because the request may be a part of a large frame.
        let request = request.filter(|request| request.len() <= Details::REQUEST_BYTES_MAX);
        let request = request.map(|request| Bytes::copy_from_slice(&request));
        let caller = message.origin.caller().map(str::to_owned);
        handled.with_details(Details { timeline, request, caller, is_suspension })
    }
}

fn earlier_timeline(message: &Message) -> Timeline {
    message.suspended.as_ref().map(|suspended| suspended.timeline.clone()).unwrap_or_default()
}

/// Returns the wait that begins with a suspension.
fn wait_event(wait: PromiseWait, notes: &TurnNotes, now_ms: u64) -> Event {
    let (name, until_ms) = match notes.awaiting_for(wait) {
        Some(awaiting) => (notes.wait_name.clone(), awaiting.until_ms),
        None => (format!("promise {}", wait.promise), now_ms.saturating_add(wait.timeout_ms)),
    };
    Event { until_ms: Some(until_ms), ..Event::new(EventKind::Wait, name, now_ms) }
}

fn end_of_turn(decision: &Decision, now_ms: u64) -> EventEnd {
    let reply = match decision {
        Decision::StorageFailed { why } => return EventEnd::failure(now_ms, "INTERNAL", why),
        Decision::Reject(error) => return EventEnd::failure(now_ms, error.reason.as_str(), &error.message),
        Decision::Stuck { reason, error } => return EventEnd::failure(now_ms, reason.as_str(), error),
        Decision::Retry(reply) => reply,
        Decision::Suspend(changes, _) | Decision::Commit(changes) => &changes.output.reply,
    };
    match reply {
        TurnReply::Response(_) => EventEnd::success(now_ms, None),
        TurnReply::Refused(error) => EventEnd::failure(now_ms, &error.reason, &error.message),
        TurnReply::Failed { reason, message, .. } => EventEnd::failure(now_ms, reason.as_str(), message),
    }
}

//! The events of a running turn, and what else the leader learns besides the turn's result.

use super::{Calls, Inner};
use afdg_region_leader::{CallSummary, TurnNotes};
use afdg_types::{
    AgentError, AgentRef, CallError, MessageId,
    timeline::{Event, EventEnd, EventKind, Timeline},
};
use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

/// The notes of one run of a turn. Most turns have none, and allocate nothing.
#[derive(Default)]
pub(super) struct Notes {
    notes: Option<Box<TurnNotes>>,
    /// The actions in progress that count their own attempts.
    attempts: Vec<(String, Arc<AtomicU32>)>,
    /// The overlapping waits that hold the agent just now. Each gets its own event when it ends.
    holding: Option<Box<Event>>,
}

/// Shows overlapping waits until it is dropped.
pub(super) struct Holding<'a>(&'a Inner);

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        self.0.runs().notes.holding = None;
    }
}

impl Notes {
    pub fn is_hopeless(&self) -> bool {
        self.notes.as_ref().is_some_and(|notes| notes.is_hopeless)
    }

    /// Copies the current numbers of attempts into the events.
    fn update(&mut self) -> Option<&TurnNotes> {
        let notes = self.notes.as_deref_mut()?;
        for (name, attempts) in &self.attempts {
            if let Some(event) = notes.events.in_progress(|event| is_action(event, name)) {
                event.attempts = attempts.load(Ordering::Relaxed);
            }
        }
        Some(notes)
    }
}

impl Calls {
    /// Returns the turn's events so far. In a resumed turn, the first one is the end of the wait that has suspended the
    /// message.
    pub fn timeline(&self) -> Timeline {
        let (mut timeline, mut runs) = (Timeline::default(), self.inner.runs());
        if let Some(notes) = runs.notes.update() {
            if let Some(end) = notes.wait_end.clone() {
                let wait = Event::new(EventKind::Wait, "", end.at_ms);
                timeline.push(Event { end: Some(end), ..wait });
            }
            timeline.append(notes.events.clone());
        }
        runs.notes.holding.iter().for_each(|event| timeline.push((**event).clone()));
        timeline
    }

    /// Returns the calls and the notes of a turn that has ended.
    pub fn end(&self) -> (Option<Box<CallSummary>>, Option<Box<TurnNotes>>) {
        if let Some(called) = self.inner.transaction.get().map(|transaction| transaction.called())
            && called != Default::default()
        {
            self.inner.note(|notes| notes.called = called);
        }
        let is_plain = {
            let runs = self.inner.runs();
            runs.made.is_empty() && runs.notes.notes.is_none()
        };
        if is_plain { (None, None) } else { (self.summary(), self.take_notes()) }
    }

    pub(super) fn take_notes(&self) -> Option<Box<TurnNotes>> {
        let mut runs = self.inner.runs();
        runs.notes.update()?;
        std::mem::take(&mut runs.notes).notes
    }

    /// Implements [`afdg_agent::host::TurnView::report_hopeless`].
    pub fn report_hopeless(&self) {
        self.inner.note(|notes| notes.is_hopeless = true);
    }
}

impl Inner {
    /// Changes the notes. A read-only turn has none.
    pub(super) fn note(&self, change: impl FnOnce(&mut TurnNotes)) {
        if self.turn.is_some() {
            let mut runs = self.runs();
            let notes: &mut TurnNotes = runs.notes.notes.get_or_insert_default();
            change(notes);
        }
    }

    pub(super) fn show_holding(&self, event: Event) -> Holding<'_> {
        self.runs().notes.holding = Some(Box::new(event));
        Holding(self)
    }

    /// Returns an event that begins now.
    pub(super) fn event(&self, kind: EventKind, name: impl Into<String>) -> Event {
        Event::new(kind, name, self.router.now_ms())
    }

    /// Returns the end of a step with this result.
    pub(super) fn event_end(
        &self,
        result: Result<Option<&[u8]>, &AgentError>,
        is_repeated: bool,
    ) -> EventEnd {
        let end = match result {
            Ok(value) => EventEnd::success(self.router.now_ms(), value),
            Err(error) => EventEnd::failure(self.router.now_ms(), &error.reason, &error.message),
        };
        EventEnd { is_repeated, ..end }
    }

    /// Ends the newest event in progress that `is_wanted` accepts.
    pub(super) fn end_event(&self, is_wanted: impl Fn(&Event) -> bool, end: EventEnd) {
        self.note(|notes| {
            if let Some(event) = notes.events.in_progress(is_wanted) {
                event.end = Some(end);
            }
        });
    }

    pub(super) fn begin_call_event(&self, id: MessageId, callee: &AgentRef, method: &str) {
        self.note(|notes| {
            notes
                .events
                .push(Event { caused: Some((callee.clone(), id)), ..self.event(EventKind::Call, method) });
        });
    }

    pub(super) fn end_call_event(&self, id: MessageId, result: &Result<Bytes, CallError>, is_repeated: bool) {
        let end = match result {
            Ok(response) => self.event_end(Ok(Some(&response[..])), is_repeated),
            Err(CallError::Agent(error)) => self.event_end(Err(error), is_repeated),
            Err(CallError::Grid(error)) => {
                let end = EventEnd::failure(self.router.now_ms(), error.reason.as_str(), &error.message);
                EventEnd { is_repeated, ..end }
            }
        };
        self.end_event(|event| event.caused.as_ref().is_some_and(|(_, call)| *call == id), end);
    }

    /// Without `attempts`, the action has one.
    pub(super) fn begin_action_event(&self, name: &str, attempts: Arc<AtomicU32>) {
        let event = Event { attempts: 1, ..self.event(EventKind::Action, name) };
        self.note(|notes| notes.events.push(event));
        self.runs().notes.attempts.push((name.to_owned(), attempts));
    }

    pub(super) fn end_action_event(&self, name: &str, end: EventEnd) {
        {
            let mut runs = self.runs();
            runs.notes.update();
            runs.notes.attempts.retain(|(other, _)| other != name);
        }
        self.end_event(|event| is_action(event, name), end);
    }
}

fn is_action(event: &Event, name: &str) -> bool {
    event.kind == EventKind::Action && event.name == name
}

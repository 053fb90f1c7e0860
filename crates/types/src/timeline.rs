//! What a message's handler has done, for operators. Nothing here affects a message.

use crate::{AgentRef, MessageId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of events of a message. Further ones evict the oldest ended event after the first [`FIRST_KEPT`].
pub const TIMELINE_EVENTS_MAX: usize = 256;
/// A larger result is left out, and a longer error is cut.
pub const EVENT_RESULT_BYTES_MAX: usize = 256;
/// Maximum number of a message's [`CompletionEvent`]s.
pub const COMPLETION_EVENTS_MAX: usize = 64;
const FIRST_KEPT: usize = 32;

/// The events of one message, in the order of their beginning. Stored with a suspended message, so the fields must not
/// change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    events: Vec<Event>,
    omitted: u32,
}

/// Something that has happened to a message. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub kind: EventKind,
    /// See [`EventKind`].
    pub name: String,
    /// The receiver and the id of a message that the handler has caused.
    pub caused: Option<(AgentRef, MessageId)>,
    pub started_ms: u64,
    /// The deadline of a wait, or the due time of a delayed send.
    pub until_ms: Option<u64>,
    /// Number of attempts of an action. For a turn, the number of its attempt, from 1.
    pub attempts: u32,
    /// `None` while the event is in progress.
    pub end: Option<EventEnd>,
}

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// A turn of the message. Has no name.
    Turn,
    /// The name is the method.
    Call,
    /// The name is the method.
    Send,
    /// The name is the action's.
    Action,
    /// The creation of a promise. The name is its label, or `promise NUMBER`.
    Promise,
    /// The name lists the labels or names of the promises, separated by commas. It is empty for a sleep.
    Wait,
    /// A record. The name is the topic.
    Publish,
    /// The failed attempts of the action with this name, with the last error. The deadline is the time of the next attempt.
    Retry,
    /// An action's wait for a permit of the limit with this name.
    Limit,
}

/// Requests that have tried to complete a promise, all with the same caller and the same outcome. Stored, so the fields
/// must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletionEvent {
    /// The promise's number.
    pub promise: u16,
    /// The client's identity. Empty if it is anonymous.
    pub caller: String,
    pub count: u32,
    /// The time of the first request, in milliseconds since the Unix epoch.
    pub first_ms: u64,
    /// The outcome of the last request. Has the value also if that was refused.
    pub end: EventEnd,
}

impl CompletionEvent {
    /// Adds the event to a message's list, or counts it as a repetition. In a full list, it replaces the newest refusal.
    pub fn add_to(self, list: &mut Vec<Self>) {
        let repeats = |known: &&mut Self| {
            (known.promise, &known.caller, &known.end.reason)
                == (self.promise, &self.caller, &self.end.reason)
        };
        if let Some(known) = list.iter_mut().find(repeats) {
            (known.count, known.end) = (known.count.saturating_add(self.count), self.end);
            return;
        }
        if list.len() >= COMPLETION_EVENTS_MAX {
            // Anybody who knows an id can cause refusals, which must not evict a success.
            let refusal = list.iter().rposition(|known| !known.end.reason.is_empty());
            let Some(evicted) = refusal.or(self.end.reason.is_empty().then_some(0)) else { return };
            list.remove(evicted);
        }
        list.push(self);
    }
}

/// The result of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventEnd {
    pub at_ms: u64,
    /// The reason of an error. Empty for a success.
    pub reason: String,
    /// The text of an error. For a wait that has succeeded, the label or name of the promise.
    pub text: String,
    /// Protobuf for a call, MessagePack for an action, JSON for a wait. `None` if there is none, or if it is too large.
    pub result: Option<Bytes>,
    /// An earlier run has recorded the result, so the times are those of its repetition.
    pub is_repeated: bool,
}

impl Timeline {
    /// Returns a timeline with one ended event for each item. Creates only the events that are kept.
    pub fn of_ended<T>(items: &[T], event_of: impl FnMut(&T) -> Event) -> Self {
        let omitted = items.len().saturating_sub(TIMELINE_EVENTS_MAX);
        let (first, rest) = items.split_at(items.len().min(FIRST_KEPT));
        let events = first.iter().chain(&rest[omitted..]).map(event_of).collect();
        Self { events, omitted: u32::try_from(omitted).unwrap_or(u32::MAX) }
    }

    /// Returns the events that are kept.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the number of events that are not kept.
    pub fn omitted(&self) -> u32 {
        self.omitted
    }

    /// Appends an event.
    pub fn push(&mut self, event: Event) {
        if self.events.len() >= TIMELINE_EVENTS_MAX {
            self.omitted = self.omitted.saturating_add(1);
            let ended = self.events.iter().skip(FIRST_KEPT).position(|event| event.end.is_some());
            let Some(position) = ended else { return };
            self.events.remove(FIRST_KEPT + position);
        }
        self.events.push(event);
    }

    /// Appends the events of a later turn.
    pub fn append(&mut self, later: Self) {
        self.omitted = self.omitted.saturating_add(later.omitted);
        later.events.into_iter().for_each(|event| self.push(event));
    }

    /// Returns the newest event in progress that `is_wanted` accepts.
    pub fn in_progress(&mut self, is_wanted: impl Fn(&Event) -> bool) -> Option<&mut Event> {
        self.events.iter_mut().rev().find(|event| event.end.is_none() && is_wanted(event))
    }

    /// Adds a failed attempt of an action. It replaces the action's earlier ones.
    pub fn push_retry(&mut self, retry: Event) {
        let mut of_turn = self.events.iter_mut().rev().take_while(|event| event.kind != EventKind::Turn);
        match of_turn.find(|event| event.kind == EventKind::Retry && event.name == retry.name) {
            Some(earlier) => *earlier = Event { started_ms: earlier.started_ms, ..retry },
            None => self.push(retry),
        }
    }

    /// Returns `true` if the handler has used an action, a promise or a wait.
    pub fn has_steps(&self) -> bool {
        self.events
            .iter()
            .any(|event| matches!(event.kind, EventKind::Action | EventKind::Promise | EventKind::Wait))
    }

    /// Returns an estimate of the timeline's memory.
    pub fn bytes(&self) -> usize {
        let texts = self.events.iter().map(|event| {
            let end = event.end.as_ref();
            event.name.len()
                + event.caused.as_ref().map_or(0, |(agent, _)| agent.as_str().len())
                + end.map_or(0, |end| {
                    end.reason.len() + end.text.len() + end.result.as_ref().map_or(0, Bytes::len)
                })
        });
        self.events.capacity() * size_of::<Event>() + texts.sum::<usize>()
    }
}

impl Event {
    /// Returns an event in progress.
    pub fn new(kind: EventKind, name: impl Into<String>, started_ms: u64) -> Self {
        Self { kind, name: name.into(), caused: None, started_ms, until_ms: None, attempts: 0, end: None }
    }
}

impl EventEnd {
    /// Returns a success. Copies the result, which may be part of a large frame.
    pub fn success(at_ms: u64, result: Option<&[u8]>) -> Self {
        let result =
            result.filter(|result| result.len() <= EVENT_RESULT_BYTES_MAX).map(Bytes::copy_from_slice);
        Self { at_ms, reason: String::new(), text: String::new(), result, is_repeated: false }
    }

    /// Returns an error.
    pub fn failure(at_ms: u64, reason: &str, text: &str) -> Self {
        // A handler may give no reason, and an empty one means success.
        let reason = cut(if reason.is_empty() { "REFUSED" } else { reason });
        Self { at_ms, reason, text: cut(text), result: None, is_repeated: false }
    }
}

fn cut(text: &str) -> String {
    if text.len() <= EVENT_RESULT_BYTES_MAX {
        return text.to_owned();
    }
    let start = (0..=EVENT_RESULT_BYTES_MAX).rev().find_map(|end| text.get(..end));
    [start.unwrap_or_default(), "…"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_timeline_keeps_its_beginning_its_end_and_events_in_progress() {
        let mut timeline = Timeline::default();
        for time in 0..1_000 {
            let end = (time != 500).then(|| EventEnd::success(time, None));
            timeline.push(Event { end, ..Event::new(EventKind::Call, "Add", time) });
        }
        let times: Vec<u64> = timeline.events().iter().map(|event| event.started_ms).collect();
        assert_eq!(times, (0..32).chain([500]).chain(777..1_000).collect::<Vec<_>>());
        assert_eq!(timeline.omitted(), 744);
    }

    #[test]
    fn a_timeline_of_ended_events_keeps_the_same_ones_as_pushing_them() {
        let event_of = |time: &u64| Event {
            end: Some(EventEnd::success(*time, None)),
            ..Event::new(EventKind::Send, "Add", *time)
        };
        for count in [0, 1, 33, 256, 257, 1_000] {
            let (times, mut pushed): (Vec<u64>, _) = ((0..count).collect(), Timeline::default());
            times.iter().for_each(|time| pushed.push(event_of(time)));
            assert_eq!(Timeline::of_ended(&times, event_of), pushed, "{count}");
        }
    }

    #[test]
    fn large_results_are_left_out_and_errors_are_cut_between_characters() {
        assert_eq!(EventEnd::success(0, Some(&[0; 257])).result, None);
        let end = EventEnd::failure(0, "", &"語".repeat(100));
        assert_eq!((end.reason.as_str(), end.text), ("REFUSED", "語".repeat(85) + "…"));
    }
}

//! Assembles and encodes the timeline of a message.

use afdg_agent::inspect::item_to_json;
use afdg_proto::pb::admin::TimelineEvent;
use afdg_region_leader::Handled;
use afdg_types::timeline::{CompletionEvent, Event, EventEnd, EventKind, Timeline};
use std::collections::{BTreeMap, BTreeSet};

/// The text of what a message waits for names this many events or promises.
const NAMED_MAX: usize = 4;

/// Appends the running turn and its handler's events to the timeline of earlier turns.
pub(super) fn continue_timeline(timeline: &mut Timeline, started_ms: u64, attempt: u32, current: &Timeline) {
    let mut events = current.events().iter().peekable();
    if let Some(wait) = timeline.in_progress(|event| event.kind == EventKind::Wait) {
        // The first event of a resumed turn only tells how the earlier wait has ended.
        let resumed = events.next_if(|event| event.kind == EventKind::Wait && event.name.is_empty());
        wait.end = resumed.and_then(|resumed| resumed.end.clone());
    }
    timeline.push(Event { attempts: attempt, ..Event::new(EventKind::Turn, "", started_ms) });
    events.for_each(|event| timeline.push(event.clone()));
}

/// Returns the events of `timeline` and of the message's entries in the history, with each turn once.
///
/// A stored timeline lacks the failed attempts. The timeline of each of those repeats the turns before it.
pub(super) fn merge(timeline: &Timeline, history: &[Handled]) -> Vec<Event> {
    let open = |events: &[Event]| events.iter().filter(|event| event.end.is_none()).count();
    let mut turns = by_turn(timeline.events());
    for handled in history {
        let found = match &handled.details {
            Some(details) => by_turn(details.timeline.events()),
            None => by_turn(plain_turn(handled).as_slice()),
        };
        for (key, events) in found {
            // A later turn has seen the end of this turn's wait.
            if turns.get(&key).is_none_or(|known| open(&events) < open(known)) {
                turns.insert(key, events);
            }
        }
    }
    turns.into_values().flatten().collect()
}

/// Groups events by the start and the attempt of their turn.
fn by_turn(events: &[Event]) -> BTreeMap<(u64, u32), Vec<Event>> {
    let mut turns: BTreeMap<_, Vec<Event>> = BTreeMap::new();
    for turn in events.chunk_by(|_, next| next.kind != EventKind::Turn) {
        turns.entry((turn[0].started_ms, turn[0].attempts)).or_default().extend_from_slice(turn);
    }
    turns
}

/// Returns the turn of an entry without a timeline, unless its message got no turn.
fn plain_turn(handled: &Handled) -> Option<Event> {
    let end = match &handled.failure {
        Some(failure) => EventEnd::failure(handled.at_ms, &failure.reason, &failure.text),
        None => EventEnd::success(handled.at_ms, None),
    };
    let started_ms = handled.at_ms.saturating_sub(handled.duration_us / 1_000);
    (handled.duration_us > 0).then(|| Event {
        attempts: 1,
        end: Some(end),
        ..Event::new(EventKind::Turn, "", started_ms)
    })
}

/// Describes events in progress, such as `promise payment or cancelled`. Returns `None` if there are none.
pub(super) fn waits_for(newest_first: &[&Event]) -> Option<String> {
    let texts = newest_first.iter().rev().filter_map(|event| match (event.kind, &event.caused) {
        (EventKind::Wait, _) if event.name.is_empty() => Some("sleep".to_owned()),
        (EventKind::Wait, _) => {
            let names =
                event.name.split(',').map(|name| name.trim().trim_start_matches("promise ").to_owned());
            Some(format!("promise {}", join(names.collect(), " or ")))
        }
        (EventKind::Action, _) => Some(format!("action {}", event.name)),
        (EventKind::Call, Some((callee, _))) => Some(format!("call {} of {callee}", event.name)),
        _ => None,
    });
    // First, because they explain why the actions take so long.
    let limits = newest_first.iter().filter(|event| event.kind == EventKind::Limit);
    let limits: BTreeSet<_> = limits.map(|event| format!("limit {}", event.name)).collect();
    Some(join(limits.into_iter().chain(texts).collect(), " and ")).filter(|text| !text.is_empty())
}

fn join(mut texts: Vec<String>, separator: &str) -> String {
    if texts.len() > NAMED_MAX {
        let more = texts.split_off(NAMED_MAX).len();
        texts.push(format!("{more} more"));
    }
    texts.join(separator)
}

/// Encodes the events. Of consecutive turns that have failed in the same way, only the last one remains.
pub(super) fn encode_folded(events: Vec<Event>) -> Vec<TimelineEvent> {
    let shape = |turn: &[Event]| -> Vec<_> {
        turn.iter()
            .map(|event| (event.kind, event.name.clone(), event.end.as_ref().map(|end| end.reason.clone())))
            .collect()
    };
    let has_failed = |turn: &[Event]| {
        turn[0].kind == EventKind::Turn && turn[0].end.as_ref().is_some_and(|end| !end.reason.is_empty())
    };
    let turns: Vec<&[Event]> = events.chunk_by(|_, next| next.kind != EventKind::Turn).collect();
    let mut shown = Vec::new();
    for alike in turns.chunk_by(|one, next| has_failed(one) && shape(one) == shape(next)) {
        let (first, last) = (shown.len(), alike[alike.len() - 1]);
        shown.extend(last.iter().cloned().map(encode));
        shown[first].folded = alike.len() as u32 - 1;
    }
    shown
}

/// Inserts the completions of a message's promises among its events, by their times.
pub(super) fn add_completions(
    events: &mut Vec<TimelineEvent>,
    is_whole: bool,
    completions: Vec<CompletionEvent>,
) {
    // Promises are numbered in the order of their creation. Failed turns may have repeated that.
    let is_clean = is_whole && events.iter().all(|event| event.kind != "turn" || event.attempts <= 1);
    let created = events.iter().filter(|event| is_clean && event.kind == "promise");
    let labels: Vec<String> = created.map(|event| event.name.clone()).collect();
    for CompletionEvent { promise, caller, count, first_ms, end } in completions {
        let event = TimelineEvent {
            kind: "completion".to_owned(),
            name: labels.get(usize::from(promise)).cloned().unwrap_or_else(|| format!("promise {promise}")),
            started_ms: first_ms,
            ended_ms: end.at_ms,
            attempts: count,
            reason: end.reason,
            text: end.text,
            result_json: end
                .result
                .map(|json| String::from_utf8_lossy(&json).into_owned())
                .unwrap_or_default(),
            caller,
            ..TimelineEvent::default()
        };
        // A turn that begins in the same millisecond is the one that the completion has caused.
        let is_next_turn = |other: &TimelineEvent| other.kind == "turn" && other.started_ms >= first_ms;
        let before =
            &events[..events.iter().skip(1).position(is_next_turn).map_or(events.len(), |next| next + 1)];
        let later =
            before.iter().rposition(|other| other.started_ms <= first_ms).map_or(0, |earlier| earlier + 1);
        events.insert(later, event);
    }
}

fn encode(event: Event) -> TimelineEvent {
    let Event { kind, name, caused, started_ms, until_ms, attempts, end } = event;
    let word = match kind {
        EventKind::Turn => "turn",
        EventKind::Call => "call",
        EventKind::Send => "send",
        EventKind::Action => "action",
        EventKind::Promise => "promise",
        EventKind::Wait if name.is_empty() => "sleep",
        EventKind::Wait => "wait",
        EventKind::Publish => "publish",
        EventKind::Retry => "retry",
        EventKind::Limit => "limit",
    };
    let (agent, message_id) =
        caused.map(|(agent, id)| (agent.to_string(), id.to_string())).unwrap_or_default();
    let shown = TimelineEvent {
        kind: word.to_owned(),
        name,
        agent,
        message_id,
        started_ms,
        until_ms: until_ms.unwrap_or(0),
        attempts,
        ..TimelineEvent::default()
    };
    let Some(EventEnd { at_ms, reason, text, result, is_repeated }) = end else { return shown };
    let (result_json, response) = match (kind, result) {
        (EventKind::Action, Some(result)) => (item_to_json(&result).to_string(), None),
        (EventKind::Wait, Some(result)) => (String::from_utf8_lossy(&result).into_owned(), None),
        (EventKind::Call, response) => (String::new(), response),
        _ => (String::new(), None),
    };
    // A sleep needs no word on what has ended it.
    let text = if word == "sleep" && reason.is_empty() { String::new() } else { text };
    TimelineEvent { ended_ms: at_ms, reason, text, result_json, response, is_repeated, ..shown }
}

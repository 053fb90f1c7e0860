//! The events of a message, as tables and as JSON.

use super::summary::{self, known, known_ms};
use crate::{
    admin::{activity::span, history::abridged},
    call::Types,
    output::{Output, Table, Tone, counted, or_dash, utc},
};
use afdg_proto::pb::admin::{DescribeMessageResponse, TimelineEvent};
use serde_json::{Value, json};

/// Prints the events, and the messages that they have caused.
pub fn print(
    found: &DescribeMessageResponse,
    types: &Types,
    now_ms: u64,
    output: &mut Output,
) -> std::io::Result<()> {
    let events = Table::of(&found.events)
        .column("TIME", |event| or_dash(known_ms(event.started_ms).map(utc)))
        .column("#TOOK", |event| took(event, now_ms))
        .column("EVENT", title)
        .column("RESULT", |event| outcome(event, types))
        .tinted(|event| Tone::bad_if(!event.reason.is_empty()))
        .build();
    output.section(&events)?;
    if found.events_omitted > 0 {
        output.prose(format_args!("the timeline omits {}", counted(found.events_omitted.into(), "event")))?;
    }
    if found.is_partial {
        output.prose("events may be missing, because they were only in the memory of a leader")?;
    }
    let caused = Table::of(found.events.iter().filter(|event| !event.message_id.is_empty()))
        .column("CAUSED MESSAGE", |event| &event.message_id)
        .column("AGENT", |event| &event.agent)
        .column("METHOD", |event| &event.name)
        .build();
    output.section(&caused)
}

/// For an event in progress, returns the time so far.
fn took(event: &TimelineEvent, now_ms: u64) -> String {
    if event.started_ms == 0 || event.is_repeated {
        return "-".to_owned();
    }
    span(known_ms(event.ended_ms).unwrap_or(now_ms).saturating_sub(event.started_ms))
}

fn title(event: &TimelineEvent) -> String {
    let mut title = event.kind.clone();
    if let Some(name) = known(&event.name) {
        // A promise without a label is named like `promise 0`.
        title = if event.kind == "promise" && name.starts_with("promise ") {
            name.to_owned()
        } else {
            format!("{title} {name}")
        };
    }
    match event.attempts {
        count if event.kind == "retry" => format!("{title} ({})", counted(count.into(), "failure")),
        0 | 1 => title,
        count if event.kind == "completion" => format!("{title} ({count} times)"),
        last if event.folded > 0 => {
            format!("{title} (attempts {} to {last})", last.saturating_sub(event.folded))
        }
        number if event.kind == "turn" => format!("{title} (attempt {number})"),
        number => format!("{title} ({number} attempts)"),
    }
}

fn outcome(event: &TimelineEvent, types: &Types) -> String {
    let until = known_ms(event.until_ms).map(utc);
    if event.ended_ms == 0 {
        return until.map_or_else(|| "in progress".to_owned(), |until| format!("in progress, until {until}"));
    }
    let parts = [
        summary::error(&event.reason, &event.text).or_else(|| known(&event.text).map(str::to_owned)),
        result(event, types).map(|result| abridged(&result)),
        until.filter(|_| event.kind == "send").map(|due| format!("due {due}")),
    ];
    let outcome = parts.into_iter().flatten().collect::<Vec<_>>().join(": ");
    let repeated = if event.is_repeated { " (from an earlier run)" } else { "" };
    let caller = known(&event.caller).map(|caller| format!(" (from {caller})")).unwrap_or_default();
    format!("{}{repeated}{caller}", known(&outcome).unwrap_or("ok"))
}

/// Returns the response of a call, or the result of an action or a wait.
fn result(event: &TimelineEvent, types: &Types) -> Option<Value> {
    match &event.response {
        Some(bytes) => response(types, &event.agent, &event.name, bytes),
        None => serde_json::from_str(&event.result_json).ok(),
    }
}

/// Decodes a response. Returns `None` if that fails, for example because its method was removed.
pub fn response(types: &Types, agent: &str, method: &str, bytes: &[u8]) -> Option<Value> {
    let method = types.method(agent.split('/').next()?, method).ok()?;
    serde_json::from_str(&method.decode_line(bytes).ok()?).ok()
}

pub fn as_json(event: &TimelineEvent, types: &Types) -> Value {
    json!({
        "kind": event.kind, "name": known(&event.name), "agent": known(&event.agent),
        "message_id": known(&event.message_id), "started_ms": known_ms(event.started_ms),
        "ended_ms": known_ms(event.ended_ms), "until_ms": known_ms(event.until_ms), "attempts": event.attempts,
        "reason": known(&event.reason), "text": known(&event.text), "result": result(event, types),
        "is_repeated": event.is_repeated, "caller": known(&event.caller), "folded": event.folded,
    })
}

//! The state of a message, as text and as JSON.

use crate::output::{Tone, utc};
use afdg_proto::pb::admin::{MessageState, MessageSummary};
use serde_json::{Value, json};

pub fn state_name(state: MessageState) -> &'static str {
    match state {
        MessageState::Unspecified => "unknown",
        MessageState::Queued => "queued",
        MessageState::Running => "running",
        MessageState::Waiting => "waiting",
        MessageState::Delayed => "delayed",
        MessageState::Retrying => "retrying",
        MessageState::Stuck => "stuck",
        MessageState::Dead => "dead",
        MessageState::Succeeded => "succeeded",
        MessageState::Failed => "failed",
    }
}

pub fn tone(state: MessageState) -> Tone {
    match state {
        MessageState::Succeeded => Tone::Good,
        MessageState::Retrying => Tone::Warning,
        MessageState::Stuck | MessageState::Dead | MessageState::Failed => Tone::Bad,
        _ => Tone::Plain,
    }
}

/// Returns the message's due time, and the words that go before it.
pub fn due(message: &MessageSummary) -> Option<(&'static str, String)> {
    let name = match message.state() {
        MessageState::Waiting => "until",
        MessageState::Retrying => "next attempt",
        _ => "due",
    };
    (message.due_ms != 0).then(|| (name, utc(message.due_ms)))
}

/// Returns the agent that handles the message. A named send stays with its sender until it is due.
pub fn receiver(message: &MessageSummary) -> &str {
    if message.receiver.is_empty() { &message.agent } else { &message.receiver }
}

/// Formats an error. Returns `None` if there is no reason.
pub fn error(reason: &str, text: &str) -> Option<String> {
    let separator = if text.is_empty() { "" } else { ": " };
    (!reason.is_empty()).then(|| format!("{reason}{separator}{text}"))
}

pub fn as_json(message: &MessageSummary) -> Value {
    json!({
        "message_id": known(&message.message_id), "agent": known(&message.agent),
        "method": known(&message.method), "state": state_name(message.state()),
        "since_ms": known_ms(message.since_ms), "due_ms": known_ms(message.due_ms),
        "waits_for": known(&message.waits_for), "attempts": message.attempts,
        "reason": known(&message.reason), "error": known(&message.error), "sender": known(&message.sender),
        "sent": message.sent, "name": known(&message.name), "receiver": known(receiver(message)),
        "action": known(&message.action),
    })
}

/// Returns `None` for an empty text.
pub fn known(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Returns `None` for the time 0.
pub fn known_ms(at_ms: u64) -> Option<u64> {
    (at_ms != 0).then_some(at_ms)
}

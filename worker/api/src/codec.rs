//! Converts one message between protobuf's wire format and a worker's MessagePack.
//!
//! Each turn passes through here, so both directions follow a plan that is compiled once, and build no tree. Equal
//! messages yield equal bytes: handlers iterate over maps, and journals compare requests. The protobuf is the one that
//! `prost` writes for the generated Rust types.

mod decode;
mod encode;
mod path;
mod plan;
mod planner;
mod scalar;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use planner::{Mismatch, find_field};

use crate::{hello::MessageShape, wire::WireError};
use afdg_plain_json::Note;
use plan::Plan;
use prost_reflect::MessageDescriptor;
use std::{fmt::Display, sync::Arc};

/// Deepest nesting of messages, in which a map's entry counts as one. `prost` has the same limit.
const DEPTH_MAX: usize = 100;
/// An error shows this many steps of a field's path, and this many characters of a value.
const SHOWN_STEPS_MAX: usize = 12;
const SHOWN_CHARACTERS_MAX: usize = 60;

/// The conversion between a message of the code and one of a `.proto` file. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Codec {
    plan: Arc<Plan>,
    usage: Usage,
}

/// The role of a message, which decides how its missing fields are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// The request of a call. Required fields are checked, and a tracked field without content or a mark is absent.
    Request,
    /// The request of a subscription. Required fields are checked.
    Record,
    /// A response or an event. It may have been stored before a field became required or tracked.
    Result,
}

/// Why a value can't be converted.
#[derive(Debug)]
struct Failure {
    /// The steps to the value, innermost first, such as `.cents` or `[2]`.
    path: Vec<String>,
    text: String,
}

impl Codec {
    /// Compares `shapes[index]` with `message`, and returns all differences. The shapes must be validated.
    pub(crate) fn new(
        shapes: &[MessageShape],
        index: usize,
        message: &MessageDescriptor,
    ) -> Result<Self, Vec<Mismatch>> {
        planner::plan(shapes, index, message).map(|plan| Self { plan: Arc::new(plan), usage: Usage::Result })
    }

    pub(crate) fn with_usage(self, usage: Usage) -> Self {
        Self { usage, ..self }
    }

    pub(crate) fn usage(&self) -> Usage {
        self.usage
    }

    /// Returns each message within this one, with the notes on the code's fields by their full names.
    pub(crate) fn notes(&self) -> impl Iterator<Item = (&MessageDescriptor, &[(String, Note)])> {
        self.plan.messages.iter().map(|message| (&message.descriptor, &message.notes[..]))
    }

    /// Returns the name of the protobuf message, such as `bank.v1.Balance`.
    pub fn full_name(&self) -> &str {
        &self.plan.full_name
    }

    /// Converts protobuf to a payload. Drops the fields that the code lacks.
    pub fn to_payload(&self, protobuf: &[u8]) -> Result<Vec<u8>, String> {
        decode::to_payload(&self.plan, self.usage, protobuf)
            .map_err(|failure| failure.describe(self.full_name()))
    }

    /// Converts a payload to protobuf. `key` fills the field with the option `(afdg.key)`, if there is one. Fails if the
    /// payload has another key in that field.
    pub fn to_protobuf(&self, payload: &[u8], key: Option<&str>) -> Result<Vec<u8>, String> {
        encode::to_protobuf(&self.plan, self.usage, payload, key)
            .map_err(|failure| failure.describe(self.full_name()))
    }
}

impl Failure {
    fn new(text: impl Into<String>) -> Self {
        Self { path: Vec::new(), text: text.into() }
    }

    fn in_field(mut self, name: &str) -> Self {
        self.path.push(format!(".{}", name.escape_debug()));
        self
    }

    fn at(mut self, position: impl Display) -> Self {
        self.path.push(format!("[{position}]"));
        self
    }

    fn describe(self, message: &str) -> String {
        if self.path.is_empty() {
            return format!("{message}: {}", self.text);
        }
        let path: String = self.path.iter().rev().take(SHOWN_STEPS_MAX).map(String::as_str).collect();
        let more = if self.path.len() > SHOWN_STEPS_MAX { "…" } else { "" };
        format!("the field '{}{more}' of {message}: {}", path.trim_start_matches('.'), self.text)
    }
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::new(error.0)
    }
}

/// Returns the depth of a nested message.
fn deeper(depth: usize) -> Result<usize, Failure> {
    if depth < DEPTH_MAX {
        return Ok(depth + 1);
    }
    Err(Failure::new(format!("messages are nested more than {DEPTH_MAX} deep; flatten them")))
}

/// Quotes the start of a user's text.
fn quoted(text: &str) -> String {
    let mut characters = text.chars();
    let start: String = characters.by_ref().take(SHOWN_CHARACTERS_MAX).collect();
    format!("{start:?}{}", if characters.next().is_some() { "…" } else { "" })
}

//! Reads the JSON that a person wrote as a request, for the console, the HTTP port and `afdg call`.
//!
//! `prost-reflect` converts the JSON, but it rounds numbers, lets the last of two equal fields win, and builds
//! a message of any size. So a first pass over the text refuses these, without building anything.

mod check;
mod map_order;
mod number;
mod shape;
#[cfg(test)]
mod tests;

use afdg_plain_json::{Dialect, Form, Problem};
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage};
use shape::Shape;
use std::fmt;

/// Maximum length of a path or a problem in an error. Both can quote the request.
const SHOWN_CHARS_MAX: usize = 200;

/// Why a JSON text is no valid request.
#[derive(Debug)]
pub struct RequestJsonError {
    /// Such as `items[2].cents`. Empty for the request as a whole.
    path: String,
    problem: String,
}

impl fmt::Display for RequestJsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field '{}': ", shorten(&self.path))?;
        }
        f.write_str(&shorten(&self.problem))
    }
}

impl std::error::Error for RequestJsonError {}

/// Converts JSON to a message.
pub fn parse(form: &Form, dialect: Dialect, json: &str) -> Result<DynamicMessage, RequestJsonError> {
    let read = form.read(json, dialect).map_err(|Problem { path, text }| RequestJsonError {
        path: path.escape_debug().to_string(),
        problem: text,
    })?;
    let mut message = parse_protobuf_json(form.descriptor().clone(), &read.json)?;
    let marked = message.merge(&read.marks[..]);
    marked
        .map(|()| message)
        .map_err(|error| RequestJsonError { path: String::new(), problem: error.to_string() })
}

fn parse_protobuf_json(
    descriptor: MessageDescriptor,
    json: &str,
) -> Result<DynamicMessage, RequestJsonError> {
    check::check(Shape::of_message(descriptor.clone()), json)?;
    let (mut reader, mut track) =
        (serde_json::Deserializer::from_str(json), serde_path_to_error::Track::new());
    let tracked = serde_path_to_error::Deserializer::new(&mut reader, &mut track);
    DynamicMessage::deserialize(descriptor, tracked).map_err(|error| {
        let path = track.path();
        let path = if path.iter().len() == 0 { String::new() } else { path.to_string() };
        RequestJsonError { path, problem: error.to_string() }
    })
}

/// Converts JSON to the binary format. The same text always has the same bytes.
pub fn encode(form: &Form, dialect: Dialect, json: &str) -> Result<Vec<u8>, RequestJsonError> {
    parse(form, dialect, json).map(|message| encode_message(&message))
}

/// Encodes a message that [`parse`] has returned, with the entries of its maps sorted.
pub fn encode_message(message: &DynamicMessage) -> Vec<u8> {
    let mut encoded = message.encode_to_vec();
    map_order::sort(&message.descriptor(), &mut encoded);
    encoded
}

/// Checks JSON whose type only its receiver knows: the syntax, and that no object has a name twice.
pub fn check_untyped(json: &str) -> Result<(), RequestJsonError> {
    check::check(Shape::Untyped, json)
}

/// Omits the middle of a long text.
fn shorten(text: &str) -> String {
    let kept = SHOWN_CHARS_MAX / 2;
    match (text.char_indices().nth(kept), text.char_indices().nth_back(kept)) {
        (Some((head, _)), Some((tail, _))) if head < tail => format!("{}...{}", &text[..head], &text[tail..]),
        _ => text.to_owned(),
    }
}

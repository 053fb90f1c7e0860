//! Converts the JSON value of a record to protobuf.

use afdg_plain_json::{Dialect, Form, Problem};
use bytes::Bytes;
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, key_len, skip_field},
};
use prost_reflect::{DeserializeOptions, DynamicMessage, FieldDescriptor, MessageDescriptor};
use serde_json::Value;
use std::ops::Range;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const ANY: &str = "google.protobuf.Any";
/// Field numbers of [`ANY`].
const TYPE_URL: u32 = 1;
const PACKED_VALUE: u32 = 2;

/// Returns `true` if the bytes begin like a JSON object.
pub(crate) fn is_object(json: &[u8]) -> bool {
    without_mark(json).trim_ascii_start().starts_with(b"{")
}

/// Returns the message and its deterministic encoding. Ignores unknown fields, and accepts an integer in the field `key`.
pub(crate) fn transcode(
    form: &Form,
    key: Option<&FieldDescriptor>,
    json: &[u8],
) -> Result<(DynamicMessage, Bytes), String> {
    let (message, json) = (form.descriptor(), without_mark(json));
    let read = str::from_utf8(json).ok().map(|json| form.read(json, Dialect::Plain)).transpose();
    let read = read.map_err(|Problem { path, text }| format!("field '{}': {text}", path.escape_debug()))?;
    let json = read.as_ref().map_or(json, |read| read.json.as_bytes());
    let mut value: Value = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    for name in key.into_iter().flat_map(|field| [field.name(), field.json_name()]) {
        // Other numbers have been rounded, so different ids could select the same agent.
        if let Some(id) = value.get_mut(name).filter(|id| id.is_i64() || id.is_u64()) {
            *id = Value::String(id.to_string());
        }
    }
    let mut track = serde_path_to_error::Track::new();
    let input = serde_path_to_error::Deserializer::new(value, &mut track);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let decoded = DynamicMessage::deserialize_with_options(message.clone(), input, &options);
    let decoded = decoded.map_err(|error| match track.path().to_string().as_str() {
        "." => error.to_string(),
        path => format!("field '{}': {error}", path.escape_debug()),
    })?;
    let mut bytes = decoded.encode_to_vec();
    sort_maps(message, &mut bytes).map_err(|error| error.to_string())?;
    bytes.extend(read.into_iter().flat_map(|read| read.marks));
    Ok((decoded, bytes.into()))
}

fn without_mark(json: &[u8]) -> &[u8] {
    json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json)
}

/// Sorts the entries of all maps in an encoded message, because `DynamicMessage` writes them in random order.
///
/// The depth of the recursion is limited by that of the JSON parser.
fn sort_maps(message: &MessageDescriptor, bytes: &mut [u8]) -> Result<(), DecodeError> {
    let mut packed = None;
    for run in spans(bytes)?.chunk_by(|one, next| one.number == next.number) {
        let (first, last) = (&run[0], &run[run.len() - 1]);
        let Some(field) = message.get_field(first.number) else { continue };
        let nested = match (message.full_name(), first.number) {
            (ANY, TYPE_URL) => {
                let url = String::from_utf8_lossy(&bytes[first.content.clone()]);
                packed =
                    url.rsplit('/').next().and_then(|name| message.parent_pool().get_message_by_name(name));
                None
            }
            (ANY, PACKED_VALUE) => packed.take(),
            _ => field.kind().as_message().cloned(),
        };
        let Some(nested) = nested else { continue };
        for span in run {
            sort_maps(&nested, &mut bytes[span.content.clone()])?;
        }
        if field.is_map() {
            let mut entries: Vec<&[u8]> = run.iter().map(|span| &bytes[span.whole.clone()]).collect();
            entries.sort_unstable();
            let sorted = entries.concat();
            bytes[first.whole.start..last.whole.end].copy_from_slice(&sorted);
        }
    }
    Ok(())
}

/// The position of one field in an encoded message.
struct Span {
    number: u32,
    whole: Range<usize>,
    /// Without the field's tag and length.
    content: Range<usize>,
}

fn spans(bytes: &[u8]) -> Result<Vec<Span>, DecodeError> {
    let (mut rest, mut spans) = (bytes, Vec::new());
    while !rest.is_empty() {
        let start = bytes.len() - rest.len();
        let (number, wire_type) = decode_key(&mut rest)?;
        let mut content = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut content)?;
        }
        let end = bytes.len() - rest.len();
        let end_tag = if wire_type == WireType::StartGroup { key_len(number) } else { 0 };
        spans.push(Span { number, whole: start..end, content: bytes.len() - content.len()..end - end_tag });
    }
    Ok(spans)
}

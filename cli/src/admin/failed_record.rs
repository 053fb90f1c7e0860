//! The records of subscriptions in dead letters.

use crate::output::Table;
use afdg_declarations::Record;
use afdg_proto::pb::admin::{DeadLetter, RecordPosition};
use afdg_types::subscriptions::RECORD_METHOD;
use data_encoding::BASE64;
use prost::Message;
use serde_json::{Value, json};

/// Returns the method of a message. An undecodable record has none.
pub fn method_shown(letter: &DeadLetter) -> &str {
    if letter.method == RECORD_METHOD { "(undecodable)" } else { &letter.method }
}

pub fn position_shown(RecordPosition { topic, partition, offset }: &RecordPosition) -> String {
    format!("{topic}, partition {partition}, offset {offset}")
}

pub fn position_as_json(RecordPosition { topic, partition, offset }: &RecordPosition) -> Value {
    json!({"topic": topic, "partition": partition, "offset": offset})
}

/// Returns the record as its topic has stored it, if it could not be decoded into a request.
pub fn undecodable(letter: &DeadLetter) -> Option<Record> {
    (letter.method == RECORD_METHOD).then(|| Record::decode(letter.request.clone()).ok()).flatten()
}

pub fn add_fields(record: &Record, fields: &mut Table) {
    fields.field("key", as_text(record.key.as_deref()));
    for header in &record.headers {
        fields.field("header", format!("{}: {}", header.name, as_text(header.value.as_deref())));
    }
    fields.field("value", as_text(record.value.as_deref()));
}

/// Bytes that are no UTF-8 are in fields that end with `_base64`, as for `afdg topic read`.
pub fn as_json(record: &Record) -> Value {
    let headers = record.headers.iter();
    let headers: Value = headers
        .map(|header| with_bytes(json!({"name": header.name}), "value", header.value.as_deref()))
        .collect();
    let json =
        with_bytes(json!({"time_ms": record.time_ms, "headers": headers}), "key", record.key.as_deref());
    with_bytes(json, "value", record.value.as_deref())
}

fn as_text(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "-".to_owned() };
    str::from_utf8(bytes).map_or_else(|_| format!("base64:{}", BASE64.encode(bytes)), str::to_owned)
}

fn with_bytes(mut object: Value, name: &str, bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| str::from_utf8(bytes).map_err(|_| BASE64.encode(bytes))).transpose() {
        Ok(text) => object[name] = text.into(),
        Err(base64) => object[format!("{name}_base64")] = base64.into(),
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn an_undecodable_record_is_shown_with_its_key_and_value() {
        let (key, value) = (Some(Bytes::from_static(b"ann\x1b")), Some(Bytes::from_static(b"\xff")));
        let request = Record { key, value, ..Default::default() }.encode_to_vec().into();
        let letter = DeadLetter { method: RECORD_METHOD.to_owned(), request, ..Default::default() };
        let (record, mut fields) = (undecodable(&letter).unwrap(), Table::fields());
        add_fields(&record, &mut fields);
        assert_eq!(fields.to_string(), "key    ann\\u{1b}\nvalue  base64:/w==\n");
        let expected = json!({"time_ms": 0, "headers": [], "key": "ann\u{1b}", "value_base64": "/w=="});
        assert_eq!(as_json(&record), expected);
        assert!(undecodable(&DeadLetter { method: "OnPaid".to_owned(), ..letter }).is_none());
    }
}

//! The commands `publish` and `records`.

use super::commands::CommandError;
use afdg_agent::{
    Reason, Record,
    testing::{OutsideRecord, TestGrid},
};
use afdg_types::topics::MESSAGE_HEADER;
use afdg_worker_api::{
    Api, Codec,
    wire::{Reader, Token, WireError, Writer},
};

pub(super) async fn publish(grid: &TestGrid, api: &Api, input: &mut Reader<'_>) -> Result<(), CommandError> {
    let (topic, key) = (input.text()?, input.optional(text_or_bytes)?);
    let (codec, value) = (read_codec(api, input)?, input.optional(text_or_bytes)?);
    let mut record = match (value, codec, key) {
        (None, _, Some(key)) => OutsideRecord::tombstone(key),
        (None, _, None) => return Err(CommandError::malformed("a record without a value needs a key")),
        (Some(value), None, _) => OutsideRecord::bytes(value.to_vec()),
        (Some(payload), Some(codec), _) => {
            let value = codec.to_protobuf(payload, None).map_err(|error| {
                CommandError::malformed(format_args!("the value is no {}: {error}", codec.full_name()))
            })?;
            OutsideRecord::bytes(value).with_header(MESSAGE_HEADER, codec.full_name())
        }
    };
    if let Some(key) = key {
        record = record.with_key(key);
    }
    for _ in 0..input.optional(Reader::list)?.unwrap_or(0) {
        input.list()?;
        record = record.with_header(input.text()?, text_or_bytes(input)?);
    }
    Ok(grid.publish(topic, record).await?)
}

pub(super) fn records(
    grid: &TestGrid,
    api: &Api,
    input: &mut Reader,
    out: &mut Writer,
) -> Result<(), CommandError> {
    let mut records = grid.records(input.text()?);
    if let Some(codec) = read_codec(api, input)? {
        records.retain(|record| record.header(MESSAGE_HEADER) == Some(codec.full_name().as_bytes()));
        for record in &mut records {
            let payload = record.value.as_ref().map(|value| codec.to_payload(value)).transpose();
            let payload = payload.map_err(|error| {
                let text = format!("record {} is no {}: {error}", record.offset, codec.full_name());
                CommandError::new(Reason::ItemUnreadable, text)
            })?;
            record.value = payload.map(Into::into);
        }
    }
    out.list(records.len());
    for record in &records {
        write_record(out, record);
    }
    Ok(())
}

fn write_record(out: &mut Writer, record: &Record) {
    out.list(5)
        .optional(record.key.as_deref(), Writer::bytes)
        .optional(record.value.as_deref(), Writer::bytes);
    out.list(record.headers.len());
    for header in &record.headers {
        out.list(2).text(&header.name).optional(header.value.as_deref(), Writer::bytes);
    }
    out.unsigned(record.offset).signed(record.time_ms);
}

/// Reads the index of a message, or nil.
fn read_codec<'a>(api: &'a Api, input: &mut Reader) -> Result<Option<&'a Codec>, CommandError> {
    let index = input.optional(Reader::number)?;
    index.map(|index| api.message(index).map_err(CommandError::malformed)).transpose()
}

fn text_or_bytes<'a>(input: &mut Reader<'a>) -> Result<&'a [u8], WireError> {
    match input.token()? {
        Token::Text(text) => Ok(text.as_bytes()),
        Token::Bytes(bytes) => Ok(bytes),
        other => Err(other.unexpected("a text or bytes")),
    }
}

//! The table of a topic: the columns of [`FIXED_COLUMNS`], and the fields of the values.

use super::{
    SqlArgs,
    datum::Datum,
    decoder::{Decoded, Decoder},
    grid::Grid,
    name::TableName,
    query::Query,
    reader::{Extent, Reader},
    shape::Shape,
    spool::{Row, Spool, TOMBSTONE_COLUMN},
};
use crate::topic::options_of;
use afdg_proto::pb::{admin::AgentType, v1::Record};
use afdg_schemas::Registry;
use data_encoding::BASE64;
use jiff::Timestamp;
use std::{collections::BTreeMap, path::Path};

pub const FIXED_COLUMNS: [&str; 7] =
    ["_key", "_partition", "_offset", "_time", MESSAGE_COLUMN, HEADERS_COLUMN, TOMBSTONE_COLUMN];
const MESSAGE_COLUMN: &str = "_message";
const HEADERS_COLUMN: &str = "_headers";
/// Begins a key that is not UTF-8, as in `afdg topic read`.
const BASE64_PREFIX: &str = "base64:";

/// The first and the last offset, by partition.
pub type Offsets = BTreeMap<u32, (u64, u64)>;

pub struct TopicTable {
    pub name: TableName,
    pub reader: Reader,
    pub spool: Spool,
    pub decoder: Decoder,
    /// The offsets that the last read has returned.
    pub offsets: Offsets,
    /// The table has only the records of one round.
    pub is_stream: bool,
    wanted: Wanted,
}

/// The optional parts of rows. A query that does not name them has the same columns with and without subscribers or headers.
#[derive(Clone, Copy)]
struct Wanted {
    headers: bool,
    message_of_json: bool,
}

impl TopicTable {
    pub fn new(
        name: TableName,
        (mut reader, is_stream): (Reader, bool),
        types: &[AgentType],
        (args, query): (&SqlArgs, &Query),
        folder: &Path,
    ) -> anyhow::Result<Self> {
        let names = &query.names;
        let wanted = Wanted {
            headers: names.has(HEADERS_COLUMN) || names.lists_columns || args.database.is_some(),
            message_of_json: names.has(MESSAGE_COLUMN) || args.decode.is_some(),
        };
        let shapes = [Shape::Text, Shape::Integer, Shape::Integer, Shape::Time, Shape::Text];
        let mut fixed: Vec<_> = FIXED_COLUMNS.into_iter().zip(shapes).collect();
        fixed.extend(wanted.headers.then(|| (HEADERS_COLUMN, Shape::Map(Box::new(Shape::Text)))));
        if options_of(&reader.topic).cleanup.compacts() && !is_stream {
            fixed.push((TOMBSTONE_COLUMN, Shape::Bool));
        } else {
            reader.start_at(args.from.into(), args.group.clone());
        }
        let mut spool = Spool::new(folder, &fixed, names)?;
        if let Some(declared) = args.columns.iter().find(|declared| declared.is_of(&name.name)) {
            spool.declare(declared.columns.clone());
        }
        let decoder = Decoder::new(types, &name.name, args.decode.as_deref(), &mut spool)?;
        Ok(Self { name, reader, spool, decoder, offsets: BTreeMap::new(), is_stream, wanted })
    }

    /// Adds the next records to the spool, and returns their number. For a stream, that is one page of each partition.
    pub async fn read(&mut self, grid: &Grid) -> anyhow::Result<u64> {
        let Self { reader, spool, decoder, offsets, is_stream, wanted, .. } = self;
        offsets.clear();
        let mut take = |partition: u32, record: Record| -> anyhow::Result<()> {
            offsets.entry(partition).or_insert((record.offset, 0)).1 = record.offset;
            push((partition, &record), *wanted, (decoder, &grid.registry), spool)
        };
        reader.read(grid, if *is_stream { Extent::Page } else { Extent::All }, &mut take).await
    }

    /// Adds the columns that the last `count` records of each partition have.
    pub async fn sample(&mut self, grid: &Grid, count: u64) -> anyhow::Result<()> {
        let Self { reader, spool, decoder, wanted, .. } = self;
        let mut take =
            |partition, record: Record| push((partition, &record), *wanted, (decoder, &grid.registry), spool);
        reader.newest(count).read(grid, Extent::Page, &mut take).await?;
        spool.clear()
    }

    /// Drops the rows that wait, and returns to the reader's start.
    pub fn rewind(&mut self) -> anyhow::Result<()> {
        self.reader.rewind();
        if self.is_stream { self.spool.clear() } else { self.spool.begin_again() }
    }

    pub fn warn_of_doubts(&self, grid: &Grid, messages: &[String]) {
        if !messages.is_empty() {
            grid.warn(format_args!(
                "{} lacks fields of {}, which no agent type that you may use defines",
                self.name,
                messages.join(", ")
            ));
        }
    }
}

fn push(
    (partition, record): (u32, &Record),
    wanted: Wanted,
    (decoder, registry): (&mut Decoder, &Registry),
    spool: &mut Spool,
) -> anyhow::Result<()> {
    let framed_key = crate::topic::decoded_key(registry, record);
    let text = |bytes: Option<&[u8]>| bytes.map_or(Datum::Null, |bytes| Datum::Text(key_text(bytes)));
    let key = text(framed_key.as_ref().map(String::as_bytes).or(record.key.as_deref()));
    let Decoded { mut message, fields, problem } = decoder.decode(record, &key, registry, spool);
    if wanted.message_of_json && record.value.is_some() && problem.is_none() {
        message = message.or_else(|| decoder.json_message.clone());
    }
    let mut fixed = vec![
        key,
        Datum::Integer(partition.into()),
        Datum::Integer(record.offset.into()),
        Datum::of_time(Timestamp::from_millisecond(record.time_ms).ok()),
        message.map_or(Datum::Null, Datum::Text),
    ];
    if wanted.headers {
        fixed.push(Datum::Map(
            record
                .headers
                .iter()
                .map(|header| (header.name.clone(), text(header.value.as_deref())))
                .collect(),
        ));
    }
    // A table without the last column ignores its value.
    fixed.push(Datum::Bool(record.value.is_none()));
    spool.push(&Row { fixed, fields, problem })
}

/// Different keys have different texts.
fn key_text(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if !text.starts_with(BASE64_PREFIX) => text.to_owned(),
        _ => format!("{BASE64_PREFIX}{}", BASE64.encode(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_key_differs_from_the_text_that_shows_it() {
        assert_eq!([key_text(b"ann"), key_text(b"\xff")], ["ann", "base64:/w=="]);
        assert_ne!(key_text(b"base64:/w=="), key_text(b"\xff"));
    }
}

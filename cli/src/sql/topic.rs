//! The table of a topic: `_key`, `_partition`, `_offset`, `_time`, `_message`, and the fields of the values.

use super::{
    SqlArgs,
    datum::Datum,
    decoder::Decoder,
    grid::Grid,
    name::TableName,
    reader::{Extent, Reader},
    shape::Shape,
    spool::{Spool, TOMBSTONE_COLUMN},
};
use crate::topic::options_of;
use afdg_proto::pb::{admin::AgentType, v1::Record};
use data_encoding::BASE64;
use jiff::Timestamp;
use std::path::Path;

/// Begins a key that is not UTF-8, as in `afdg topic read`.
const BASE64_PREFIX: &str = "base64:";

pub struct TopicTable {
    pub name: TableName,
    pub reader: Reader,
    pub spool: Spool,
    pub decoder: Decoder,
}

impl TopicTable {
    pub fn new(
        name: TableName,
        mut reader: Reader,
        types: &[AgentType],
        args: &SqlArgs,
        folder: &Path,
    ) -> anyhow::Result<Self> {
        let mut fixed = vec![
            ("_key", Shape::Text),
            ("_partition", Shape::Integer),
            ("_offset", Shape::Integer),
            ("_time", Shape::Time),
            ("_message", Shape::Text),
        ];
        if options_of(&reader.topic).cleanup.compacts() && !args.append {
            fixed.push((TOMBSTONE_COLUMN, Shape::Bool));
        } else {
            reader.start_at(args.from, args.group.clone());
        }
        let mut spool = Spool::new(folder, &fixed)?;
        let decoder = Decoder::new(types, &name.name, args.decode.as_deref(), &mut spool)?;
        Ok(Self { name, reader, spool, decoder })
    }

    /// Adds the next records to the spool, and returns their number.
    pub async fn read(&mut self, grid: &Grid, extent: Extent) -> anyhow::Result<u64> {
        let Self { reader, spool, decoder, .. } = self;
        reader.read(grid, extent, &mut |partition, record| push(partition, &record, decoder, spool)).await
    }

    /// Adds the columns that the last `count` records of each partition have.
    pub async fn sample(&mut self, grid: &Grid, count: u64) -> anyhow::Result<()> {
        let Self { reader, spool, decoder, .. } = self;
        let mut newest = reader.newest(count);
        newest
            .read(grid, Extent::Page, &mut |partition, record| push(partition, &record, decoder, spool))
            .await?;
        spool.clear()
    }

    /// Drops the rows that wait, and returns to the reader's start.
    pub fn rewind(&mut self) -> anyhow::Result<()> {
        self.reader.rewind();
        self.spool.clear()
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

fn push(partition: u32, record: &Record, decoder: &mut Decoder, spool: &mut Spool) -> anyhow::Result<()> {
    let (message, fields) = decoder.decode(record, spool);
    // A table without the last column ignores its value.
    let fixed = vec![
        record.key.as_deref().map_or(Datum::Null, |key| Datum::Text(key_text(key))),
        Datum::Integer(partition.into()),
        Datum::Integer(record.offset.into()),
        Datum::of_time(Timestamp::from_millisecond(record.time_ms).ok()),
        message.map_or(Datum::Null, Datum::Text),
        Datum::Bool(record.value.is_none()),
    ];
    spool.push(fixed, fields)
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
    use super::key_text;

    #[test]
    fn a_binary_key_differs_from_the_text_that_shows_it() {
        assert_eq!([key_text(b"ann"), key_text(b"\xff")], ["ann", "base64:/w=="]);
        assert_ne!(key_text(b"base64:/w=="), key_text(b"\xff"));
    }
}

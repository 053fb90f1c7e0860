//! The table of a topic: `_key`, `_partition`, `_offset`, `_time`, `_message`, and the fields of the values.

use super::{
    SqlArgs,
    datum::Datum,
    decoder::{Decoded, Decoder},
    grid::Grid,
    name::TableName,
    reader::{Extent, Reader},
    shape::Shape,
    spool::{Spool, TOMBSTONE_COLUMN},
};
use crate::{output::counted, topic::options_of};
use afdg_proto::pb::{admin::AgentType, v1::Record};
use data_encoding::BASE64;
use jiff::Timestamp;
use std::{collections::BTreeMap, path::Path};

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
    misfits: Misfits,
}

/// The records that don't fit their message.
#[derive(Default)]
struct Misfits {
    count: u64,
    /// The lowest partition and offset.
    first: Option<(u32, u64)>,
    is_reported: bool,
}

impl Misfits {
    fn add(&mut self, position: (u32, u64)) {
        self.count += 1;
        self.first = Some(self.first.map_or(position, |first| first.min(position)));
    }

    /// Returns at most one warning, so that a continuous query does not fill a log.
    fn take_warning(&mut self, table: &TableName) -> Option<String> {
        let (partition, offset) = self.first.filter(|_| !self.is_reported)?;
        self.is_reported = true;
        Some(format!(
            "{table} has {} with a value that does not fit the declared message, first at offset {offset} of partition \
             {partition}. Such a row has NULL fields, and the value in _value or _value_base64",
            counted(self.count, "record")
        ))
    }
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
            reader.start_at(args.from.into(), args.group.clone());
        }
        let mut spool = Spool::new(folder, &fixed)?;
        let decoder = Decoder::new(types, &name.name, args.decode.as_deref(), &mut spool)?;
        Ok(Self { name, reader, spool, decoder, offsets: BTreeMap::new(), misfits: Misfits::default() })
    }

    /// Adds the next records to the spool, and returns their number.
    pub async fn read(&mut self, grid: &Grid, extent: Extent) -> anyhow::Result<u64> {
        let Self { reader, spool, decoder, offsets, misfits, .. } = self;
        offsets.clear();
        let mut take = |partition: u32, record: Record| -> anyhow::Result<()> {
            offsets.entry(partition).or_insert((record.offset, 0)).1 = record.offset;
            let decoded = decoder.decode(&record, spool);
            if decoded.is_misfit {
                misfits.add((partition, record.offset));
            }
            push(partition, &record, decoded, spool)
        };
        reader.read(grid, extent, &mut take).await
    }

    /// Adds the columns that the last `count` records of each partition have.
    pub async fn sample(&mut self, grid: &Grid, count: u64) -> anyhow::Result<()> {
        let Self { reader, spool, decoder, .. } = self;
        let mut newest = reader.newest(count);
        let mut take = |partition: u32, record: Record| {
            let decoded = decoder.decode(&record, spool);
            push(partition, &record, decoded, spool)
        };
        newest.read(grid, Extent::Page, &mut take).await?;
        spool.clear()
    }

    /// Drops the rows that wait, and returns to the reader's start.
    pub fn rewind(&mut self) -> anyhow::Result<()> {
        self.reader.rewind();
        self.misfits = Misfits { is_reported: self.misfits.is_reported, ..Misfits::default() };
        self.spool.clear()
    }

    /// Warns of misfits and of columns of mixed kinds, once each.
    pub fn warn_of_values(&mut self, grid: &Grid) {
        let warnings = [self.misfits.take_warning(&self.name), self.spool.take_warning(&self.name)];
        for warning in warnings.into_iter().flatten() {
            grid.warn(warning);
        }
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

fn push(partition: u32, record: &Record, decoded: Decoded, spool: &mut Spool) -> anyhow::Result<()> {
    let Decoded { message, fields, .. } = decoded;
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
    use super::*;
    use crate::sql::name::Schema;

    #[test]
    fn a_binary_key_differs_from_the_text_that_shows_it() {
        assert_eq!([key_text(b"ann"), key_text(b"\xff")], ["ann", "base64:/w=="]);
        assert_ne!(key_text(b"base64:/w=="), key_text(b"\xff"));
    }

    #[test]
    fn one_warning_counts_the_misfits_and_names_the_first() {
        let (table, mut misfits) =
            (TableName { schema: Schema::Topics, name: "t".to_owned() }, Misfits::default());
        assert_eq!(misfits.take_warning(&table), None);
        misfits.add((2, 1));
        misfits.add((1, 7));
        let warning = misfits.take_warning(&table).unwrap();
        assert!(warning.contains("2 records") && warning.contains("offset 7 of partition 1"), "{warning}");
        misfits.add((0, 0));
        assert_eq!(misfits.take_warning(&table), None);
    }
}

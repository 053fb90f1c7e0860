//! The records that clients have read, or whose offsets were acknowledged.
//!
//! The records of each key are numbered from 0. An offset must always show the same record, a record must have one offset,
//! and the offsets of a key's records must have the order of their numbers.

use afdg_proto::pb::v1::Record;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A partition and an offset in it.
pub type Position = (u32, u64);

/// Returns a record whose value is its number, padded to `bytes`.
pub fn numbered(key: &str, number: u64, bytes: usize) -> Record {
    Record {
        key: Some(key.to_owned().into()),
        value: Some(format!("{number:bytes$}").into()),
        ..Record::default()
    }
}

/// The known records of one topic.
#[derive(Clone, Default)]
pub struct Known {
    /// Keys and values.
    contents: BTreeMap<Position, (Bytes, Bytes)>,
    /// By key and number.
    positions: BTreeMap<Bytes, BTreeMap<u64, Position>>,
}

impl Known {
    /// Adds a record. Fails if it contradicts the known ones.
    pub fn add(&mut self, at: Position, record: &Record) -> Result<()> {
        let content = record.key.clone().zip(record.value.clone()).context("a record is incomplete")?;
        let (key, number) = (&content.0, str::from_utf8(&content.1)?.trim_start().parse::<u64>()?);
        let before = self.contents.entry(at).or_insert_with(|| content.clone());
        ensure!(*before == content, "{at:?} shows record {number} of {key:?}, and showed another one before");

        let positions = self.positions.entry(key.clone()).or_default();
        let before = *positions.entry(number).or_insert(at);
        ensure!(before == at, "record {number} of {key:?} is at {before:?} and at {at:?}");
        ensure!(positions.values().is_sorted(), "record {number} of {key:?} is out of order at {at:?}");
        Ok(())
    }

    /// Returns the offset after the last known record of a partition.
    pub fn end(&self, partition: u32) -> u64 {
        let last = self.contents.range((partition, 0)..(partition + 1, 0)).next_back();
        last.map_or(0, |((_, offset), _)| offset + 1)
    }

    /// Returns the numbers of a key's records in order.
    pub fn numbers(&self, key: &str) -> Vec<u64> {
        self.positions.get(key.as_bytes()).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }
}

//! The records that one producer has sent to a partition of a compacted topic, and what reads of them may return.

use afdg_proto::pb::v1::Record;
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::ops::Range;

#[derive(Clone, Default)]
pub struct Changelog {
    /// Keys and values by offset. The producer repeats each batch until it is acknowledged.
    sent: Vec<(Option<Bytes>, Option<Bytes>)>,
    acknowledged: u64,
}

impl Changelog {
    /// Adds a batch, and returns the offset that it must get.
    pub fn send(&mut self, records: &[Record]) -> u64 {
        let offset = self.sent.len() as u64;
        self.sent.extend(records.iter().map(|record| (record.key.clone(), record.value.clone())));
        offset
    }

    pub fn acknowledge(&mut self) {
        self.acknowledged = self.sent.len() as u64;
    }

    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Adds the records of a later state, some of which a backup may contain.
    pub fn add_sent_records_of(&mut self, later: &Self) {
        self.sent.clone_from(&later.sent);
    }

    /// Checks the records of a read that has covered `offsets`, in a partition that ends at `end`.
    pub fn check_read(&self, offsets: Range<u64>, records: &[Record], end: u64) -> Result<()> {
        ensure!(end <= self.sent.len() as u64, "only {} records were sent", self.sent.len());
        let mut next = offsets.start;
        for Record { offset, key, value, .. } in records {
            ensure!((next..end).contains(offset), "offset {offset} is returned instead of {next} or later");
            let sent = &self.sent[*offset as usize];
            ensure!(
                (key, value) == (&sent.0, &sent.1),
                "offset {offset} shows a record that was not sent there"
            );
            for removed in next..*offset {
                let (key, value) = &self.sent[removed as usize];
                let is_overwritten = self.later(removed, end).any(|later| later == key);
                ensure!(
                    value.is_none() || is_overwritten,
                    "the newest record of {key:?}, at {removed}, is gone"
                );
            }
            next = offset + 1;
        }
        ensure!(next == offsets.end, "the records end at {next}");
        ensure!(!records.is_empty() || next == end, "a reader can't reach the end");
        Ok(())
    }

    /// Checks that no record of a whole partition is a value whose tombstone was removed.
    pub fn check_deleted(&self, records: &[Record], end: u64) -> Result<()> {
        for (index, record) in records.iter().enumerate() {
            let is_last = records[index + 1..].iter().all(|later| later.key != record.key);
            let is_overwritten = self.later(record.offset, end).any(|later| *later == record.key);
            let is_revived = is_last && is_overwritten && record.value.is_some();
            ensure!(!is_revived, "the old value of {:?} at {} is its last record", record.key, record.offset);
        }
        Ok(())
    }

    /// Returns the keys between two offsets.
    fn later(&self, offset: u64, end: u64) -> impl Iterator<Item = &Option<Bytes>> {
        self.sent[offset as usize + 1..end as usize].iter().map(|(key, _)| key)
    }
}

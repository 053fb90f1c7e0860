//! Selects the records of segments that survive compaction, in two passes with bounded memory. No I/O.

use afdg_records::{Batch, BatchError, Batches, Records};
use afdg_region_machine::table::compacted::{BYTES_PER_OP, CompactedRecord, RECORDS_PER_OP};
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};

/// The first pass ends when its keys need this much memory.
const KEYS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Memory of a key besides its content.
const KEY_OVERHEAD_BYTES: usize = 80;

/// The first pass: finds the newest record of each key.
pub(super) struct NewestRecords {
    /// The offset after the last record that was added.
    end: u64,
    /// Offsets and sizes.
    keyed: HashMap<Box<[u8]>, (u64, usize)>,
    keyless: Vec<(u64, usize)>,
    keys_bytes: usize,
    /// Size of the added batches.
    batches_bytes: usize,
}

/// The second pass: copies the records that the first one has found.
pub(super) struct Survivors {
    offsets: VecDeque<u64>,
    batches: Batches,
    /// The batch that is being copied from, and its remaining records. A large batch is decompressed only once.
    open: Option<(Batch, Records)>,
    copied: Vec<(u64, CompactedRecord)>,
    copied_bytes: usize,
}

/// The reason why [`Survivors::copy`] has stopped.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Copied {
    /// The survivors before this offset are ready for an operation.
    Until(u64),
    /// The batches from this offset on are needed.
    Needs(u64),
}

impl NewestRecords {
    /// Begins at `offset`.
    pub fn new(offset: u64) -> Self {
        Self { end: offset, keyed: HashMap::new(), keyless: Vec::new(), keys_bytes: 0, batches_bytes: 0 }
    }

    /// Returns the offset after the last record that was added.
    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn is_full(&self) -> bool {
        self.keys_bytes >= KEYS_BYTES_MAX
    }

    /// Adds the records from [`Self::end`] on, until the memory is used up. Decompresses them.
    pub fn add(&mut self, batches: Bytes) -> Result<(), BatchError> {
        for batch in Batches(batches) {
            let (batch, from) = (batch?, self.end);
            let records = batch.records()?;
            for (offset, record) in
                (batch.base_offset()..).zip(records.keys()).filter(|(offset, _)| *offset >= from)
            {
                if self.is_full() {
                    return Ok(());
                }
                let record = record?;
                self.add_record(record.key, offset, record.record_bytes);
            }
            if self.end != batch.end_offset() {
                return Err(BatchError::Malformed("its number of records is wrong"));
            }
            self.batches_bytes += batch.bytes().len();
        }
        Ok(())
    }

    fn add_record(&mut self, key: Option<&[u8]>, offset: u64, bytes: usize) {
        self.end = offset + 1;
        if let Some(newest) = key.and_then(|key| self.keyed.get_mut(key)) {
            *newest = (offset, bytes);
            return;
        }
        self.keys_bytes += KEY_OVERHEAD_BYTES + key.map_or(0, <[u8]>::len);
        match key {
            Some(key) => drop(self.keyed.insert(key.into(), (offset, bytes))),
            None => self.keyless.push((offset, bytes)),
        }
    }

    /// Returns `true` if the survivors that replace no compacted record are much smaller than the batches. Rows need more
    /// space than segments.
    pub fn frees_space(&self, replaces: impl Fn(&[u8]) -> bool) -> bool {
        2 * self.added_bytes(replaces) <= self.batches_bytes
    }

    /// Returns about how much larger the compaction makes the partition. Survivors are not compressed.
    pub fn growth_bytes(&self, replaces: impl Fn(&[u8]) -> bool) -> u64 {
        self.added_bytes(replaces).saturating_sub(self.batches_bytes) as u64
    }

    /// Returns the size of the survivors that replace no compacted record.
    fn added_bytes(&self, replaces: impl Fn(&[u8]) -> bool) -> usize {
        let new = self.keyed.iter().filter(|(key, _)| !replaces(key));
        let keyed = new.map(|(key, (_, bytes))| key.len() + bytes);
        let keyless = self.keyless.iter().map(|(_, bytes)| *bytes);
        keyed.chain(keyless).map(|bytes| KEY_OVERHEAD_BYTES + bytes).sum()
    }

    pub fn into_survivors(self) -> Survivors {
        let mut offsets: Vec<_> =
            self.keyed.into_values().chain(self.keyless).map(|(offset, _)| offset).collect();
        offsets.sort_unstable();
        Survivors {
            offsets: offsets.into(),
            batches: Batches(Bytes::new()),
            open: None,
            copied: Vec::new(),
            copied_bytes: 0,
        }
    }
}

impl Survivors {
    /// Provides the batches that [`Copied::Needs`] has asked for.
    pub fn set_batches(&mut self, batches: Bytes) {
        self.batches = Batches(batches);
    }

    /// Copies survivors before `end`, as many as one operation takes. Decompresses only batches that have survivors.
    pub fn copy(&mut self, end: u64) -> Result<Copied, BatchError> {
        while let Some(next) = self.offsets.front().copied().filter(|next| *next < end) {
            if self.copied.len() >= RECORDS_PER_OP || self.copied_bytes >= BYTES_PER_OP {
                return Ok(Copied::Until(next));
            }
            let Some((batch, records)) = self.open.as_mut().filter(|(batch, _)| next < batch.end_offset())
            else {
                self.open = None;
                let is_wanted =
                    |batch: &Result<Batch, _>| !batch.as_ref().is_ok_and(|batch| batch.end_offset() <= next);
                let Some(batch) = self.batches.find(is_wanted).transpose()? else {
                    return Ok(Copied::Needs(next));
                };
                self.open = Some((batch.clone(), batch.records()?));
                continue;
            };
            let record = records.find(|record| !record.as_ref().is_ok_and(|record| record.offset != next));
            let record = record.ok_or(BatchError::Malformed("a record is missing"))??;
            let record = CompactedRecord::copy_of(&record, batch.append_time_ms().is_some());
            self.copied_bytes += record.bytes();
            self.copied.push((next, record));
            self.offsets.pop_front();
        }
        Ok(Copied::Until(end))
    }

    /// Removes the copied records.
    pub fn take(&mut self) -> Vec<(u64, CompactedRecord)> {
        self.copied_bytes = 0;
        std::mem::take(&mut self.copied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_records::{BatchBuilder, Record};

    fn batch(base_offset: u64, keys: impl IntoIterator<Item = Option<Vec<u8>>>) -> Bytes {
        let mut batch = BatchBuilder::default();
        for key in keys {
            batch.push(&Record {
                key: key.map(Bytes::from),
                value: Some(vec![0; 500].into()),
                ..Record::default()
            });
        }
        batch.finish(None).unwrap().placed_at(base_offset).concat().into()
    }

    fn offsets(survivors: &mut Survivors) -> Vec<u64> {
        survivors.take().into_iter().map(|(offset, _)| offset).collect()
    }

    #[test]
    fn the_newest_record_of_each_key_survives_and_each_without_a_key() {
        let keys = |text: &str| text.bytes().map(|key| (key != b'-').then(|| vec![key])).collect::<Vec<_>>();
        let batches = [batch(0, keys("xa-b")), batch(4, keys("aaaa")), batch(100, keys("-aaa"))];
        let mut newest = NewestRecords::new(1);
        newest.add(batches.concat().into()).unwrap();
        assert_eq!(newest.end(), 104);
        let mut survivors = newest.into_survivors();
        assert_eq!(survivors.copy(8), Ok(Copied::Needs(2)));
        survivors.set_batches(batches[..2].concat().into());
        assert_eq!((survivors.copy(8), offsets(&mut survivors)), (Ok(Copied::Until(8)), vec![2, 3]));
        assert_eq!(survivors.copy(104), Ok(Copied::Needs(100)));
        survivors.set_batches(batches[2].clone());
        assert_eq!((survivors.copy(104), offsets(&mut survivors)), (Ok(Copied::Until(104)), vec![100, 103]));
    }

    #[test]
    fn distinct_keys_end_the_first_pass_and_free_space_only_if_they_replace_others() {
        let keys = |base: u64| (base..base + 100).map(|number| Some(number.to_be_bytes().repeat(1_000)));
        let mut newest = NewestRecords::new(0);
        (0..30).for_each(|number| newest.add(batch(number * 100, keys(number * 100))).unwrap());
        assert_eq!((newest.is_full(), newest.end()), (true, 2_077));
        assert_eq!([false, true].map(|replaces| newest.frees_space(|_| replaces)), [false, true]);
        let [of_new_keys, of_known_keys] = [false, true].map(|replaces| newest.growth_bytes(|_| replaces));
        assert_eq!((of_new_keys / 2_077 / 1_000, of_known_keys), (8, 0), "each key is stored twice");
        let mut survivors = newest.into_survivors();
        survivors.set_batches(batch(0, keys(0)));
        assert_eq!(survivors.copy(2_077), Ok(Copied::Until(31)));
    }
}

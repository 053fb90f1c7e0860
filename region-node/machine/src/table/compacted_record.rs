//! A record that is stored in a row instead of a segment.

use afdg_records::{HEADERS_MAX, Header, Record};
use afdg_types::topics::BATCH_BYTES_MAX;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Upper bound of the bytes that a batch or a row needs for a record besides its content, and for each header.
const RECORD_OVERHEAD_BYTES: usize = 32;
const HEADER_OVERHEAD_BYTES: usize = 6;

/// A [`Record`] without its offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactedRecord {
    pub time_ms: i64,
    /// The time is that of the append, not the producer's.
    pub is_append_time: bool,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Names and values.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl CompactedRecord {
    /// Copies the record's content, so that the result does not keep its batch in memory.
    pub fn copy_of(record: &Record, is_append_time: bool) -> Self {
        let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
        let headers =
            record.headers.iter().map(|header| (Bytes::copy_from_slice(&header.name), copy(&header.value)));
        let (key, value) = (copy(&record.key), copy(&record.value));
        Self { time_ms: record.time_ms, is_append_time, key, value, headers: headers.collect() }
    }

    pub fn into_record(self, offset: u64) -> Record {
        let headers = self.headers.into_iter().map(|(name, value)| Header { name, value }).collect();
        Record { offset, time_ms: self.time_ms, key: self.key, value: self.value, headers }
    }

    /// Returns an upper bound of the record's size in a batch. Stored sizes contain it, so it must never change.
    pub fn bytes(&self) -> usize {
        let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers =
            self.headers.iter().map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + size(value));
        RECORD_OVERHEAD_BYTES + size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }

    /// Returns `true` if the record deletes its key.
    pub fn is_tombstone(&self) -> bool {
        self.key.is_some() && self.value.is_none()
    }

    /// Returns `true` if readers accept a batch with this record.
    pub(super) fn fits_into_batch(&self) -> bool {
        self.headers.len() <= HEADERS_MAX && afdg_records::HEADER_BYTES + self.bytes() <= BATCH_BYTES_MAX
    }
}

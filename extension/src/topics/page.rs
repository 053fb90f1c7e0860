//! Collects the records of one response.

use afdg_proto::pb::v1::{ReadResponse, Record, RecordHeader};
use afdg_records::{BatchError, Batches};
use bytes::Bytes;
use prost::Message;

/// Maximum number of records and headers in a response. In memory, each takes about 100 bytes even if it is empty.
const PARTS_MAX: usize = 32_768;
/// Size of the tag and the length before a record.
const FIELD_BYTES: usize = 5;

pub(super) struct Page {
    pub(super) records_max: u32,
    pub(super) bytes_max: u32,
    response: ReadResponse,
    bytes: usize,
    parts: usize,
}

impl Page {
    pub(super) fn new(records_max: u32, bytes_max: u32) -> Self {
        Self { records_max, bytes_max, response: ReadResponse::default(), bytes: 0, parts: 0 }
    }

    /// Returns an empty page with the same limits, which begins at `response.next_offset`.
    pub(super) fn begin(&self, response: ReadResponse) -> Self {
        Self { response, ..Self::new(self.records_max, self.bytes_max) }
    }

    /// Adds a record, or returns `false` if it does not fit. The first record always fits.
    pub(super) fn push(&mut self, record: Record) -> bool {
        let (bytes, parts) =
            (self.bytes + record.encoded_len() + FIELD_BYTES, self.parts + 1 + record.headers.len());
        if self.parts > 0 && (self.has_all_records() || bytes > self.bytes_max as usize || parts > PARTS_MAX)
        {
            return false;
        }
        (self.bytes, self.parts, self.response.next_offset) = (bytes, parts, record.offset + 1);
        self.response.records.push(record);
        true
    }

    /// Adds the records of stored batches, as far as they fit.
    pub(super) fn with_batches(mut self, batches: Bytes) -> Result<Self, BatchError> {
        for batch in Batches(batches) {
            let batch = batch?;
            self.response.records.reserve(PARTS_MAX.min(batch.count().min(self.records_max) as usize));
            for record in batch.records()? {
                let record = record?;
                if record.offset >= self.response.next_offset && !self.push(to_wire(record)) {
                    return Ok(self);
                }
            }
        }
        Ok(self)
    }

    /// Returns `true` if the page has `bytes_min` bytes, or if a limit has ended it.
    pub(super) fn is_enough(&self, bytes_min: u32) -> bool {
        let is_cut = self.has_all_records() || self.response.next_offset < self.response.end_offset;
        self.parts > 0 && (is_cut || self.bytes >= bytes_min.min(self.bytes_max) as usize)
    }

    /// Returns the offset after a page of at least `bytes_min` bytes, if the partition has more records.
    pub(super) fn continuation(&self, bytes_min: usize) -> Option<u64> {
        let ReadResponse { next_offset, end_offset, .. } = self.response;
        (self.bytes >= bytes_min && next_offset < end_offset).then_some(next_offset)
    }

    pub(super) fn into_response(self) -> ReadResponse {
        self.response
    }

    fn has_all_records(&self) -> bool {
        self.response.records.len() >= self.records_max as usize
    }
}

fn to_wire(afdg_records::Record { offset, time_ms, key, value, headers }: afdg_records::Record) -> Record {
    // Replacing invalid UTF-8 at most triples the size, so the largest record still fits into a response.
    let headers = headers.into_iter().map(|header| RecordHeader {
        name: String::from_utf8_lossy(&header.name).into_owned(),
        value: header.value,
    });
    Record { key, value, headers: headers.collect(), time_ms, offset }
}

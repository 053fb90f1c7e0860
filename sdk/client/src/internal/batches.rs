//! Collects records into one batch per partition.

use super::RawProducer;
use afdg_proto::pb::v1::{PublishRequest, Record};
use prost::Message;
use std::collections::BTreeMap;

/// Maximum size of the records that are sent together, unless one record is larger.
const PENDING_BYTES_MAX: usize = 512 * 1024;
/// Upper bound of the size that a batch adds to a record.
const RECORD_OVERHEAD_BYTES: usize = 16;
/// Size of a batch without its records.
const BATCH_OVERHEAD_BYTES: usize = 61;

/// The records that a new producer has not sent yet.
#[derive(Debug)]
pub struct Batches {
    producer: RawProducer,
    /// By partition.
    pending: BTreeMap<u32, Vec<Record>>,
    pending_bytes: usize,
}

impl Batches {
    /// Returns empty batches for a topic.
    pub fn new(topic: String) -> Self {
        Self { producer: RawProducer::new(topic), pending: BTreeMap::new(), pending_bytes: 0 }
    }

    /// Returns `false` if the pending records must be sent before `record` is added. `batch_bytes_max` is the topic's option.
    pub fn has_room_for(&self, record: &Record, batch_bytes_max: usize) -> bool {
        let bytes_max = PENDING_BYTES_MAX.min(batch_bytes_max.saturating_sub(BATCH_OVERHEAD_BYTES));
        self.pending_bytes + bytes_of(record) <= bytes_max
    }

    /// Adds a record to the batch of a partition.
    pub fn push(&mut self, partition: u32, record: Record) {
        self.pending_bytes += bytes_of(&record);
        self.pending.entry(partition).or_default().push(record);
    }

    /// Returns `true` if no record is pending.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Removes the pending records, and returns their requests, which can be sent concurrently. All of them must succeed
    /// before later ones are sent.
    pub fn take(&mut self) -> Vec<PublishRequest> {
        self.pending_bytes = 0;
        let batches = std::mem::take(&mut self.pending).into_iter();
        batches.map(|(partition, records)| self.producer.request(Some(partition), records)).collect()
    }
}

fn bytes_of(record: &Record) -> usize {
    record.encoded_len() + RECORD_OVERHEAD_BYTES
}

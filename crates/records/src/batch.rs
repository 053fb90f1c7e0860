//! An encoded batch, and the fields of its header.

use crate::{
    BatchError, Records,
    compression::{LZ4, decompress},
    lz4_rules,
};
use afdg_types::{
    topic_options::TopicOptions,
    topics::{BATCH_BYTES_MAX, RECORD_BYTES_MAX},
};
use bytes::{Buf, Bytes};

/// Size of a batch without its records.
pub const HEADER_BYTES: usize = 61;
pub(crate) const VERSION: u8 = 2;

/// Positions of the header's fields. All numbers are big-endian.
pub(crate) mod at {
    pub const LENGTH: usize = 8;
    /// The length counts the bytes from here on.
    pub const LEADER_EPOCH: usize = 12;
    pub const VERSION: usize = 16;
    pub const CHECKSUM: usize = 17;
    /// The checksum covers the bytes from here on.
    pub const ATTRIBUTES: usize = 21;
    pub const LAST_OFFSET_DELTA: usize = 23;
    pub const BASE_TIME: usize = 27;
    pub const MAX_TIME: usize = 35;
    pub const PRODUCER: usize = 43;
    pub const COUNT: usize = 57;
}

const COMPRESSION_BITS: u16 = 0x07;
/// Kafka's `LogAppendTime`: the header's latest time replaces the times of all records.
const APPEND_TIME_BIT: u16 = 0x08;
const TRANSACTION_BITS: u16 = 0x30;

/// The sender of a batch. Partitions recognize repeated batches by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Below 2^63.
    pub id: u64,
    /// Below 2^15.
    pub epoch: u16,
    /// Sequence number of the batch's first record, below 2^31.
    pub sequence: u32,
}

/// A complete batch with a plausible header. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch(pub(crate) Bytes);

impl Batch {
    /// Checks the header of exactly one batch, and nothing else.
    pub fn new(bytes: Bytes) -> Result<Self, BatchError> {
        let length = Self::length_of(&bytes)?;
        if bytes.len() != length {
            return Err(if bytes.len() < length {
                BatchError::Incomplete
            } else {
                BatchError::Malformed("more bytes follow it")
            });
        }
        let batch = Self(bytes);
        let count = batch.field(at::COUNT).get_i32();
        if count < 1 || batch.field(at::LAST_OFFSET_DELTA).get_i32() != count - 1 {
            return Err(BatchError::Malformed("its number of records is wrong"));
        }
        Ok(batch)
    }

    /// Checks everything in a client's batch, so that no consumer can fail on it. Decompresses the records, which can take
    /// many milliseconds.
    ///
    /// Some clients don't set the time of the latest record in the header. It is corrected, as Kafka does.
    pub fn validate(bytes: Bytes) -> Result<Self, BatchError> {
        let batch = Self::new(bytes)?;
        batch.verify_checksum()?;
        if batch.attributes() & TRANSACTION_BITS != 0 {
            return Err(BatchError::Transactional);
        }
        if batch.attributes() & !COMPRESSION_BITS != 0 {
            return Err(BatchError::Malformed("it has attributes that a producer must not set"));
        }
        if batch.producer().is_none() && batch.field(at::PRODUCER).get_i64() >= 0 {
            return Err(BatchError::Malformed("its producer's epoch or sequence number is negative"));
        }
        if batch.attributes() & COMPRESSION_BITS == LZ4 {
            lz4_rules::check_frame(batch.field(HEADER_BYTES))?;
        }
        let (mut count, mut max_time_ms) = (0, i64::MIN);
        for record in batch.records()? {
            let record = record?;
            if record.bytes() > RECORD_BYTES_MAX {
                return Err(BatchError::TooLarge { what: "a record", bytes_max: RECORD_BYTES_MAX });
            }
            (count, max_time_ms) = (count + 1, max_time_ms.max(record.time_ms));
        }
        if count != batch.count() {
            return Err(BatchError::Malformed("its number of records is wrong"));
        }
        if max_time_ms == batch.max_time_ms() {
            return Ok(batch);
        }
        let mut bytes = batch.0.to_vec();
        bytes[at::MAX_TIME..at::PRODUCER].copy_from_slice(&max_time_ms.to_be_bytes());
        Ok(Self::seal(bytes))
    }

    /// Applies a topic's options to a batch that has passed [`Batch::validate`]. Decompresses the records if the topic is
    /// compacted.
    pub fn admit(self, options: &TopicOptions, now_ms: u64) -> Result<Self, BatchError> {
        let bytes_max = options.batch_bytes_max as usize;
        if self.0.len() > bytes_max {
            return Err(BatchError::TooLarge { what: "the batch", bytes_max });
        }
        if options.cleanup.compacts() {
            self.records()?.check_keys()?;
        }
        Ok(if options.append_times { self.with_append_time(now_ms as i64) } else { self })
    }

    /// Returns a copy in which all records have this time, marked as the time of the append.
    pub fn with_append_time(&self, time_ms: i64) -> Self {
        let (mut bytes, attributes) = (self.0.to_vec(), self.attributes() | APPEND_TIME_BIT);
        bytes[at::ATTRIBUTES..at::LAST_OFFSET_DELTA].copy_from_slice(&attributes.to_be_bytes());
        bytes[at::MAX_TIME..at::PRODUCER].copy_from_slice(&time_ms.to_be_bytes());
        Self::seal(bytes)
    }

    /// Returns the size of the batch that `bytes` begin with, which may be incomplete.
    pub fn length_of(bytes: &[u8]) -> Result<usize, BatchError> {
        let version = *bytes.get(at::VERSION).ok_or(BatchError::Incomplete)?;
        if version != VERSION {
            return Err(BatchError::Version(version));
        }
        match at::LEADER_EPOCH.saturating_add((&bytes[at::LENGTH..]).get_u32() as usize) {
            ..HEADER_BYTES => Err(BatchError::Malformed("it is shorter than its header")),
            length @ HEADER_BYTES..=BATCH_BYTES_MAX => Ok(length),
            _ => Err(BatchError::TooLarge { what: "the batch", bytes_max: BATCH_BYTES_MAX }),
        }
    }

    /// Returns `true` if `bytes` begin with a header that has a producer's id. The batch may be invalid.
    pub fn names_producer(bytes: &[u8]) -> bool {
        bytes.get(at::VERSION) == Some(&VERSION) && bytes.get(at::PRODUCER).is_some_and(|first| *first < 0x80)
    }

    /// Sets the checksum.
    pub(crate) fn seal(mut bytes: Vec<u8>) -> Self {
        let checksum = crc32c::crc32c(&bytes[at::ATTRIBUTES..]);
        bytes[at::CHECKSUM..at::ATTRIBUTES].copy_from_slice(&checksum.to_be_bytes());
        Self(bytes.into())
    }

    /// Verifies the checksum, which does not cover the base offset.
    pub fn verify_checksum(&self) -> Result<(), BatchError> {
        let is_right = self.field(at::CHECKSUM).get_u32() == crc32c::crc32c(self.field(at::ATTRIBUTES));
        is_right.then_some(()).ok_or(BatchError::Checksum)
    }

    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the batch as it is stored at `base_offset`, without a leader epoch. Copies nothing.
    pub fn placed_at(&self, base_offset: u64) -> [Bytes; 2] {
        let start =
            [&base_offset.to_be_bytes(), &self.0[at::LENGTH..at::LEADER_EPOCH], &(-1_i32).to_be_bytes()];
        [start.concat().into(), self.0.slice(at::VERSION..)]
    }

    /// Returns the offset of the first record.
    pub fn base_offset(&self) -> u64 {
        self.field(0).get_u64()
    }

    /// Returns the offset after the last record.
    pub fn end_offset(&self) -> u64 {
        self.base_offset().saturating_add(self.count().into())
    }

    /// Returns the number of records, at least 1.
    pub fn count(&self) -> u32 {
        self.field(at::COUNT).get_u32()
    }

    /// Returns the latest time of any record.
    pub fn max_time_ms(&self) -> i64 {
        self.field(at::MAX_TIME).get_i64()
    }

    /// Returns the time of all records, if it is that of their append instead of the producer's.
    pub fn append_time_ms(&self) -> Option<i64> {
        (self.attributes() & APPEND_TIME_BIT != 0).then(|| self.max_time_ms())
    }

    pub fn producer(&self) -> Option<Producer> {
        let mut fields = self.field(at::PRODUCER);
        let (id, epoch, sequence) = (fields.get_i64(), fields.get_i16(), fields.get_i32());
        Some(Producer {
            id: id.try_into().ok()?,
            epoch: epoch.try_into().ok()?,
            sequence: sequence.try_into().ok()?,
        })
    }

    pub fn is_compressed(&self) -> bool {
        self.attributes() & COMPRESSION_BITS != 0
    }

    /// Decompresses the records.
    pub fn records(&self) -> Result<Records, BatchError> {
        let body = decompress(self.attributes() & COMPRESSION_BITS, self.0.slice(HEADER_BYTES..))?;
        Ok(Records::new(body, self.base_offset(), self.field(at::BASE_TIME).get_i64(), self.append_time_ms()))
    }

    fn attributes(&self) -> u16 {
        self.field(at::ATTRIBUTES).get_u16()
    }

    fn field(&self, position: usize) -> &[u8] {
        &self.0[position..]
    }
}

/// Splits bytes into consecutive batches, each checked by [`Batch::new`]. Ends after an error.
pub struct Batches(pub Bytes);

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let batch = Batch::length_of(&self.0)
            .and_then(|length| Batch::new(self.0.split_to(length.min(self.0.len()))));
        Some(batch.inspect_err(|_| self.0.clear()))
    }
}

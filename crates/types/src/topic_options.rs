//! The options of a topic: compaction, the time of its records, and the size of its batches.

use crate::topics::BATCH_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// Default of [`TopicOptions::compact_after_ms`].
pub const COMPACT_AFTER_MS_DEFAULT: u64 = 30 * 1_000;
/// Default of [`TopicOptions::compact_within_ms`].
pub const COMPACT_WITHIN_MS_DEFAULT: u64 = 60 * 60 * 1_000;
/// Default of [`TopicOptions::tombstone_retain_ms`], as in Kafka.
pub const TOMBSTONE_RETAIN_MS_DEFAULT: u64 = 24 * 60 * 60 * 1_000;
/// Size of a topic's newest records that are compacted only by age. Each partition gets an equal share.
pub const UNCOMPACTED_BYTES: u64 = 16 * 1024 * 1024;

/// Selects the records that a topic removes. Variants are stored by position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cleanup {
    /// Retention deletes the oldest records.
    #[default]
    Delete,
    /// Compaction removes records whose key has a newer record. Retention does not apply.
    Compact,
    CompactAndDelete,
}

impl Cleanup {
    pub fn compacts(self) -> bool {
        self != Self::Delete
    }

    pub fn deletes(self) -> bool {
        self != Self::Compact
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicOptions {
    pub cleanup: Cleanup,
    /// A record is not compacted until it has been stored for this long.
    pub compact_after_ms: u64,
    /// Older records are compacted. Younger ones are compacted only beyond [`UNCOMPACTED_BYTES`].
    pub compact_within_ms: u64,
    /// A record without a value is removed once it has been compacted for this long.
    pub tombstone_retain_ms: u64,
    /// The records of clients get the time of their arrival, instead of the producer's.
    pub append_times: bool,
    /// Largest batch of a client, as it is stored. At most [`BATCH_BYTES_MAX`].
    pub batch_bytes_max: u32,
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self {
            cleanup: Cleanup::Delete,
            compact_after_ms: COMPACT_AFTER_MS_DEFAULT,
            compact_within_ms: COMPACT_WITHIN_MS_DEFAULT,
            tombstone_retain_ms: TOMBSTONE_RETAIN_MS_DEFAULT,
            append_times: false,
            batch_bytes_max: BATCH_BYTES_MAX as u32,
        }
    }
}

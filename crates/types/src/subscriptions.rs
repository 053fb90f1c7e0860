//! Subscriptions: the records of a topic become sends to the agents of one type.

use crate::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of subscriptions.
pub const SUBSCRIPTIONS_MAX: usize = 256;
/// Maximum number of records that a reader delivers at once.
pub const DELIVERY_RECORDS_MAX: usize = 1_000;
/// A delivery takes no further record once its requests have this size.
pub const DELIVERY_BYTES_TARGET: usize = 512 * 1024;
/// Maximum number of a subscription's records in the inbox of one region.
pub const SUBSCRIPTION_SENDS_MAX: usize = 10_000;

/// The method of a record that its reader could not decode. The request is an `afdg.Record`. Each turn decodes it again, and
/// sends it to its agent.
pub const RECORD_METHOD: &str = "$record";

// Clients can't set this metadata, because the names of gRPC's metadata contain no colon.
/// The metadata with the name of a record's topic.
pub const TOPIC_METADATA: &str = "record:topic";
/// The metadata with the index of a record's partition.
pub const PARTITION_METADATA: &str = "record:partition";
/// The metadata with a record's offset.
pub const OFFSET_METADATA: &str = "record:offset";
/// The metadata with a record's time, in milliseconds since the Unix epoch.
pub const TIME_METADATA: &str = "record:time-ms";
/// The metadata of a record that has had its effects before a rebuild. Its value is the agent type that is rebuilt.
pub const REPLAY_METADATA: &str = "record:replayed-for";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub agent_type: String,
    pub topic: TopicId,
    /// The revision of the last seek, or of the creation. Regions accept only records of this generation.
    pub generation: u64,
    /// The offset at which the generation begins, by partition. Other partitions begin at their oldest record.
    pub start: BTreeMap<u32, u64>,
    pub mode: SubscriptionMode,
}

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionMode {
    Running,
    Paused,
    /// Paused at offset 0, until the agents of the type are deleted.
    Rebuilding,
}

/// Returns the metadata of a record's message.
pub fn record_metadata(topic: &str, partition: u32, offset: u64, time_ms: i64) -> BTreeMap<String, String> {
    BTreeMap::from([
        (TOPIC_METADATA.to_owned(), topic.to_owned()),
        (PARTITION_METADATA.to_owned(), partition.to_string()),
        (OFFSET_METADATA.to_owned(), offset.to_string()),
        (TIME_METADATA.to_owned(), time_ms.to_string()),
    ])
}

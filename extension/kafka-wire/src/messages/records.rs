//! Messages that write and read records.

use crate::{ErrorCode, Uuid, field::structures};
use bytes::Bytes;

structures! {
    /// The part of a message that concerns one topic.
    ByTopic<P> {
        name: String,
        partitions: Vec<P>,
    }

    /// Like [`ByTopic`], for the messages in which ids replace names at version 13.
    ByNameOrId<P> {
        name: String [0..=12],
        id: Uuid [13..],
        partitions: Vec<P>,
    }

    InitProducerIdRequest {
        transactional_id: Option<String>,
        transaction_timeout_ms: i32,
        producer_id: i64 [3..] = -1,
        producer_epoch: i16 [3..] = -1,
    }

    InitProducerIdResponse {
        throttle_time_ms: i32,
        error: ErrorCode,
        producer_id: i64 = -1,
        producer_epoch: i16,
    }

    ProduceRequest {
        transactional_id: Option<String> [3..],
        /// With 0, the client expects no response.
        acks: i16,
        timeout_ms: i32,
        topics: Vec<ByNameOrId<ProducePartition>>,
    }

    ProducePartition {
        index: i32,
        records: Option<Bytes>,
    }

    ProduceResponse {
        topics: Vec<ByNameOrId<Produced>>,
        throttle_time_ms: i32 [1..],
    }

    Produced {
        index: i32,
        error: ErrorCode,
        base_offset: i64 = -1,
        log_append_time_ms: i64 [2..] = -1,
        log_start_offset: i64 [5..] = -1,
        record_errors: Vec<RecordError> [8..],
        error_message: Option<String> [8..],
    }

    RecordError {
        index: i32,
        error_message: Option<String>,
    }

    FetchRequest {
        replica_id: i32 [0..=14] = -1,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        isolation_level: i8,
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<ByNameOrId<FetchPartition>>,
        forgotten_topics: Vec<ByNameOrId<i32>> [7..],
        rack: String [11..],
    }

    FetchPartition {
        index: i32,
        leader_epoch: i32 [9..] = -1,
        offset: i64,
        last_fetched_epoch: i32 [12..] = -1,
        log_start_offset: i64 [5..] = -1,
        max_bytes: i32,
    }

    FetchResponse {
        throttle_time_ms: i32,
        error: ErrorCode [7..],
        session_id: i32 [7..],
        topics: Vec<ByNameOrId<Fetched>>,
    }

    Fetched {
        index: i32,
        error: ErrorCode,
        high_watermark: i64 = -1,
        last_stable_offset: i64 = -1,
        log_start_offset: i64 [5..] = -1,
        aborted_transactions: Vec<AbortedTransaction>,
        preferred_read_replica: i32 [11..] = -1,
        records: Bytes,
    }

    AbortedTransaction {
        producer_id: i64,
        first_offset: i64,
    }

    ListOffsetsRequest {
        replica_id: i32 = -1,
        isolation_level: i8 [2..],
        topics: Vec<ByNameOrId<OffsetQuery>>,
        timeout_ms: i32 [10..],
    }

    OffsetQuery {
        index: i32,
        leader_epoch: i32 [4..] = -1,
        /// Negative values are the constants of this type.
        time_ms: i64,
    }

    ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ByNameOrId<ListedOffset>>,
    }

    ListedOffset {
        index: i32,
        error: ErrorCode,
        time_ms: i64 = -1,
        offset: i64 = -1,
        leader_epoch: i32 [4..] = -1,
    }
}

impl OffsetQuery {
    pub const END: i64 = -1;
    pub const BEGINNING: i64 = -2;
    /// The first record with the latest time (KIP-734).
    pub const LATEST_TIME: i64 = -3;
    /// The first record that is not only in tiered storage (KIP-405).
    pub const FIRST_LOCAL: i64 = -4;
    /// The last record in tiered storage (KIP-1005).
    pub const LAST_TIERED: i64 = -5;
}

impl<P> ByNameOrId<P> {
    pub fn is_by_id(&self) -> bool {
        self.name.is_empty()
    }

    /// Converts each partition of a request to its part of the response, in order. `convert` also gets the topic.
    pub fn map_all<R>(topics: &[Self], mut convert: impl FnMut(&Self, &P) -> R) -> Vec<ByNameOrId<R>> {
        let converted = topics.iter().map(|topic| ByNameOrId {
            name: topic.name.clone(),
            id: topic.id,
            partitions: topic.partitions.iter().map(|partition| convert(topic, partition)).collect(),
        });
        converted.collect()
    }
}

impl<P> ByTopic<P> {
    /// Converts each partition of a request to its part of the response, in order. `convert` also gets the topic's name.
    pub fn map_all<R>(topics: &[Self], mut convert: impl FnMut(&str, &P) -> R) -> Vec<ByTopic<R>> {
        let converted = topics.iter().map(|Self { name, partitions }| ByTopic {
            name: name.clone(),
            partitions: partitions.iter().map(|partition| convert(name, partition)).collect(),
        });
        converted.collect()
    }
}

//! Messages that write and read records.

use crate::{ErrorCode, field::structures};
use bytes::Bytes;

structures! {
    /// The part of a message that concerns one topic.
    ByTopic<P> {
        name: String,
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
        topics: Vec<ByTopic<ProducePartition>>,
    }

    ProducePartition {
        index: i32,
        records: Option<Bytes>,
    }

    ProduceResponse {
        topics: Vec<ByTopic<Produced>>,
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
        replica_id: i32 = -1,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        isolation_level: i8,
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<ByTopic<FetchPartition>>,
        forgotten_topics: Vec<ByTopic<i32>> [7..],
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
        topics: Vec<ByTopic<Fetched>>,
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
        topics: Vec<ByTopic<OffsetQuery>>,
    }

    OffsetQuery {
        index: i32,
        leader_epoch: i32 [4..] = -1,
        /// -1 stands for the end, and -2 for the beginning.
        time_ms: i64,
    }

    ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ByTopic<ListedOffset>>,
    }

    ListedOffset {
        index: i32,
        error: ErrorCode,
        time_ms: i64 = -1,
        offset: i64 = -1,
        leader_epoch: i32 [4..] = -1,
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

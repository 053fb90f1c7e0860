//! Messages that administer topics.

use super::{ByTopic, NewConfig};
use crate::{ErrorCode, Uuid, field::structures};

structures! {
    CreateTopicsRequest {
        topics: Vec<NewTopic>,
        timeout_ms: i32,
        validate_only: bool,
    }

    NewTopic {
        name: String,
        partitions: i32 = -1,
        replication_factor: i16 = -1,
        assignments: Vec<ReplicaAssignment>,
        configs: Vec<NewConfig>,
    }

    ReplicaAssignment {
        index: i32,
        brokers: Vec<i32>,
    }

    CreateTopicsResponse {
        throttle_time_ms: i32,
        topics: Vec<CreatedTopic>,
    }

    CreatedTopic {
        name: String,
        id: Uuid [7..],
        error: ErrorCode,
        error_message: Option<String>,
        partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        configs: Vec<CreatedConfig> [5..],
    }

    CreatedConfig {
        name: String,
        value: Option<String>,
        is_read_only: bool,
        source: i8,
        is_sensitive: bool,
    }

    DeleteTopicsRequest {
        topics: Vec<TopicToDelete> [6..],
        names: Vec<String> [0..=5],
        timeout_ms: i32,
    }

    /// Has either a name or an id.
    TopicToDelete {
        name: Option<String>,
        id: Uuid,
    }

    DeleteTopicsResponse {
        throttle_time_ms: i32,
        topics: Vec<DeletedTopic>,
    }

    DeletedTopic {
        /// Absent only for an id that is not resolved.
        name: Option<String>,
        id: Uuid [6..],
        error: ErrorCode,
        error_message: Option<String> [5..],
    }

    CreatePartitionsRequest {
        topics: Vec<NewPartitions>,
        timeout_ms: i32,
        validate_only: bool,
    }

    NewPartitions {
        name: String,
        /// Includes the existing partitions.
        count: i32,
        assignments: Option<Vec<NewPartitionAssignment>>,
    }

    NewPartitionAssignment {
        brokers: Vec<i32>,
    }

    CreatePartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<GrownTopic>,
    }

    GrownTopic {
        name: String,
        error: ErrorCode,
        error_message: Option<String>,
    }

    DeleteRecordsRequest {
        topics: Vec<ByTopic<RecordsToDelete>>,
        timeout_ms: i32,
    }

    RecordsToDelete {
        index: i32,
        /// The first offset that remains. -1 stands for the end of the partition.
        offset: i64,
    }

    DeleteRecordsResponse {
        throttle_time_ms: i32,
        topics: Vec<ByTopic<DeletedRecords>>,
    }

    DeletedRecords {
        index: i32,
        low_watermark: i64 = -1,
        error: ErrorCode,
    }
}

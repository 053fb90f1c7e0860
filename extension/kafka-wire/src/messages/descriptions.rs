//! Messages with which admin tools describe partitions, their sizes, and access rules.

pub use crate::field::Nullable;

use crate::{ErrorCode, Uuid, field::structures};

structures! {
    DescribeTopicPartitionsRequest {
        /// Empty stands for all topics.
        topics: Vec<TopicName>,
        partitions_max: i32 = 2_000,
        cursor: Nullable<PartitionCursor>,
    }

    TopicName {
        name: String,
    }

    PartitionCursor {
        topic: String,
        index: i32,
    }

    DescribeTopicPartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<DescribedTopic>,
        next_cursor: Nullable<PartitionCursor>,
    }

    DescribedTopic {
        error: ErrorCode,
        name: Option<String>,
        id: Uuid,
        is_internal: bool,
        partitions: Vec<DescribedPartition>,
        authorized_operations: i32 = i32::MIN,
    }

    DescribedPartition {
        error: ErrorCode,
        index: i32,
        leader_id: i32,
        leader_epoch: i32 = -1,
        replicas: Vec<i32>,
        in_sync_replicas: Vec<i32>,
        eligible_leaders: Vec<i32>,
        last_eligible_leaders: Vec<i32>,
        offline_replicas: Vec<i32>,
    }

    DescribeLogDirsRequest {
        /// `None` stands for all topics.
        topics: Option<Vec<LogDirTopic<i32>>>,
    }

    LogDirTopic<P> {
        name: String,
        partitions: Vec<P>,
    }

    DescribeLogDirsResponse {
        throttle_time_ms: i32,
        error: ErrorCode [3..],
        directories: Vec<LogDir>,
    }

    LogDir {
        error: ErrorCode,
        path: String,
        topics: Vec<LogDirTopic<PartitionSize>>,
        total_bytes: i64 [4..] = -1,
        usable_bytes: i64 [4..] = -1,
    }

    PartitionSize {
        index: i32,
        bytes: i64,
        offset_lag: i64,
        is_future: bool,
    }

    DescribeAclsRequest {
        resource_type: i8,
        name: Option<String>,
        pattern_type: i8,
        principal: Option<String>,
        host: Option<String>,
        operation: i8,
        permission: i8,
    }

    DescribeAclsResponse {
        throttle_time_ms: i32,
        error: ErrorCode,
        error_message: Option<String>,
        resources: Vec<AclResource>,
    }

    AclResource {
        resource_type: i8,
        name: String,
        pattern_type: i8,
        acls: Vec<Acl>,
    }

    Acl {
        principal: String,
        host: String,
        operation: i8,
        permission: i8,
    }
}

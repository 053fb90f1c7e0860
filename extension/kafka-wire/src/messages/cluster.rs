//! Messages that find brokers and partitions.

use crate::{ErrorCode, Uuid, field::structures};

structures! {
    MetadataRequest {
        /// `None` stands for all topics. In version 0, an empty list does.
        topics: Option<Vec<WantedTopic>>,
        allow_topic_creation: bool [4..] = true,
        include_cluster_operations: bool [8..=10],
        include_topic_operations: bool [8..],
    }

    WantedTopic {
        /// Takes precedence over the name, unless it is zero.
        id: Uuid [10..],
        name: Option<String>,
    }

    MetadataResponse {
        throttle_time_ms: i32 [3..],
        brokers: Vec<Broker>,
        cluster_id: Option<String> [2..],
        controller_id: i32 [1..],
        topics: Vec<TopicMetadata>,
        authorized_operations: i32 [8..=10] = i32::MIN,
        error: ErrorCode [13..],
    }

    Broker {
        id: i32,
        host: String,
        port: i32,
        rack: Option<String> [1..],
    }

    TopicMetadata {
        error: ErrorCode,
        /// From version 12 on, `None` for an id that is not found.
        name: Option<String>,
        id: Uuid [10..],
        is_internal: bool [1..],
        partitions: Vec<PartitionMetadata>,
        authorized_operations: i32 [8..] = i32::MIN,
    }

    PartitionMetadata {
        error: ErrorCode,
        index: i32,
        leader_id: i32,
        leader_epoch: i32 [7..] = -1,
        replicas: Vec<i32>,
        in_sync_replicas: Vec<i32>,
        offline_replicas: Vec<i32> [5..],
    }

    DescribeClusterRequest {
        include_operations: bool,
        /// 1 stands for brokers, and 2 for controllers.
        endpoint_type: i8 [1..] = 1,
    }

    DescribeClusterResponse {
        throttle_time_ms: i32,
        error: ErrorCode,
        error_message: Option<String>,
        endpoint_type: i8 [1..] = 1,
        cluster_id: String,
        controller_id: i32,
        brokers: Vec<DescribedBroker>,
        authorized_operations: i32 = i32::MIN,
    }

    DescribedBroker {
        id: i32,
        host: String,
        port: i32,
        rack: Option<String>,
    }

    FindCoordinatorRequest {
        key: String [0..=3],
        /// 0 stands for a group, and 1 for a transaction.
        key_type: i8 [1..],
        keys: Vec<String> [4..],
    }

    FindCoordinatorResponse {
        throttle_time_ms: i32 [1..],
        error: ErrorCode [0..=3],
        error_message: Option<String> [1..=3],
        id: i32 [0..=3] = -1,
        host: String [0..=3],
        port: i32 [0..=3] = -1,
        coordinators: Vec<Coordinator> [4..],
    }

    Coordinator {
        key: String,
        id: i32 = -1,
        host: String,
        port: i32 = -1,
        error: ErrorCode,
        error_message: Option<String>,
    }
}

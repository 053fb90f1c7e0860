//! Messages that find brokers and partitions.

use crate::{ErrorCode, field::structures};

structures! {
    MetadataRequest {
        /// `None` stands for all topics. In version 0, an empty list does.
        topics: Option<Vec<TopicName>>,
        allow_topic_creation: bool [4..] = true,
        include_cluster_operations: bool [8..],
        include_topic_operations: bool [8..],
    }

    TopicName {
        name: String,
    }

    MetadataResponse {
        throttle_time_ms: i32 [3..],
        brokers: Vec<Broker>,
        cluster_id: Option<String> [2..],
        controller_id: i32 [1..],
        topics: Vec<TopicMetadata>,
        authorized_operations: i32 [8..] = i32::MIN,
    }

    Broker {
        id: i32,
        host: String,
        port: i32,
        rack: Option<String> [1..],
    }

    TopicMetadata {
        error: ErrorCode,
        name: String,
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
    }

    DescribeClusterResponse {
        throttle_time_ms: i32,
        error: ErrorCode,
        error_message: Option<String>,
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
        key: String,
        /// 0 stands for a group, and 1 for a transaction.
        key_type: i8 [1..],
    }

    FindCoordinatorResponse {
        throttle_time_ms: i32 [1..],
        error: ErrorCode,
        error_message: Option<String> [1..],
        id: i32 = -1,
        host: String,
        port: i32 = -1,
    }
}

//! Messages that administer topics.

use crate::{ErrorCode, field::structures};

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

    NewConfig {
        name: String,
        value: Option<String>,
    }

    CreateTopicsResponse {
        throttle_time_ms: i32,
        topics: Vec<CreatedTopic>,
    }

    CreatedTopic {
        name: String,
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
        names: Vec<String>,
        timeout_ms: i32,
    }

    DeleteTopicsResponse {
        throttle_time_ms: i32,
        topics: Vec<DeletedTopic>,
    }

    DeletedTopic {
        name: String,
        error: ErrorCode,
        error_message: Option<String> [5..],
    }

    DescribeConfigsRequest {
        resources: Vec<ConfigResource>,
        include_synonyms: bool,
        include_documentation: bool [3..],
    }

    ConfigResource {
        resource_type: i8,
        name: String,
        keys: Option<Vec<String>>,
    }

    DescribeConfigsResponse {
        throttle_time_ms: i32,
        resources: Vec<DescribedResource>,
    }

    DescribedResource {
        error: ErrorCode,
        error_message: Option<String>,
        resource_type: i8,
        name: String,
        configs: Vec<DescribedConfig>,
    }

    DescribedConfig {
        name: String,
        value: Option<String>,
        is_read_only: bool,
        source: i8,
        is_sensitive: bool,
        synonyms: Vec<ConfigSynonym>,
        config_type: i8 [3..],
        documentation: Option<String> [3..],
    }

    ConfigSynonym {
        name: String,
        value: Option<String>,
        source: i8,
    }
}

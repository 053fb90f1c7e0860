//! Messages that describe and change configuration properties.

use crate::{ErrorCode, field::structures};

structures! {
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

    /// Replaces all properties of each resource.
    AlterConfigsRequest {
        resources: Vec<ResourceChange<NewConfig>>,
        validate_only: bool,
    }

    IncrementalAlterConfigsRequest {
        resources: Vec<ResourceChange<ConfigChange>>,
        validate_only: bool,
    }

    ResourceChange<C> {
        resource_type: i8,
        name: String,
        configs: Vec<C>,
    }

    NewConfig {
        name: String,
        value: Option<String>,
    }

    ConfigChange {
        name: String,
        operation: i8,
        value: Option<String>,
    }

    AlterConfigsResponse {
        throttle_time_ms: i32,
        resources: Vec<AlteredResource>,
    }

    IncrementalAlterConfigsResponse {
        throttle_time_ms: i32,
        resources: Vec<AlteredResource>,
    }

    AlteredResource {
        error: ErrorCode,
        error_message: Option<String>,
        resource_type: i8,
        name: String,
    }
}

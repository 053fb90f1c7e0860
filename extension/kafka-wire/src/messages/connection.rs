//! Messages with which a connection begins.

use crate::{ErrorCode, field::structures};
use bytes::Bytes;

structures! {
    ApiVersionsRequest {
        software_name: String [3..],
        software_version: String [3..],
    }

    ApiVersionsResponse {
        error: ErrorCode,
        apis: Vec<ApiRange>,
        throttle_time_ms: i32 [1..],
    }

    ApiRange {
        key: i16,
        min_version: i16,
        max_version: i16,
    }

    SaslHandshakeRequest {
        mechanism: String,
    }

    SaslHandshakeResponse {
        error: ErrorCode,
        mechanisms: Vec<String>,
    }

    SaslAuthenticateRequest {
        message: Bytes,
    }

    SaslAuthenticateResponse {
        error: ErrorCode,
        error_message: Option<String>,
        message: Bytes,
        session_lifetime_ms: i64 [1..],
    }
}

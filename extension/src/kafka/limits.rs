//! The limits of the Kafka port.

use std::time::Duration;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Largest `Produce` request.
pub(super) const FRAME_BYTES_MAX: usize = 16 * MIB;
/// Largest request of any other type.
pub(super) const OTHER_FRAME_BYTES_MAX: usize = 4 * MIB;
/// Largest request that needs no reservation. A *stranger*, a client without any rights, can send no larger one.
pub(super) const SMALL_FRAME_BYTES_MAX: usize = 16 * KIB;
/// Maximum number of array elements in a stranger's request.
pub(super) const STRANGER_ELEMENTS_MAX: usize = 128;
/// Maximum age of a stranger's connection.
pub(super) const STRANGER_TIME_MAX: Duration = Duration::from_secs(10);
/// Longest time without a request, as in Kafka. Clients close idle connections earlier.
pub(super) const IDLE_TIME_MAX: Duration = Duration::from_secs(600);
/// Time limit for receiving a request, and for sending a response.
pub(super) const TRANSFER_TIME_MAX: Duration = Duration::from_secs(60);
/// The same limit while other clients wait for memory.
pub(super) const CONTENDED_TRANSFER_TIME_MAX: Duration = Duration::from_secs(3);
/// Time for a client to read the last response of a connection that the server closes.
pub(super) const LINGER_TIME_MAX: Duration = Duration::from_secs(1);

/// Smaller decoded requests and responses don't count against the port's pool, so that large ones can't block them.
pub(super) const UNCOUNTED_BYTES_MAX: usize = 64 * KIB;
/// Estimate of the memory for handling one array element of a request.
pub(super) const ELEMENT_BYTES: usize = 256;

/// Maximum number of pipelined `Produce` requests that are handled together.
pub(super) const ROUND_REQUESTS_MAX: usize = 32;
/// No further request joins once they have this size.
pub(super) const ROUND_BYTES_MAX: usize = 2 * MIB;
/// Maximum number of partitions to which one connection appends at the same time.
pub(super) const APPENDING_PARTITIONS_MAX: usize = 64;
/// Maximum number of batches that are decompressed at the same time.
pub(super) const DECOMPRESSIONS_MAX: usize = 4;
/// Maximum size of the records in a response.
pub(super) const FETCH_BYTES_MAX: usize = 8 * MIB;
/// Size of a read for a consumer that is behind.
pub(super) const CATCH_UP_READ_BYTES: usize = 4 * MIB;
/// Size of a read that may wait, and so reserves no memory in advance.
pub(super) const WAITING_READ_BYTES: usize = MIB;
/// Maximum number of topics that one `Metadata` request creates. The client asks for the others again.
pub(super) const CREATED_TOPICS_MAX: usize = 16;

/// Timeout for the answer of a region or the catalog. Outlasts a change of leader.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound of a request's own timeout. By default, clients close the connection after 30 s.
pub(super) const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(25);

/// Converts a time in a request. Negative values become 0.
pub(super) fn duration(ms: i32) -> Duration {
    Duration::from_millis(ms.try_into().unwrap_or(0))
}

/// Returns the deadline of a request with its own timeout.
pub(super) fn deadline(timeout_ms: i32) -> tokio::time::Instant {
    tokio::time::Instant::now() + duration(timeout_ms).clamp(ANSWER_TIMEOUT, REQUEST_TIMEOUT_MAX)
}

/// A request that exceeds its part of the pool would wait for ever, or always lose its connection.
#[cfg(test)]
pub(crate) fn assert_largest_requests_fit(sizes: &crate::memory::KafkaSizes) {
    let decoded = OTHER_FRAME_BYTES_MAX + afdg_kafka_wire::ELEMENTS_MAX * ELEMENT_BYTES;
    assert!(sizes.incoming >= FRAME_BYTES_MAX && sizes.outgoing >= FETCH_BYTES_MAX);
    assert!(sizes.working >= decoded && sizes.waiting >= decoded);
}

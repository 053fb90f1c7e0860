//! Reads the rest of a request that has been refused before its body was complete.
//!
//! Dropping such a body closes an HTTP/1 connection, and resets an HTTP/2 stream. A client that is still sending then
//! reports that instead of the response. HTTP/2 allows the reset, but `curl` 7.88 fails with the exit code 92.

use http_body::Body;
use http_body_util::BodyExt;
use std::time::Duration;

/// Enough for a client to finish its request, or to see the response and stop.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// Reads what is left of `body` in the background, so the response does not wait. Buffers nothing.
pub(crate) fn discard(mut body: impl Body + Send + Unpin + 'static) {
    if body.is_end_stream() {
        return;
    }
    let read_rest = async move { while body.frame().await.is_some_and(|frame| frame.is_ok()) {} };
    tokio::spawn(tokio::time::timeout(DISCARD_TIME_MAX, read_rest));
}

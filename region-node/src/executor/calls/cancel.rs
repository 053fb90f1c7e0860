//! Cancels calls for which a turn no longer waits.

use afdg_router::{OutgoingMessage, Router};
use afdg_types::{AgentRef, Cancel, Control, MessageId};
use std::{convert::Infallible, time::Duration};
use tokio::time::Instant;

/// Timeout for finding the callee's region to cancel a call.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a cancellation is repeated while the call still waits.
const CANCEL_INTERVAL: Duration = Duration::from_millis(250);

/// Cancels the call from `until_ms` on. Repeats the cancellation, because it can get lost or overtake the call. Never
/// returns.
pub(super) async fn cancel_from(
    router: &Router,
    until_ms: Option<u64>,
    callee: AgentRef,
    id: MessageId,
) -> Infallible {
    let Some(until_ms) = until_ms else { std::future::pending().await };
    let left_ms = until_ms.saturating_sub(router.now_ms());
    tokio::time::sleep(Duration::from_millis(left_ms)).await;
    loop {
        cancel_call(router, callee.clone(), id).await;
        tokio::time::sleep(CANCEL_INTERVAL).await;
    }
}

/// Tells the callee's region that a turn no longer waits for a call.
pub async fn cancel_call(router: &Router, callee: AgentRef, call: MessageId) {
    let message = OutgoingMessage::control(
        callee,
        call,
        Instant::now() + CANCEL_TIMEOUT,
        Control::Cancel(Cancel::Turn),
    );
    // The caller repeats a cancellation that has got lost.
    let _ = router.call(message).await;
}

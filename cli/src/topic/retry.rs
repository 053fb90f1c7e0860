//! Repeats requests that have no second effect.

use crate::{client::CallFailure, failure::tell};
use afdg_types::Retry;
use std::{io::IsTerminal, time::Duration};
use tokio::time::{Instant, sleep};
use tonic::{Response, Status};

/// Attempts begin for this long after the first failure. Outlasts the restart of an extension.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(250);

/// Sends a request until its result is final or the time is over. `failure_of` converts a status.
pub async fn retry<T>(
    failure_of: fn(&Status) -> CallFailure,
    send: impl AsyncFn() -> Result<Response<T>, Status>,
) -> Result<T, CallFailure> {
    let (mut failed_at, mut is_unknown) = (None, false);
    loop {
        let failure = match send().await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => failure_of(&status),
        };
        is_unknown |= failure.retry == Retry::Unknown;
        if failure.retry == Retry::Never
            || failed_at.is_some_and(|at: Instant| at.elapsed() >= RETRY_TIME_MAX)
        {
            // An earlier attempt may have taken effect, whatever the last one says.
            return Err(if is_unknown { CallFailure { retry: Retry::Unknown, ..failure } } else { failure });
        }
        if failed_at.is_none() && std::io::stderr().is_terminal() {
            tell(format_args!("retrying for up to {} s: {}", RETRY_TIME_MAX.as_secs(), failure.message));
        }
        failed_at.get_or_insert_with(Instant::now);
        sleep(PAUSE).await;
    }
}

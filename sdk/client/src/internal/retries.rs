//! The retry loop of all clients.

use super::{Failure, is_transient};
use afdg_types::{Backoff, CallError, FailedAttempts, GridError, Reason};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// Half of the time for which a grid remembers an idempotency key by default.
const TIMEOUT_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// No retry begins with less time than this. It would probably turn a known outcome into an unknown one.
const RETRY_TIME_MIN: Duration = Duration::from_millis(50);

/// The time limits of a request.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    /// Time limit for all attempts.
    pub timeout: Duration,
    /// Time limit for one attempt.
    pub attempt_timeout: Duration,
    /// `timeout` begins anew at the first failure. For interactive commands, which can be suspended for a long time.
    pub counts_from_first_failure: bool,
}

impl Retries {
    /// Returns limits under which each attempt may use all of the remaining time.
    pub const fn within(timeout: Duration) -> Self {
        Self { timeout, attempt_timeout: timeout, counts_from_first_failure: false }
    }

    /// Makes attempts until one has a final result or the time is over. The request must be idempotent.
    ///
    /// `attempt` gets its time limit, after which its future is dropped. `on_failure` gets the error of each attempt,
    /// and whether a retry follows. If the time is over, the error is that of the most telling attempt.
    pub async fn run<T, F>(
        self,
        mut attempt: impl FnMut(Duration) -> F,
        mut on_failure: impl FnMut(&CallError, bool),
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let total = self.timeout.min(TIMEOUT_MAX);
        if total.is_zero() {
            return Err(
                GridError::new(Reason::DeadlineExceeded, "the timeout is zero; nothing was sent").into()
            );
        }
        let (mut deadline, mut remaining) = (Instant::now() + total, total);
        let (mut failures, mut is_unknown) = (0, false);
        let mut failed = FailedAttempts::default();
        let last = loop {
            let (began, limit) = (Instant::now(), remaining.min(self.attempt_timeout));
            let failure = match timeout(limit, attempt(limit)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(failure)) => failure,
                Err(_) => no_response(limit).into(),
            };
            failures += 1;
            is_unknown |= failure.is_unknown;
            if failures == 1 && self.counts_from_first_failure {
                deadline = Instant::now() + total;
            }
            let pause = pause_after(&failure.error, failures).filter(|pause| {
                pause.saturating_add(RETRY_TIME_MIN) <= deadline.saturating_duration_since(Instant::now())
            });
            on_failure(&failure.error, pause.is_some());
            match &failure.error {
                CallError::Grid(error) if is_transient(&failure.error) => {
                    failed.add(error.clone(), began..Instant::now());
                }
                _ => return Err(Failure { is_unknown, ..failure }),
            }
            let Some(pause) = pause else { break failure.error };
            sleep(pause).await;
            remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                break failure.error;
            }
        };
        Err(Failure { error: failed.most_telling().map_or(last, CallError::Grid), is_unknown })
    }
}

pub(super) fn no_response(limit: Duration) -> GridError {
    GridError::new(Reason::DeadlineOutcomeUnknown, format!("no response within {} ms", limit.as_millis()))
}

/// Returns the pause before the next attempt, or `None` if the error is final.
///
/// The jitter comes on top of the grid's delay, because the grid gives the same delay to many clients.
pub(super) fn pause_after(error: &CallError, failures: u32) -> Option<Duration> {
    let asked_ms = match error {
        CallError::Grid(grid) if is_transient(error) => grid.retry_after_ms.unwrap_or(0),
        _ => return None,
    };
    let backoff = BACKOFF.pause(failures).mul_f64(rand::random_range(0.5..1.0));
    Some(Duration::from_millis(asked_ms).saturating_add(backoff))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times at which attempts begin, if each fails after `takes`.
    async fn attempts(retries: Retries, takes: Duration) -> Vec<Duration> {
        let (start, mut times) = (Instant::now(), Vec::new());
        let attempt = |_| {
            times.push(start.elapsed());
            async move {
                sleep(takes).await;
                Err::<(), _>(GridError::new(Reason::NoLeader, "").into())
            }
        };
        retries.run(attempt, |_, _| {}).await.unwrap_err();
        times
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_to_a_second_with_jitter_and_end_at_the_deadline() {
        let (start, limit) = (Instant::now(), Duration::from_secs(30));
        let times = attempts(Retries::within(limit), Duration::ZERO).await;
        assert!((limit - Duration::from_millis(1_100)..=limit).contains(&start.elapsed()));
        let pauses: Vec<_> = times.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
        for (doublings, pause) in pauses.iter().enumerate() {
            let full = (20 << doublings).min(1_000);
            assert!((full / 2..=full + 1).contains(pause), "{pauses:?}");
        }
        assert!(pauses[7..].iter().any(|pause| *pause != pauses[7]), "{pauses:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_last_attempt_without_time_does_not_hide_the_cause() {
        for (refused_for_ms, reported) in [(850, "OVERLOADED"), (100, "DEADLINE_OUTCOME_UNKNOWN")] {
            let mut is_first = true;
            let attempt = |_| {
                let is_first = std::mem::take(&mut is_first);
                async move {
                    if !is_first {
                        std::future::pending::<()>().await;
                    }
                    Err::<(), _>(GridError::new(Reason::Overloaded, "").retry_after_ms(refused_for_ms).into())
                }
            };
            let failure = Retries::within(Duration::from_secs(1)).run(attempt, |_, _| {}).await.unwrap_err();
            assert_eq!((failure.error.reason(), failure.is_unknown), (reported, true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_limit_ends_an_attempt() {
        let (seconds, never) = (Duration::from_secs, Duration::from_secs(1_000));
        let plain = Retries::within(seconds(30));
        assert_eq!(attempts(plain, never).await.len(), 1);
        assert_eq!(attempts(Retries { attempt_timeout: seconds(12), ..plain }, never).await.len(), 3);
        assert_eq!(attempts(Retries { counts_from_first_failure: true, ..plain }, never).await.len(), 2);
    }
}

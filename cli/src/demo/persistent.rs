//! Calls on a pipe that are retried until their outcome is known, with the demo's statistics.

use crate::client::{CallFailure, Pipe, Purpose};
use afdg_client::internal::{Failure, Retries};
use afdg_proto::pb::v1::CallRequest;
use afdg_types::{CallError, GridError, Reason, Retry};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// Timeout of one attempt in the grid.
const ATTEMPT_MS_MAX: u64 = 10_000;
/// Time to wait for a response after the attempt's timeout. After that, the outcome is unknown.
const ANSWER_GRACE_MS: u64 = 5_000;
const RETRIES: Retries = Retries {
    attempt_timeout: Duration::from_millis(ATTEMPT_MS_MAX + ANSWER_GRACE_MS),
    ..Retries::within(Duration::from_secs(120))
};
/// If no call succeeds for this time, the grid counts as lost, and no more calls are made.
const SILENCE_MS_MAX: u64 = 30_000;

/// Makes calls, retries them, and counts the retries.
pub struct Persistent {
    pipe: Pipe,
    retries: AtomicU64,
    unknown_outcomes: AtomicU64,
    /// Time of the first failure since the last success.
    failing_since: Mutex<Option<Instant>>,
}

impl Persistent {
    pub fn new(pipe: Pipe) -> Self {
        let (retries, unknown_outcomes) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { pipe, retries, unknown_outcomes, failing_since: Mutex::default() }
    }

    /// Returns the number of retries of all calls.
    pub fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Returns the number of attempts with an unknown outcome.
    pub fn unknown_outcomes(&self) -> u64 {
        self.unknown_outcomes.load(Ordering::Relaxed)
    }

    /// Makes a call and retries it with the same key. Fails if the call can't succeed or takes too long.
    pub async fn call(&self, call: CallRequest) -> Result<Bytes, CallFailure> {
        let count = |error: &CallError, is_retried| self.count(error, is_retried);
        match RETRIES.run(|_| self.attempt(call.clone()), count).await {
            Ok(Some(response)) => Ok(response),
            Ok(None) => {
                let what =
                    format!("no call has succeeded for {SILENCE_MS_MAX} ms, so no more calls are made");
                Err(CallFailure::of_call_error(GridError::new(Reason::NoLeader, what).into()))
            }
            Err(failure) => Err(CallFailure::of_attempts(failure, Purpose::Message)),
        }
    }

    /// Returns `None`, without a call, if the grid counts as lost.
    async fn attempt(&self, call: CallRequest) -> Result<Option<Bytes>, Failure> {
        if self.failing_since().is_some_and(|since| since.elapsed() > Duration::from_millis(SILENCE_MS_MAX)) {
            return Ok(None);
        }
        let response = self.pipe.call(CallRequest { timeout_ms: ATTEMPT_MS_MAX, ..call }).await?;
        *self.failing_since() = None;
        Ok(Some(response.response))
    }

    /// Counts a failed attempt.
    fn count(&self, error: &CallError, is_retried: bool) {
        let CallError::Grid(error) = error else { return };
        if error.retry() != Retry::Never && error.reason != Reason::Overloaded {
            self.failing_since().get_or_insert_with(Instant::now);
        }
        self.unknown_outcomes.fetch_add((error.retry() == Retry::Unknown).into(), Ordering::Relaxed);
        self.retries.fetch_add(is_retried.into(), Ordering::Relaxed);
    }

    fn failing_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.failing_since.lock()
    }
}

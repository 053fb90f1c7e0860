//! Limits log lines that others can cause.

use afdg_types::RateLimiter;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_millis(100);
/// Unused log lines accumulate for this time.
const SAVED_UP: Duration = Duration::from_secs(1);

/// Allows 10 log lines per second, so that an attacker can't fill the log.
pub struct LogLimiter {
    limiter: Mutex<RateLimiter>,
    started: Instant,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self { limiter: Mutex::default(), started: Instant::now() }
    }
}

impl LogLimiter {
    /// Returns `true` if the next line may be written, and counts it.
    pub fn may_log(&self) -> bool {
        let mut limiter = self.limiter.lock();
        limiter.try_take(self.started.elapsed(), INTERVAL, SAVED_UP).is_ok()
    }
}

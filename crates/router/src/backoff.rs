//! Backoff and retry budget of the retry loop.

use afdg_runtime::Entropy;
use afdg_types::{Backoff, RateLimiter};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Backoff after no replica could accept a message.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250));
/// Shortest pause while a region begins a new leadership, which usually takes a few of these.
const SHORT_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Longest of these pauses.
const SHORT_PAUSE_MAX: Duration = Duration::from_millis(250);
/// Backoff while an attempt is open. It is longer, since the agent may just be slow.
const QUIET_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// Upper limit for the retry hint of a server.
const RETRY_AFTER_MS_MAX: u64 = 5_000;

/// The pauses of one message. The jitter keeps messages that have met the same failure from returning at the same time.
#[derive(Default)]
pub(crate) struct Pauses {
    pauses: u32,
    quiet_pauses: u32,
    /// Sum of the short pauses so far.
    short_pauses: Duration,
}

impl Pauses {
    /// Returns the next pause. `retry_after_ms` is the server's hint, which is the minimum.
    pub(crate) fn next(&mut self, entropy: &dyn Entropy, retry_after_ms: Option<u64>) -> Duration {
        self.pauses = self.pauses.saturating_add(1);
        let pause = jittered(entropy, BACKOFF.pause(self.pauses));
        let hint = retry_after_ms.unwrap_or(0).min(RETRY_AFTER_MS_MAX);
        pause.max(Duration::from_millis(hint))
    }

    /// Returns the next pause during a shift. It adds at most a quarter to the wait, where doubling could double it.
    pub(crate) fn next_short(&mut self) -> Duration {
        let pause = (self.short_pauses / 4).clamp(SHORT_PAUSE_MIN, SHORT_PAUSE_MAX);
        self.short_pauses = self.short_pauses.saturating_add(pause);
        pause
    }

    /// Returns the next pause while an attempt is open.
    pub(crate) fn next_quiet(&mut self, entropy: &dyn Entropy) -> Duration {
        self.quiet_pauses = self.quiet_pauses.saturating_add(1);
        jittered(entropy, QUIET_BACKOFF.pause(self.quiet_pauses))
    }
}

/// Returns a random duration between half of the pause and all of it.
fn jittered(entropy: &dyn Entropy, pause: Duration) -> Duration {
    let pause_us = pause.as_micros() as u64;
    Duration::from_micros(pause_us / 2 + entropy.random_u64() % (pause_us / 2 + 1))
}

/// Number of overload retries that a router can make at once before they are spaced.
const OVERLOAD_RETRIES_BURST: u32 = 200;
/// Minimum time between two overload retries of one router, which allows 2,000 per second.
const OVERLOAD_RETRY_SPACING: Duration = Duration::from_micros(500);

/// The retry budget of one router. It prevents retries from keeping an overloaded server overloaded.
///
/// Each retry after an overload takes the next permit, even if that is in the future. Retries are therefore delayed but
/// never fail, and their rate is limited regardless of the number of waiting messages. Retries for other reasons are
/// limited only by the backoff of each message.
pub(crate) struct RetryBudget {
    limiter: Mutex<RateLimiter>,
    /// Origin of the limiter's times.
    started: Instant,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self { limiter: Mutex::default(), started: Instant::now() }
    }
}

impl RetryBudget {
    /// Reserves the next slot. Returns how long the retry must wait from `now` on.
    pub(crate) fn book(&self, now: Instant) -> Duration {
        let now = now.saturating_duration_since(self.started);
        let mut limiter = self.limiter.lock();
        let wait = limiter.wait(now, OVERLOAD_RETRY_SPACING * OVERLOAD_RETRIES_BURST);
        limiter.take(now, OVERLOAD_RETRY_SPACING);
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_runtime::SystemEntropy;

    #[test]
    fn pauses_double_to_a_bound_and_follow_the_hint() {
        let mut message = Pauses::default();
        let pauses: Vec<_> = (0..40).map(|_| message.next(&SystemEntropy, None)).collect();
        assert!(pauses[0] <= Duration::from_millis(5) && pauses[0] >= Duration::from_micros(2_500));
        assert!(pauses[39] <= Duration::from_millis(250) && pauses[39] >= Duration::from_millis(125));
        assert!(message.next(&SystemEntropy, Some(900)) >= Duration::from_millis(900));
        assert!(message.next(&SystemEntropy, Some(u64::MAX)) <= Duration::from_secs(5));
    }

    #[test]
    fn short_pauses_add_little_to_a_wait_and_become_rare() {
        let (mut message, mut waited) = (Pauses::default(), Duration::ZERO);
        for _ in 0..20 {
            let pause = message.next_short();
            assert!(pause <= SHORT_PAUSE_MIN.max(waited / 4), "{pause:?} after {waited:?}");
            waited += pause;
        }
        assert_eq!(message.next_short(), SHORT_PAUSE_MAX);
    }

    #[test]
    fn overload_retries_are_spaced_past_a_burst() {
        let budget = RetryBudget::default();
        let now = Instant::now();
        let waits: Vec<_> = (0..2_201).map(|_| budget.book(now)).collect();
        assert!(waits[..200].iter().all(Duration::is_zero));
        assert_eq!(waits[2_200], Duration::from_secs(1));
        assert!(budget.book(now + Duration::from_secs(2)).is_zero());
    }
}

//! A rate limiter: the generic cell rate algorithm (ITU-T I.371, annex A, virtual scheduling).

use std::time::Duration;

/// Issues permits at equal intervals. Permits that nobody takes accumulate for a limited time.
///
/// Times are monotonic, and count from any fixed origin. The interval and the limit may change between calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimiter {
    /// The time of the next permit if none have accumulated.
    next: Duration,
}

impl RateLimiter {
    /// Issues no permits for `pause`.
    pub fn pause(&mut self, now: Duration, pause: Duration) {
        self.next = self.next.max(now + pause);
    }

    /// Returns the time until there is a permit. Permits accumulate for `saved_up`.
    pub fn wait(&self, now: Duration, saved_up: Duration) -> Duration {
        self.next.saturating_sub(now).saturating_sub(saved_up)
    }

    /// Takes the next permit, even if it is in the future.
    pub fn take(&mut self, now: Duration, interval: Duration) {
        self.next = self.next.max(now) + interval;
    }

    /// Takes a permit, or returns the time until there is one.
    pub fn try_take(
        &mut self,
        now: Duration,
        interval: Duration,
        saved_up: Duration,
    ) -> Result<(), Duration> {
        let wait = self.wait(now, saved_up);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.take(now, interval);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_issues_what_has_accumulated_and_then_the_rate() {
        let mut limiter = RateLimiter::default();
        let interval = Duration::from_millis(10);
        let mut taken = |from_ms: u64, to_ms: u64| {
            let times = (from_ms..to_ms).map(Duration::from_millis);
            times.filter(|now| limiter.try_take(*now, interval, 99 * interval).is_ok()).count()
        };
        assert_eq!(taken(1_000, 1_100), 100);
        assert_eq!(taken(1_100, 2_100), 109, "including what has accumulated before");
        assert_eq!(taken(2_100, 3_100), 100);
        assert_eq!(taken(10_000, 10_200), 119, "at most 100 accumulate");
        limiter.pause(Duration::from_secs(20), Duration::from_secs(1));
        assert_eq!(limiter.wait(Duration::from_secs(20), Duration::ZERO), Duration::from_secs(1));
    }
}

//! Exponential backoff.

use std::time::Duration;

/// Pauses between attempts: the first one after the first failure, then twice as long after each further failure, up to
/// a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// Returns the pause after `failures` failures in a row, which must be at least 1.
    pub fn pause(self, failures: u32) -> Duration {
        let doublings = failures.saturating_sub(1);
        let times = 1_u32.checked_shl(doublings).unwrap_or(u32::MAX);
        self.first.saturating_mul(times).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_to_a_maximum() {
        let backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
        let pauses: Vec<_> = (1..=8).map(|failures| backoff.pause(failures).as_millis()).collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1_000, 1_000]);
        assert_eq!(backoff.pause(u32::MAX), Duration::from_secs(1));
    }
}

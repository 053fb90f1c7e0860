//! The cluster time, as measured by one server.
//!
//! Servers compare timestamps from other servers: the age of a message id, the due time of a send, the expiry
//! of a recorded reply. So each server regularly measures the difference between its wall clock and the
//! cluster time, and corrects its clock if the difference is large. A single wrong wall clock then does no
//! harm.
//!
//! If the wall clock is set to another time between two measurements, the server's monotonic clock counts
//! until the next measurement, which takes the new setting into account.

use crate::Clock;
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};
use std::time::Duration;
use tokio::time::Instant;

/// Largest tolerated difference between a wall clock and the cluster time. A clock that differs by more is
/// corrected and reported.
pub const CLOCK_OFF_MS_MAX: u64 = 1_000;
/// Smallest change of a correction, so that it does not follow the error of each measurement.
const CORRECTION_STEP_MS_MIN: u64 = 100;
/// Longest round trip of a measurement. Slower ones are discarded.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// A wall clock with a correction to the cluster time.
pub struct ClusterClock {
    wall: Arc<dyn Clock>,
    began: Instant,
    /// The cluster time at `began`, in milliseconds since the Unix epoch.
    base_ms: AtomicI64,
    /// Added to the wall clock.
    correction_ms: AtomicI64,
    /// How far the wall clock was ahead of the cluster time at the last measurement.
    measured: Mutex<Option<i64>>,
}

impl ClusterClock {
    pub fn new(wall: Arc<dyn Clock>) -> Arc<Self> {
        let base_ms = AtomicI64::new(signed(wall.now_ms()));
        let correction_ms = AtomicI64::new(0);
        Arc::new(Self { wall, began: Instant::now(), base_ms, correction_ms, measured: Mutex::default() })
    }

    /// Processes a measurement: the cluster time was `cluster_ms` at some moment since `asked`.
    pub fn measured(&self, cluster_ms: u64, asked: Instant) {
        let round_trip = asked.elapsed();
        if round_trip > ROUND_TRIP_MAX || !self.wall.may_be_corrected() {
            return;
        }
        let error_ms = signed(round_trip.as_millis() as u64 / 2);
        let ahead_ms = signed(self.wall.now_ms()) - (signed(cluster_ms) + error_ms);
        let before = self.measured.lock().replace(ahead_ms);
        let held = self.correction_ms.load(Ordering::Relaxed);
        // Hysteresis: a correction ends at half the bound, so that a clock near the bound is not corrected on
        // and off.
        let bound = CLOCK_OFF_MS_MAX / if held == 0 { 1 } else { 2 };
        let is_off = ahead_ms.unsigned_abs() > bound + error_ms.unsigned_abs();
        let correction = match is_off {
            true if (held + ahead_ms).unsigned_abs() < CORRECTION_STEP_MS_MIN => held,
            true => -ahead_ms,
            false => 0,
        };
        self.set(correction);
        if is_off && held == 0 {
            let ahead = Apart(ahead_ms);
            tracing::warn!(
                "this server's clock is {ahead} the cluster's; the cluster's time is used. Set the clock"
            );
        } else if !is_off && (held != 0 || before.is_none()) {
            tracing::info!(ahead_ms, "this server's clock agrees with the cluster's");
        }
    }

    /// Shifts the cluster time. Used by the catalog's leader, which defines it.
    pub fn step(&self, by_ms: i64) {
        let now = signed(self.now_ms()) + by_ms;
        let correction = now - signed(self.wall.now_ms());
        let is_small = correction.unsigned_abs() <= CLOCK_OFF_MS_MAX / 2;
        self.set(if is_small { 0 } else { correction });
        *self.measured.lock() = Some(-correction);
    }

    /// Returns how far the wall clock is ahead of the cluster time. `None` before the first measurement.
    pub fn ahead_ms(&self) -> Option<i64> {
        *self.measured.lock()
    }

    /// Returns the uncorrected wall clock, in milliseconds since the Unix epoch.
    pub fn wall_ms(&self) -> u64 {
        self.wall.now_ms()
    }

    fn set(&self, correction_ms: i64) {
        let now = signed(self.wall.now_ms()) + correction_ms;
        self.correction_ms.store(correction_ms, Ordering::Relaxed);
        self.base_ms.store(now - self.elapsed_ms(), Ordering::Relaxed);
    }

    fn elapsed_ms(&self) -> i64 {
        signed(self.began.elapsed().as_millis() as u64)
    }
}

impl Clock for ClusterClock {
    fn now_ms(&self) -> u64 {
        let corrected = signed(self.wall.now_ms()) + self.correction_ms.load(Ordering::Relaxed);
        let steady = self.base_ms.load(Ordering::Relaxed) + self.elapsed_ms();
        // The clocks can't drift this far apart between two measurements, so the wall clock was set.
        let was_set = (corrected - steady).unsigned_abs() > CLOCK_OFF_MS_MAX;
        u64::try_from(if was_set { steady } else { corrected }).unwrap_or(0)
    }
}

/// Displays the difference between two clocks in milliseconds as text: "3.5 s ahead of", "60.0 s behind".
pub struct Apart(pub i64);

impl std::fmt::Display for Apart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.0.unsigned_abs() as f64 / 1e3;
        write!(f, "{seconds:.1} s {}", if self.0 < 0 { "behind" } else { "ahead of" })
    }
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU64;

    const NOW_MS: u64 = 1_793_491_200_000;

    struct SetByHand(AtomicU64);

    impl Clock for SetByHand {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_off_is_corrected_until_it_is_right_again() {
        let wall = Arc::new(SetByHand(AtomicU64::new(NOW_MS)));
        let clock = ClusterClock::new(wall.clone());
        clock.measured(NOW_MS + 900, Instant::now());
        assert_eq!(clock.now_ms(), NOW_MS, "small differences are left alone");
        clock.measured(NOW_MS - 3_600_000, Instant::now());
        assert_eq!((clock.now_ms(), clock.ahead_ms()), (NOW_MS - 3_600_000, Some(3_600_000)));
        clock.measured(NOW_MS - 3_600_050, Instant::now());
        assert_eq!(clock.now_ms(), NOW_MS - 3_600_000, "an error of a measurement is not followed");

        // The wall clock is set to the right time. This has no effect before the next measurement.
        wall.0.store(NOW_MS - 3_600_000, Ordering::Relaxed);
        assert_eq!(clock.now_ms(), NOW_MS - 3_600_000);
        clock.measured(NOW_MS - 3_600_000, Instant::now());
        assert_eq!((clock.now_ms(), clock.ahead_ms()), (NOW_MS - 3_600_000, Some(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn what_took_long_to_measure_is_not_used() {
        let wall = Arc::new(SetByHand(AtomicU64::new(NOW_MS)));
        let clock = ClusterClock::new(wall.clone());
        let asked = Instant::now();
        tokio::time::advance(ROUND_TRIP_MAX + Duration::from_millis(1)).await;
        wall.0.store(NOW_MS + 1_001, Ordering::Relaxed);
        clock.measured(NOW_MS + 60_000, asked);
        assert_eq!((clock.now_ms(), clock.ahead_ms()), (NOW_MS + 1_001, None));
    }

    #[tokio::test(start_paused = true)]
    async fn the_catalogs_leader_moves_by_what_it_is_told() {
        let clock = ClusterClock::new(Arc::new(SetByHand(AtomicU64::new(NOW_MS))));
        clock.step(-60_000);
        assert_eq!((clock.now_ms(), clock.ahead_ms()), (NOW_MS - 60_000, Some(60_000)));
        clock.step(60_000);
        assert_eq!((clock.now_ms(), clock.ahead_ms()), (NOW_MS, Some(0)));
        assert_eq!(Apart(-60_000).to_string(), "60.0 s behind");
    }
}

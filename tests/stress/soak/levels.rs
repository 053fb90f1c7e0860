//! Decides whether the measurements of a run have levelled off.

use super::SAME_SPEED;
use std::time::Duration;

/// Ids are deleted in batches, so the work of their expiry is steady only a moment after it has begun.
const SETTLING: Duration = Duration::from_secs(60);
/// Less growth in the last part counts as none.
const GROWTH_NEGLIGIBLE: f64 = 1.02;

/// One measurement, with a value for each part of the run.
pub struct Series {
    pub name: String,
    pub bound: Bound,
    pub values: Vec<f64>,
}

/// The limit of the last value, as a multiple of the reference part's.
#[derive(Clone, Copy)]
pub enum Bound {
    /// The minimum of a rate.
    Rate(f64),
    /// The maximum of a latency.
    Latency(f64),
    /// The maximum of a size, which also must not grow steadily. Beside a large constant share, that would stay below the limit.
    Level(f64),
    /// The value is only shown.
    None,
}

/// Returns the index of the part with which the last one is compared, or `None` if the run is too short.
///
/// Until the first ids expire, the grid only stores them, and is faster and smaller than it can stay.
pub fn reference(parts: u32, part: Duration, ids_kept: Duration) -> Option<usize> {
    (0..parts - 1).position(|index| part * index >= ids_kept + SETTLING)
}

impl Series {
    /// Returns the description and the result of its check. A value of 0 means that nothing was measured, and fails.
    /// `machine` is the machine's speed in the last part, as a multiple of that in the reference part.
    pub fn check(&self, reference: usize, machine: f64) -> Option<(String, bool)> {
        let times = self.values.last()? / self.values[reference];
        let (times, is_within, remark) = match self.bound {
            Bound::Rate(least) => (times / machine, times / machine >= least, SAME_SPEED),
            Bound::Latency(most) => (times * machine, times * machine <= most, SAME_SPEED),
            Bound::Level(_) if self.grows_steadily() => (times, false, ", and it grows steadily"),
            Bound::Level(most) => (times, times <= most, ""),
            Bound::None => return None,
        };
        let text = format!("{}: {times:.2} times that of part {}{remark}", self.name, reference + 1);
        Some((text, is_within && times.is_normal()))
    }

    /// Returns `true` if each part has added something, and the last one at least half as much as the others on average.
    fn grows_steadily(&self) -> bool {
        let [first, .., before, last] = self.values[..] else { return false };
        let usual = (before - first) / (self.values.len() - 2) as f64;
        self.values.is_sorted_by(|earlier, later| earlier < later)
            && last > before * GROWTH_NEGLIGIBLE
            && last - before >= usual / 2.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_in_which_ids_expire_are_compared() {
        let of = |minutes: u64| reference(5, Duration::from_secs(12 * minutes), Duration::from_secs(900));
        assert_eq!([2, 26, 27, 30, 60].map(of), [None, None, Some(3), Some(3), Some(2)]);
    }

    #[test]
    fn steady_growth_a_falling_rate_and_a_missing_measurement_fail() {
        let passes = |bound, values: [f64; 5]| {
            Series { name: String::new(), bound, values: values.into() }.check(3, 1.0).unwrap().1
        };
        let (size, rate) = (Bound::Level(1.1), Bound::Rate(0.8));
        assert!(passes(size, [1.0, 2.0, 3.0, 3.0, 3.1]) && !passes(size, [1.0, 2.0, 3.0, 4.0, 5.0]));
        assert!(
            !passes(size, [34.0, 38.0, 42.0, 45.0, 48.0]) && passes(size, [20.0, 32.0, 42.0, 45.0, 47.0])
        );
        assert!(passes(rate, [9.0, 9.0, 8.0, 7.0, 7.0]) && !passes(rate, [9.0, 8.0, 7.0, 6.0, 4.0]));
        assert!(!passes(size, [0.0; 5]) && !passes(size, [1.0, 1.0, 1.0, 1.0, 0.0]));
        assert!(!passes(rate, [0.0, 0.0, 0.0, 0.0, 1.0]));
    }

    #[test]
    fn the_speed_of_the_machine_neither_causes_nor_hides_a_failure() {
        let passes = |bound, last: f64, machine| {
            Series { name: String::new(), bound, values: vec![1.0, last] }.check(0, machine).unwrap().1
        };
        let (rate, latency, size) = (Bound::Rate(0.8), Bound::Latency(2.0), Bound::Level(1.1));
        assert!(passes(rate, 0.5, 0.5) && !passes(rate, 0.3, 0.5) && !passes(rate, 1.0, 2.0));
        assert!(passes(latency, 3.0, 0.5) && !passes(latency, 5.0, 0.5) && !passes(latency, 1.5, 2.0));
        assert!(!passes(size, 1.2, 0.5) && !passes(size, 1.2, 2.0));
    }
}

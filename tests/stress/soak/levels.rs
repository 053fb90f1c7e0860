//! Decides whether the measurements of a run have levelled off.

use std::time::Duration;

/// Ids are deleted in batches, so the work of their expiry is steady only a moment after it has begun.
const SETTLING: Duration = Duration::from_secs(60);

/// One measurement, with a value for each part of the run.
pub struct Series {
    pub name: String,
    pub bound: Bound,
    pub values: Vec<f64>,
}

/// The limit of the last value, as a multiple of the reference part's.
#[derive(Clone, Copy)]
pub enum Bound {
    AtLeast(f64),
    AtMost(f64),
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
    pub fn check(&self, reference: usize) -> Option<(String, bool)> {
        let times = self.values.last()? / self.values[reference];
        let is_within = match self.bound {
            Bound::AtLeast(least) => times >= least,
            Bound::AtMost(most) => times <= most,
            Bound::None => return None,
        };
        let text = format!("{}: {times:.2} times that of part {}", self.name, reference + 1);
        Some((text, is_within && times.is_normal()))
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
            Series { name: String::new(), bound, values: values.into() }.check(3).unwrap().1
        };
        let (size, rate) = (Bound::AtMost(1.1), Bound::AtLeast(0.8));
        assert!(passes(size, [1.0, 2.0, 3.0, 3.0, 3.1]) && !passes(size, [1.0, 2.0, 3.0, 4.0, 5.0]));
        assert!(passes(rate, [9.0, 9.0, 8.0, 7.0, 7.0]) && !passes(rate, [9.0, 8.0, 7.0, 6.0, 4.0]));
        assert!(!passes(size, [0.0; 5]) && !passes(size, [1.0, 1.0, 1.0, 1.0, 0.0]));
        assert!(!passes(rate, [0.0, 0.0, 0.0, 0.0, 1.0]));
    }
}

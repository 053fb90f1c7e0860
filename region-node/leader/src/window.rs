//! The number of operations that a region has in the log and not committed yet.
//!
//! Operations that wait for an entry are in a fair queue between agent types. Once proposed, they can't be
//! overtaken. While the node is short of CPU time, more operations in flight only make entries larger and slower,
//! and a type that floods the region delays all others. While the disk or the network is the bottleneck, throughput
//! needs many operations in flight.
//!
//! The window distinguishes the two cases by the time that events wait until the region's task handles them. They
//! wait for a CPU, but not for a disk. While that wait is long, the window is halved. Otherwise it is doubled
//! whenever it was full.

use crate::miscount::{Miscount, Underflow};
use afdg_types::limits::{ENTRY_TURNS_MAX, REGION_ENTRIES_IN_FLIGHT_MAX};
use std::time::Duration;

/// Minimum size. With 2 ms per entry, it allows about 30,000 operations per second.
const SIZE_MIN: usize = 64;
/// Size at the start of a leadership.
const SIZE_INITIAL: usize = 8 * SIZE_MIN;
const SIZE_MAX: usize = REGION_ENTRIES_IN_FLIGHT_MAX * ENTRY_TURNS_MAX;
/// The node is short of CPU time if events wait longer than this on average. On an idle CPU they wait 0.02 ms.
const WAIT_MAX: Duration = Duration::from_micros(500);
/// An average over fewer events is ignored.
const EVENTS_MIN: u32 = 8;
/// Interval at which the size is adjusted.
const ADJUST_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Window {
    size: usize,
    in_flight: usize,
    /// An operation had to wait because the window was full.
    was_full: bool,
    /// Total wait, and number, of events since the last adjustment.
    waited: (Duration, u32),
    adjusted: Duration,
    underflow: Underflow,
}

impl Window {
    pub fn new(now: Duration) -> Self {
        Self {
            size: SIZE_INITIAL,
            in_flight: 0,
            was_full: false,
            waited: (Duration::ZERO, 0),
            adjusted: now,
            underflow: Underflow::default(),
        }
    }

    /// Returns the number of operations that the next entry may contain: half of the window, so that one entry is
    /// written while the next one fills. Returns 0 if less is free, because each entry has a fixed cost.
    pub fn room(&self) -> usize {
        let half = (self.size / 2).min(ENTRY_TURNS_MAX);
        if self.size.saturating_sub(self.in_flight) < half { 0 } else { half }
    }

    pub fn add(&mut self, operations: usize) {
        self.in_flight += operations;
    }

    pub fn remove(&mut self, operations: usize) {
        self.underflow.subtract("operations in flight", &mut self.in_flight, operations);
    }

    pub fn validate(&self, in_flight: usize) -> Result<(), Miscount> {
        self.underflow.check()?;
        Miscount::compare("operations in flight", "the region", self.in_flight, in_flight)
    }

    /// Records that operations wait because the window is full.
    pub fn record_full(&mut self) {
        self.was_full = true;
    }

    /// Records how long an event has waited to be handled.
    pub fn record_wait(&mut self, wait: Duration) {
        self.waited.0 += wait;
        self.waited.1 += 1;
    }

    /// Adjusts the size, at most once per interval.
    pub fn adjust(&mut self, now: Duration) {
        if now.saturating_sub(self.adjusted) < ADJUST_EVERY {
            return;
        }
        self.adjusted = now;
        let (waited, events) = std::mem::take(&mut self.waited);
        let was_full = std::mem::take(&mut self.was_full);
        if events >= EVENTS_MIN && waited / events > WAIT_MAX {
            self.size = (self.size / 2).max(SIZE_MIN);
        } else if was_full {
            self.size = (self.size * 2).min(SIZE_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adjusts the window `count` times, each after events that have waited for `wait`.
    fn adjust(window: &mut Window, count: u32, wait: Duration, is_full: bool) {
        for _ in 0..count {
            (0..EVENTS_MIN).for_each(|_| window.record_wait(wait));
            if is_full {
                window.record_full();
            }
            window.adjust(window.adjusted + ADJUST_EVERY);
        }
    }

    #[test]
    fn it_shrinks_while_the_cpu_is_short_and_grows_while_it_is_full() {
        let mut window = Window::new(Duration::ZERO);
        adjust(&mut window, 1, WAIT_MAX, false);
        assert_eq!(window.size, SIZE_INITIAL);
        adjust(&mut window, 1, WAIT_MAX, true);
        assert_eq!(window.size, 2 * SIZE_INITIAL);
        adjust(&mut window, 3, 2 * WAIT_MAX, true);
        assert_eq!(window.size, SIZE_INITIAL / 4);
        adjust(&mut window, 3, 2 * WAIT_MAX, false);
        assert_eq!(window.size, SIZE_MIN);
        adjust(&mut window, 10, Duration::ZERO, true);
        assert_eq!(window.size, SIZE_MAX);
        (1..EVENTS_MIN).for_each(|_| window.record_wait(2 * WAIT_MAX));
        window.adjust(window.adjusted + ADJUST_EVERY);
        assert_eq!(window.size, SIZE_MAX, "too few events for an average");
    }

    #[test]
    fn an_entry_needs_half_of_the_window_and_the_largest_one_holds_four_full_entries() {
        let mut window = Window::new(Duration::ZERO);
        window.add(SIZE_INITIAL / 2);
        assert_eq!(window.room(), SIZE_INITIAL / 2);
        window.add(1);
        assert_eq!(window.room(), 0);
        window.remove(SIZE_INITIAL);
        adjust(&mut window, 10, Duration::ZERO, true);
        for _ in 0..REGION_ENTRIES_IN_FLIGHT_MAX {
            assert_eq!(window.room(), ENTRY_TURNS_MAX);
            window.add(ENTRY_TURNS_MAX);
        }
        assert_eq!(window.room(), 0);
        adjust(&mut window, 10, 2 * WAIT_MAX, true);
        window.remove(3 * ENTRY_TURNS_MAX);
        assert_eq!(window.room(), 0, "earlier operations have to be committed first");
        window.remove(ENTRY_TURNS_MAX);
        assert_eq!(window.room(), SIZE_MIN / 2);
    }
}

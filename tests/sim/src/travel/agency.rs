//! The world outside of the grid, as all runs of all handlers see it. It knows the true time.

use crate::{events::Events, faults::CLOCK_JUMPS};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, fmt::Display, sync::Arc};

/// A host's clock may be one step ahead of the event log's, and deadlines are rounded to milliseconds.
const TOLERANCE_MS: u64 = 2;

/// Cheap to clone.
#[derive(Clone)]
pub struct Agency {
    shared: Arc<Mutex<Shared>>,
    events: Events,
}

/// The keys begin with the trip. Times are simulated milliseconds.
#[derive(Default)]
struct Shared {
    receipts: u64,
    is_retired: bool,
    /// Ids of the promises for payments.
    promises: BTreeMap<u64, String>,
    /// The first value that any run has seen.
    values: BTreeMap<(u64, String), String>,
    /// When any run first reached a wait. Its timeout can't have begun earlier.
    reached_ms: BTreeMap<(u64, &'static str), u64>,
    /// When the first payment or cancellation was acknowledged.
    completed_ms: BTreeMap<u64, u64>,
}

impl Agency {
    pub fn new(events: Events) -> Self {
        Self { shared: Arc::default(), events }
    }

    /// Forgets the results that a restored grid may lack.
    pub fn forget_results(&self) {
        let mut shared = self.lock();
        shared.values.clear();
        shared.completed_ms.clear();
    }

    /// Ends all checks, because the grid is about to lose committed steps.
    pub fn retire(&self) {
        self.lock().is_retired = true;
    }

    pub fn promise(&self, trip: u64) -> Option<String> {
        self.lock().promises.get(&trip).cloned()
    }

    /// Notes that the grid has acknowledged a payment or a cancellation.
    pub fn acknowledge(&self, trip: u64) {
        self.lock().completed_ms.entry(trip).or_insert(self.now_ms());
    }

    pub(super) fn set_promise(&self, trip: u64, id: &str) {
        self.lock().promises.insert(trip, id.to_owned());
    }

    /// Returns another number each time.
    pub(super) fn issue_receipt(&self) -> u64 {
        let mut shared = self.lock();
        shared.receipts += 1;
        shared.receipts
    }

    /// Checks that all runs see the same value.
    pub(super) fn expect_same(&self, trip: u64, name: String, value: impl Display) {
        let value = value.to_string();
        let first = self.lock().values.entry((trip, name.clone())).or_insert_with(|| value.clone()).clone();
        self.expect(trip, first == value, format_args!("{name} was {first}, and is {value} now"));
    }

    pub(super) fn reach(&self, trip: u64, wait: &'static str) {
        self.lock().reached_ms.entry((trip, wait)).or_insert(self.now_ms());
    }

    /// Checks that a wait which has timed out has taken its time.
    pub(super) fn expect_late(&self, trip: u64, wait: &'static str, timeout_ms: u64) {
        let is_early = self.is_in_time(trip, wait, timeout_ms, self.now_ms());
        self.expect(trip, !is_early, format_args!("{wait} has ended before its {timeout_ms} ms"));
    }

    /// Checks that no promise of a wait which has timed out was completed in time.
    pub(super) fn expect_uncompleted(&self, trip: u64, wait: &'static str, timeout_ms: u64) {
        let completed_ms = self.lock().completed_ms.get(&trip).copied();
        let is_missed = completed_ms.is_some_and(|at_ms| self.is_in_time(trip, wait, timeout_ms, at_ms));
        self.expect(trip, !is_missed, format_args!("{wait} has timed out although it was completed in time"));
    }

    pub(super) fn expect(&self, trip: u64, holds: bool, otherwise: impl Display) {
        if !holds && !self.lock().is_retired {
            self.events.violation("workflows", format_args!("trip {trip}: {otherwise}"));
        }
    }

    /// Returns `true` if `at_ms` is certainly before the wait's deadline. After a clock jump, no time is.
    fn is_in_time(&self, trip: u64, wait: &'static str, timeout_ms: u64, at_ms: u64) -> bool {
        let reached_ms = self.lock().reached_ms.get(&(trip, wait)).copied();
        !self.events.has_counted(CLOCK_JUMPS)
            && reached_ms.is_some_and(|reached_ms| at_ms + TOLERANCE_MS < reached_ms + timeout_ms)
    }

    fn now_ms(&self) -> u64 {
        self.events.now_ns() / 1_000_000
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of violations if a wait of 100 ms times out at `end_ms`.
    fn violations(completed_ms: u64, end_ms: u64, has_clock_jump: bool) -> usize {
        let events = Events::new(false);
        events.add(CLOCK_JUMPS, has_clock_jump.into());
        let agency = Agency::new(events.clone());
        agency.reach(1, "the wait");
        events.set_now(completed_ms * 1_000_000);
        agency.acknowledge(1);
        events.set_now(end_ms * 1_000_000);
        // A run that repeats the handler does not move the deadline.
        agency.reach(1, "the wait");
        agency.expect_late(1, "the wait", 100);
        agency.expect_uncompleted(1, "the wait", 100);
        events.violations().len()
    }

    #[test]
    fn a_timeout_is_wrong_if_it_is_early_or_follows_a_timely_completion() {
        assert_eq!(violations(100, 100, false), 0);
        assert_eq!(violations(50, 100, false), 1);
        assert_eq!(violations(50, 50, false), 2);
        assert_eq!(violations(50, 50, true), 0);
    }
}

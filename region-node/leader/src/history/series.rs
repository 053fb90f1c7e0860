//! Messages and durations of the last 15 minutes, for each agent type.
//!
//! Intervals follow the cluster's time, so that those of all regions can be added up.

use super::Handled;
use afdg_types::limits::{SERIES_INTERVAL_MS, SERIES_INTERVALS};
use std::collections::{BTreeMap, VecDeque};

/// The intervals that have ended, and the current one.
const INTERVALS_MAX: usize = SERIES_INTERVALS + 1;
/// The last bucket also counts all turns of more than 2^31 microseconds, which is 36 minutes.
const BUCKETS: usize = 32;
/// Further types are not counted. A type needs up to 19 KiB.
const TYPES_MAX: usize = 256;

/// The messages that have ended in one interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    /// Milliseconds since the Unix epoch. A multiple of [`SERIES_INTERVAL_MS`].
    pub start_ms: u64,
    pub messages: u32,
    pub errors: u32,
    /// Entry N counts the turns of less than 2^N microseconds that no earlier entry counts.
    pub durations: [u32; BUCKETS],
}

#[derive(Default)]
pub(super) struct Series {
    /// Positions in `intervals`.
    types: BTreeMap<String, usize>,
    /// For each type, the intervals that have messages, oldest first.
    intervals: Vec<VecDeque<Interval>>,
}

impl Series {
    /// Returns the number under which a type's messages are added, or `None` if there are too many types.
    pub fn register(&mut self, agent_type: &str) -> Option<usize> {
        if !self.types.contains_key(agent_type) && self.types.len() < TYPES_MAX {
            self.types.insert(agent_type.to_owned(), self.intervals.len());
            self.intervals.push(VecDeque::new());
        }
        self.types.get(agent_type).copied()
    }

    /// `number` is from [`Series::register`].
    pub fn add(&mut self, number: usize, handled: &Handled) {
        let Some(intervals) = self.intervals.get_mut(number) else { return };
        let start_ms = handled.at_ms - handled.at_ms % SERIES_INTERVAL_MS;
        // The clock has been set back.
        while intervals.back().is_some_and(|last| last.start_ms > start_ms) {
            intervals.pop_back();
        }
        if intervals.back().is_none_or(|last| last.start_ms != start_ms) {
            if intervals.len() == INTERVALS_MAX {
                intervals.pop_front();
            }
            intervals.push_back(Interval { start_ms, ..Interval::default() });
        }
        let Some(interval) = intervals.back_mut() else { return };
        interval.messages = interval.messages.saturating_add(1);
        interval.errors = interval.errors.saturating_add(handled.failure.is_some().into());
        if handled.duration_us > 0 {
            let bucket = (handled.duration_us.ilog2() as usize + 1).min(BUCKETS - 1);
            interval.durations[bucket] = interval.durations[bucket].saturating_add(1);
        }
    }

    /// Returns the sums of the wanted types for recent intervals that have messages, oldest first.
    pub fn sums(&self, is_wanted: impl Fn(&str) -> bool, now_ms: u64) -> Vec<Interval> {
        let span_ms = INTERVALS_MAX as u64 * SERIES_INTERVAL_MS;
        let wanted = self.types.iter().filter(|(name, _)| is_wanted(name));
        let intervals = wanted.filter_map(|(_, number)| self.intervals.get(*number)).flatten();
        let mut sums: BTreeMap<u64, Interval> = BTreeMap::new();
        for interval in intervals.filter(|interval| interval.start_ms + span_ms > now_ms) {
            let sum = sums.entry(interval.start_ms).or_default();
            sum.start_ms = interval.start_ms;
            sum.messages = sum.messages.saturating_add(interval.messages);
            sum.errors = sum.errors.saturating_add(interval.errors);
            for (sum, turns) in sum.durations.iter_mut().zip(interval.durations) {
                *sum = sum.saturating_add(turns);
            }
        }
        sums.into_values().collect()
    }
}

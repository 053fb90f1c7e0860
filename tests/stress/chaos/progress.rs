//! Counts the successes of each workload. A workload without any would pass all of its checks.

use parking_lot::Mutex;
use std::{collections::BTreeMap, ops::Range};

pub struct Progress(Mutex<BTreeMap<&'static str, Successes>>);

#[derive(Clone, Copy, Default)]
struct Successes {
    count: u64,
    /// Nanoseconds since the run began.
    last: u64,
}

impl Progress {
    /// `names` are the kinds of success that a run must have.
    pub fn new(names: impl IntoIterator<Item = &'static str>) -> Self {
        Self(Mutex::new(names.into_iter().map(|name| (name, Successes::default())).collect()))
    }

    pub fn count(&self, name: &'static str, now: u64) {
        let mut all = self.0.lock();
        let successes = all.entry(name).or_default();
        *successes = Successes { count: successes.count + 1, last: now };
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().iter().map(|(name, successes)| (*name, successes.count)).collect()
    }

    /// Describes the kinds without a success in the second half of `time`, which ends now.
    pub fn missing(&self, time: Range<u64>) -> Vec<String> {
        let all = self.0.lock();
        let stopped = all.iter().filter(|(_, successes)| successes.last <= time.start.midpoint(time.end));
        stopped
            .map(|(name, Successes { count, .. })| {
                format!("no progress in the second half of the faults: {name}, after {count} in the first")
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_that_never_succeeds_or_stops_early_is_missed() {
        let progress = Progress::new(["never", "early", "always"]);
        for (name, now) in [("early", 10), ("always", 10), ("early", 50), ("always", 51)] {
            progress.count(name, now);
        }
        let [early, never] = &progress.missing(0..100)[..] else { panic!("{:?}", progress.missing(0..100)) };
        assert!(early.ends_with("early, after 2 in the first") && never.contains("never, after 0"));
    }
}

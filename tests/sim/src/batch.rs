//! Simulates many seeds, and combines their results.

use crate::{
    Arguments,
    child::{Told, run_seed},
    say,
    scenarios::KNOWN,
};
use afdg_types::planted::Bug;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The names of all `sometimes!` in the source, one per line.
const MARKS: &str = include_str!(concat!(env!("OUT_DIR"), "/marks.txt"));
/// A batch with this many seeds has tested too little unless it has reached every mark.
const LONG_SEEDS_MIN: usize = 1_000;
/// A batch in which each scenario has had a turn must have these events.
const COMMON: [&str; 13] = [
    "deaths at a new segment of the log",
    "faults aimed at an event",
    "indexes dropped",
    "payments of a wrong shape refused",
    "reads of compacted records",
    "records that became dead letters",
    "regions recovered",
    "restores",
    "shifts adopted",
    "shifts refused",
    "streams resumed",
    "subscriptions paused",
    "trips paid",
];
/// Seeds between two lines of progress.
const PROGRESS_EVERY: usize = 50;

/// Returns `true` if all seeds have passed.
pub fn run(arguments: &Arguments, bug: Option<Bug>) -> bool {
    let total = simulate(arguments, bug);
    say(&total.describe());
    let untested = if arguments.choices.are_default() { total.untested() } else { Vec::new() };
    for what in &untested {
        say(&format!("no seed has reached '{what}': add the fault or the client that leads there\n"));
    }
    total.failed.is_empty() && untested.is_empty()
}

fn simulate(arguments: &Arguments, bug: Option<Bug>) -> Total {
    let began = Instant::now();
    let total = Mutex::new(Total::default());
    let seeds = arguments.first..arguments.first.saturating_add(arguments.seeds);
    in_parallel(arguments, seeds.clone(), |seed| {
        let mut told = run_seed(seed, &arguments.choices, bug);
        if arguments.twice && run_seed(seed, &arguments.choices, bug).digest != told.digest {
            told.failures.insert(0, "two runs differ".to_owned());
        }
        if let Some(failure) = told.failures.first() {
            // At once, because a long batch may be interrupted.
            say(&format!("seed {seed} fails: {failure:.200}\n"));
        }
        let mut total = total.lock();
        total.add(seed, told);
        if total.seeds.len().is_multiple_of(PROGRESS_EVERY) {
            say(&total.progress(seeds.clone()));
        }
    });
    Total { took: began.elapsed(), ..total.into_inner() }
}

/// Calls `work` with each of the `numbers`, on as many threads as `--jobs` allows.
pub fn in_parallel(arguments: &Arguments, numbers: Range<u64>, work: impl Fn(u64) + Sync) {
    let jobs = arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicU64::new(numbers.start);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| numbers.contains(number));
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| std::iter::from_fn(take).for_each(&work));
        }
    });
}

/// The combined results of several seeds.
#[derive(Default)]
struct Total {
    seeds: BTreeSet<u64>,
    /// By the name of an event: its total count, and the number of seeds that had it.
    counts: BTreeMap<String, (u64, u64)>,
    /// The first failure of each seed that has one.
    failed: BTreeMap<u64, String>,
    took: Duration,
}

impl Total {
    fn add(&mut self, seed: u64, told: Told) {
        self.seeds.insert(seed);
        self.failed.extend(told.failures.into_iter().next().map(|failure| (seed, failure)));
        for (what, count) in told.counts.into_iter().filter(|(_, count)| *count > 0) {
            let (times, seeds) = self.counts.entry(what).or_default();
            *times += count;
            *seeds += 1;
        }
    }

    fn unreached(&self) -> impl Iterator<Item = &'static str> {
        MARKS.lines().filter(|mark| !self.counts.contains_key(*mark))
    }

    /// Returns what has not occurred, although the batch has enough seeds for it.
    fn untested(&self) -> Vec<&'static str> {
        let common = COMMON.into_iter().filter(|_| self.seeds.len() >= 2 * KNOWN.scenarios.len());
        let marks = MARKS.lines().filter(|_| self.seeds.len() >= LONG_SEEDS_MIN);
        let due: BTreeSet<_> = common.chain(marks).collect();
        due.into_iter().filter(|what| !self.counts.contains_key(*what)).collect()
    }

    fn progress(&self, mut batch: Range<u64>) -> String {
        let failed = self.failed.len();
        let passed = self.seeds.len() - failed;
        let next = batch.find(|seed| !self.seeds.contains(seed));
        let next = next.map(|seed| format!("; to resume: --first {seed}")).unwrap_or_default();
        format!("{passed} seeds passed, {failed} failed{next}\n")
    }

    fn describe(&self) -> String {
        let mut said = format!("{:>10} {:>6}\n", "TIMES", "SEEDS");
        for (what, (times, seeds)) in &self.counts {
            said.push_str(&format!("{times:>10} {seeds:>6} {what}\n"));
        }
        for mark in self.unreached() {
            said.push_str(&format!("{:>17} {mark}\n", "not reached"));
        }
        for (seed, what) in &self.failed {
            said.push_str(&format!("seed {seed}: {what}\n"));
        }
        let seconds = self.took.as_secs_f64();
        said + &format!("{} seeds in {seconds:.1} s, {} violations\n", self.seeds.len(), self.failed.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(counts: impl IntoIterator<Item = (&'static str, u64)>) -> Told {
        let counts = counts.into_iter().map(|(what, count)| (what.to_owned(), count));
        Told { counts: counts.collect(), ..Told::default() }
    }

    #[test]
    fn a_short_batch_needs_the_common_events_and_a_long_one_all_marks() {
        let missed = ["log: an unfinished segment is removed", "shifts adopted"];
        let untested = |seeds: usize| {
            let mut total = Total::default();
            let all = || MARKS.lines().chain(COMMON).map(|what| (what, u64::from(!missed.contains(&what))));
            (0..seeds as u64).for_each(|seed| total.add(seed, told(all())));
            total.untested()
        };
        assert!(untested(4).is_empty());
        assert_eq!(untested(LONG_SEEDS_MIN - 1), ["shifts adopted"]);
        assert_eq!(untested(LONG_SEEDS_MIN), missed);
    }

    #[test]
    fn a_batch_resumes_at_its_first_unfinished_seed() {
        let mut total = Total::default();
        total.add(3, Told::default());
        total.add(4, Told { failures: vec!["wrong".to_owned()], ..Told::default() });
        total.add(6, Told::default());
        assert_eq!(total.progress(3..9), "2 seeds passed, 1 failed; to resume: --first 5\n");
    }
}

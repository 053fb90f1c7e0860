//! Proves that the simulation finds each planted bug.
//!
//! A change of the servers or the simulator changes what a seed does. So a bug that its known seed misses is searched
//! for with other seeds of that workload, and only a bug that none of them finds is a failure.

use crate::{
    Arguments,
    runner::{in_parallel, run_seed, say},
    workload::Workload,
};
use afdg_types::planted::Bug;
use rand::seq::SliceRandom;
use std::{
    process::ExitCode,
    sync::atomic::{AtomicBool, Ordering},
};

/// Number of seeds within which every planted bug has to be found.
const SEEDS_MAX: u64 = 200;
/// One line for each bug: its name, and a seed that finds it. Other bugs name the check that finds them.
const KNOWN_SEEDS: &str = include_str!("../known-seeds.txt");

fn found_by(bug: Bug) -> Option<&'static str> {
    let mut lines = KNOWN_SEEDS.lines().filter_map(|line| line.split_once(' '));
    Some(lines.find(|(name, _)| *name == bug.name())?.1)
}

fn known_seed(bug: Bug) -> Option<u64> {
    found_by(bug)?.parse().ok()
}

pub fn find(arguments: &Arguments) -> ExitCode {
    let mut bugs = Bug::ALL.to_vec();
    bugs.retain(|bug| known_seed(*bug).is_some());
    if let Some(some) = arguments.some {
        bugs.shuffle(&mut rand::rng());
        bugs.truncate(some);
    }
    let missed = AtomicBool::new(false);
    in_parallel(arguments, bugs.len() as u64, |number| {
        let bug = bugs[number as usize];
        let known = known_seed(bug);
        let workload = Workload::of_seed(known.unwrap_or(arguments.first));
        let first = if Workload::of_seed(arguments.first) == workload {
            arguments.first
        } else {
            workload.lowest_seed()
        };
        let others = (first..first + SEEDS_MAX).filter(|seed| Some(*seed) != known);
        let mut seeds = known.into_iter().chain(others);
        let found =
            seeds.find_map(|seed| Some((seed, run_seed(seed, Some(bug)).failures.into_iter().next()?)));
        let result = match found {
            Some((seed, what)) => {
                let note = if Some(seed) == known { "" } else { " (new: write it into known-seeds.txt)" };
                format!("{seed:>3}{note}: {what:.110}")
            }
            None => {
                missed.store(true, Ordering::Relaxed);
                format!("NOT FOUND in {SEEDS_MAX} seeds")
            }
        };
        say(&format!("{:<26} {result}\n", bug.name()));
    });
    if missed.into_inner() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bug_has_one_known_seed_or_check() {
        let without: Vec<_> = Bug::ALL.iter().filter(|bug| found_by(**bug).is_none()).collect();
        assert!(without.is_empty(), "{without:?}");
        assert_eq!(KNOWN_SEEDS.lines().count(), Bug::ALL.len());
    }
}

//! Runs each seed in a separate process, and combines the results.

use crate::{
    Arguments, bugs,
    changelog::COMPACTED,
    clients::{
        following::RESUMED,
        indexes::DROPPED,
        mirrors::{SKIPPED, SOUGHT},
        repairs::{LOSS_ACCEPTED, RECOVERED},
        subscriptions::{DEAD, PAUSED},
        waits::{SHAPES_REFUSED, TRIPS_CANCELLED, TRIPS_PAID},
    },
    cluster::Shifts,
    disk::DIED_IN_NEW_FILE,
    events::Events,
    invariants::slot_owners::{ADOPTED, REFUSED},
    simulation::Simulation,
    workload::Workload,
};
use afdg_types::planted::{self, Bug};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    process::{Command, ExitCode, Output, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// A batch with this many seeds has tested too little unless some shifts were adopted and some were refused.
const SEEDS_WITH_SHIFTS_MIN: usize = 10;
/// The same for compaction, which about every second seed has.
const SEEDS_WITH_COMPACTION_MIN: usize = 20;
/// The same for the rarer events in seeds with subscriptions.
const SEEDS_WITH_SUBSCRIPTIONS_MIN: usize = 10;
/// The same for repairs, few of which have to accept a loss.
const SEEDS_WITH_REPAIRS_MIN: usize = 100;
/// The same for seeds with waits or mirrors, most of which have all events.
const SEEDS_WITH_WAITS_MIN: usize = 5;
/// Seeds between two lines of progress.
const PROGRESS_EVERY: usize = 20;

pub fn run(arguments: &Arguments) -> ExitCode {
    if !planted::BUILT_IN {
        eprintln!("the simulator needs debug assertions: build it with --profile sim instead of --release");
        return ExitCode::from(2);
    }
    let bug = match arguments.bug.as_deref().map(bug_named).transpose() {
        Ok(bug) => bug,
        Err(name) => {
            eprintln!("there is no bug '{name}'; there are:");
            for bug in Bug::ALL {
                eprintln!("  {:<26} {}", bug.name(), bug.words().trim());
            }
            return ExitCode::from(2);
        }
    };
    if let Some(seed) = arguments.child {
        return child(seed, bug);
    }
    if let Some(seed) = arguments.seed {
        return replay(seed, bug);
    }
    if arguments.bugs {
        return bugs::find(arguments);
    }
    let total = simulate(arguments, bug);
    total.print();
    if let Some(what) = total.find_untested() {
        say(&format!("there were no {what}: the operator or the faults no longer cause them\n"));
        return ExitCode::FAILURE;
    }
    if total.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn bug_named(name: &str) -> Result<Bug, String> {
    Bug::ALL.iter().find(|bug| bug.name() == name).copied().ok_or_else(|| name.to_owned())
}

/// Simulates one seed and prints the result for the parent process.
fn child(seed: u64, bug: Option<Bug>) -> ExitCode {
    let events = one(seed, bug, false);
    let mut said = format!("digest {:032x}\n", events.digest());
    for (what, count) in events.counts() {
        said.push_str(&format!("count {count} {what}\n"));
    }
    for violation in events.violations() {
        said.push_str(&format!("violation {}\n", violation.replace('\n', " ")));
    }
    say(&said);
    // Exit without running the simulation's destructors: they can't add to the result.
    std::process::exit(0);
}

fn replay(seed: u64, bug: Option<Bug>) -> ExitCode {
    let events = one(seed, bug, true);
    let mut said = String::new();
    for line in events.take_lines() {
        said.push_str(&line);
        said.push('\n');
    }
    for (what, count) in events.counts() {
        said.push_str(&format!("{count:>10} {what}\n"));
    }
    let violations = events.violations();
    for violation in &violations {
        said.push_str(&format!("VIOLATION {violation}\n"));
    }
    said.push_str(&format!(
        "seed {seed}: digest {:032x}, {} violations\n",
        events.digest(),
        violations.len()
    ));
    say(&said);
    std::process::exit(i32::from(!violations.is_empty()));
}

/// Prints `text`. Ignores errors, because the reader may close the pipe.
pub fn say(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
    let _ = std::io::stdout().flush();
}

fn one(seed: u64, bug: Option<Bug>, keep: bool) -> Events {
    planted::begin_simulation();
    if let Some(bug) = bug {
        planted::plant(bug);
    }
    if let Ok(filter) = std::env::var("AFDG_SIM_LOG") {
        let filter = tracing_subscriber::EnvFilter::new(filter);
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();
    }
    crate::determinism::begin(seed);
    let events = Events::new(keep);
    let told = events.clone();
    // Run on a new thread. A thread draws some random values at their first use, for example the keys of its
    // hash maps, and the current thread may have done so before `begin`.
    let simulation = std::thread::Builder::new().stack_size(64 << 20);
    let ended = simulation.spawn(move || Simulation::new(seed, events).run());
    if ended.map(|thread| thread.join().is_err()).unwrap_or(true) {
        told.violation("the simulator", format_args!("it panicked"));
    }
    told
}

/// The combined results of several seeds.
#[derive(Default)]
struct Total {
    seeds: BTreeSet<u64>,
    /// Number of seeds in which a shift has ended.
    with_shifts: u64,
    counts: BTreeMap<String, u64>,
    /// Seed and first failure.
    failed: Vec<(u64, String)>,
    took: Duration,
}

impl Total {
    /// Returns an event that has not occurred, although the batch has enough seeds of its workload.
    fn find_untested(&self) -> Option<&'static str> {
        let expected: [(Workload, usize, &[&'static str]); 6] = [
            (Workload::General, SEEDS_WITH_SHIFTS_MIN, &[ADOPTED, REFUSED]),
            (Workload::General, SEEDS_WITH_COMPACTION_MIN, &[COMPACTED, DIED_IN_NEW_FILE]),
            (Workload::Subscriptions, SEEDS_WITH_SUBSCRIPTIONS_MIN, &[ADOPTED, PAUSED, DEAD, DROPPED]),
            (Workload::Waits, SEEDS_WITH_WAITS_MIN, &[TRIPS_PAID, TRIPS_CANCELLED, SHAPES_REFUSED, RESUMED]),
            (Workload::Repairs, SEEDS_WITH_REPAIRS_MIN, &[ADOPTED, RECOVERED, LOSS_ACCEPTED]),
            (Workload::Mirrors, SEEDS_WITH_WAITS_MIN, &[PAUSED, SOUGHT, SKIPPED]),
        ];
        let seeds = |workload| self.seeds.iter().filter(|seed| Workload::of_seed(**seed) == workload).count();
        let due = expected.into_iter().filter(|(workload, seeds_min, _)| seeds(*workload) >= *seeds_min);
        let mut events = due.flat_map(|(_, _, events)| events.iter().copied());
        events.find(|what| self.counts.get(*what).is_none_or(|count| *count == 0))
    }

    /// Describes the results so far. `batch` yields all seeds in their order.
    fn progress(&self, mut batch: impl Iterator<Item = u64>) -> String {
        let (failed, with_shifts) = (self.failed.len(), self.with_shifts);
        let passed = self.seeds.len() - failed;
        let next = batch.find(|seed| !self.seeds.contains(seed));
        let next = next.map(|seed| format!("; to resume: --first {seed}")).unwrap_or_default();
        format!("{passed} seeds passed, {failed} failed, {with_shifts} had shifts{next}\n")
    }

    fn print(&self) {
        let mut said = String::new();
        for (what, count) in &self.counts {
            said.push_str(&format!("{count:>12} {what}\n"));
        }
        said.push_str(&format!("{:>12} seeds with shifts\n", self.with_shifts));
        let minutes = self.took.as_secs_f64() / 60.0;
        said.push_str(&format!(
            "{} seeds in {:.1} s: {:.0} seeds a minute\n",
            self.seeds.len(),
            self.took.as_secs_f64(),
            self.seeds.len() as f64 / minutes.max(f64::EPSILON),
        ));
        for (seed, what) in &self.failed {
            said.push_str(&format!("seed {seed}: {what}\n"));
        }
        said.push_str(&format!("{} violations\n", self.failed.len()));
        say(&said);
    }
}

/// Calls `work` with each number below `count`, on as many threads as `--jobs` allows.
pub fn in_parallel(arguments: &Arguments, count: u64, work: impl Fn(u64) + Sync) {
    let jobs = arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicU64::new(0);
    let numbers = || {
        std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|number| *number < count)
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| numbers().for_each(&work));
        }
    });
}

fn simulate(arguments: &Arguments, bug: Option<Bug>) -> Total {
    let (began, total) = (Instant::now(), Mutex::new(Total::default()));
    in_parallel(arguments, arguments.seeds, |number| {
        let Some(seed) = batch(arguments).nth(number as usize) else { return };
        let once = run_seed(seed, bug);
        let differs = arguments.twice && run_seed(seed, bug).digest != once.digest;
        let failure = differs.then(|| "two runs differ".to_owned()).or(once.failures.into_iter().next());
        if let Some(failure) = &failure {
            // At once, because a long batch may be interrupted.
            say(&format!("seed {seed} fails: {failure:.200}\n"));
        }
        let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
        total.seeds.insert(seed);
        total.with_shifts += u64::from([ADOPTED, REFUSED].iter().any(|what| once.counts.contains_key(*what)));
        total.failed.extend(failure.map(|failure| (seed, failure)));
        for (what, count) in once.counts {
            *total.counts.entry(what).or_default() += count;
        }
        if total.seeds.len().is_multiple_of(PROGRESS_EVERY) {
            say(&total.progress(batch(arguments)));
        }
    });
    let mut total = total.into_inner().unwrap_or_else(PoisonError::into_inner);
    total.failed.sort();
    total.took = began.elapsed();
    total
}

/// Returns the seeds that the arguments select, in ascending order.
fn batch(arguments: &Arguments) -> impl Iterator<Item = u64> {
    let is_selected = |seed: &u64| !arguments.only_shifts || Shifts::of_seed(*seed) != Shifts::None;
    (arguments.first..=u64::MAX).filter(is_selected).take(arguments.seeds as usize)
}

/// Simulates a seed in a new process. Exits if there can be none, which says nothing about the seed.
pub fn run_seed(seed: u64, bug: Option<Bug>) -> Told {
    match start(seed, bug) {
        Ok(output) => told(&output),
        Err(error) => {
            eprintln!("can't start a process for seed {seed}: {error}");
            std::process::exit(2);
        }
    }
}

fn start(seed: u64, bug: Option<Bug>) -> std::io::Result<Output> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("--child").arg(seed.to_string()).stdin(Stdio::null());
    if let Some(bug) = bug {
        command.arg("--bug").arg(bug.name());
    }
    command.output()
}

pub struct Told {
    digest: String,
    counts: BTreeMap<String, u64>,
    pub failures: Vec<String>,
}

fn told(output: &Output) -> Told {
    let mut told = Told { digest: String::new(), counts: BTreeMap::new(), failures: Vec::new() };
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        match line.split_once(' ') {
            Some(("digest", digest)) => told.digest = digest.to_owned(),
            Some(("count", rest)) => {
                if let Some((count, what)) = rest.split_once(' ') {
                    told.counts.insert(what.to_owned(), count.parse().unwrap_or(0));
                }
            }
            Some(("violation", what)) => told.failures.push(what.to_owned()),
            _ => {}
        }
    }
    if !output.status.success() || told.digest.is_empty() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().find(|line| line.contains("panicked")).unwrap_or_default();
        told.failures.push(format!("the process ended with {}: {last}", output.status));
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn a_batch_must_have_the_events_of_its_own_workload() {
        let untested = |workload: Workload, seeds: u64, dead| {
            let counts = [(ADOPTED, 1), (PAUSED, 1), (DROPPED, 1), (DEAD, dead)];
            let counts = counts.map(|(what, count)| (what.to_owned(), count)).into();
            let seeds = (0..seeds).map(|number| workload.lowest_seed() + number).collect();
            Total { seeds, counts, ..Total::default() }.find_untested()
        };
        assert_eq!(untested(Workload::Subscriptions, 30, 1), None);
        assert_eq!(untested(Workload::Subscriptions, 30, 0), Some(DEAD));
        assert_eq!(untested(Workload::General, 30, 1), Some(REFUSED));
        assert_eq!(untested(Workload::General, 9, 1), None);
    }

    #[test]
    fn a_batch_resumes_at_its_first_unfinished_seed() {
        let arguments = Arguments::parse_from(["afdg-sim", "--first", "3", "--seeds", "5", "--only-shifts"]);
        assert_eq!(batch(&arguments).collect::<Vec<_>>(), [3, 5, 6, 7, 9]);
        let failed = vec![(5, String::new())];
        let total = Total { seeds: [3, 5, 7].into(), with_shifts: 2, failed, ..Total::default() };
        assert_eq!(
            total.progress(batch(&arguments)),
            "2 seeds passed, 1 failed, 2 had shifts; to resume: --first 6\n"
        );
    }
}

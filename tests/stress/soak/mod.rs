//! Sends updates at full rate for a long time, while ids, sends, schedules and dead letters are created and
//! removed. The grid must not become slower, and must not grow.
//!
//! ```text
//! cargo run --release -p afdg-tests -- soak --minutes 60 --ids-kept 60
//! ```
//!
//! A grid of three region nodes runs in a separate process. The run has five equal parts. It fails if the
//! last part has less than 80 % of the second part's rate, or more than twice its p99. It also fails if the
//! peak of memory is more than 10 % above that of the third part, if the [disk usage](disk) of the last two
//! parts is more than 10 % above that of the two before, or if too many entries are slow to apply. The first
//! part is not compared, because it includes the time before the first ids expire. Rates and latencies are
//! compared at the same [speed of the machine](machine).
//!
//! With `--cluster`, each server has its own process and default settings, and the load includes Python workers, a
//! subscription and workflows: see [`cluster`].
//!
//! Exit codes: 0 if all checks passed, 1 if one failed, and 2 if the run has no result.

mod cluster;
mod disk;
mod features;
mod grid;
mod levels;
mod load;
mod machine;

use afdg_runtime::resident_bytes;
use afdg_tests::usage::disk_bytes;
use clap::Args;
use disk::DiskSamples;
use grid::Grid;
use load::Load;
use machine::Gauge;
use std::{
    io::Write,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

const EXIT_CHECK_FAILED: u8 = 1;
/// The run could not start or finish.
const EXIT_NO_RESULT: u8 = 2;
const IDS_KEPT_S: u64 = 60;
/// Number of parts that are compared with each other.
const PARTS: u32 = 5;
/// Interval at which memory, disk usage and the machine's speed are measured.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Maximum fraction of entries that may take longer than [`grid::APPLY_SLOW`] to apply. On a busy machine,
/// the thread that applies an entry can be preempted.
const SLOW_APPLIES_MAX: f64 = 0.001;
const SAME_SPEED: &str = ", at the same speed of the machine";

/// Runs a grid at full rate and checks that it neither slows down nor grows.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Duration of the run, in minutes.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// How long the grid remembers message ids, in seconds. Idempotency keys and ids of sends are remembered
    /// for at least 60 s. [default: 60; with --cluster, the settings are not changed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(10..=86_400))]
    ids_kept: Option<u64>,
    /// Number of updates in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(8..=4_096))]
    in_flight: u64,
    /// Memory of each region node for changed rows and log entries, in MiB.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(8..), conflicts_with = "cluster")]
    node_memory_mib: u64,
    /// Maximum memory and disk usage at the end, as a multiple of that two parts earlier. A run of a few minutes
    /// needs more than the default, because it ends before the first idempotency keys expire.
    #[arg(long, default_value_t = 1.1)]
    growth_max: f64,
    /// Minimum rate of the last part. 0.8 means 80 % of the second part's rate. In a short run, the rate of a shared machine
    /// varies more.
    #[arg(long, default_value_t = 0.8)]
    rate_min: f64,
    /// Maximum p99 latency of the last part. 2 means twice the second part's.
    #[arg(long, default_value_t = 2.0)]
    p99_max: f64,
    /// Run a process for each server, with default settings, Python workers, a subscription and workflows. The last part is
    /// compared with the first one that begins after ids have begun to expire, so the run needs at least 27 minutes.
    #[arg(long, requires = "python")]
    cluster: bool,
    /// An interpreter with the package `afdg`.
    #[arg(long, requires = "cluster")]
    python: Option<PathBuf>,
    /// The program `afdg`. By default, the one in this program's folder, which is built if necessary.
    #[arg(long, requires = "cluster")]
    afdg: Option<PathBuf>,
    /// Runs the grid in this process. Used by the program itself.
    #[arg(long, hide = true)]
    serve: bool,
}

/// The measurements of one part of the run.
struct Part {
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    memory_bytes: u64,
    disk: DiskSamples,
    machine: f64,
}

pub async fn main(arguments: Arguments) -> ExitCode {
    let result = match (arguments.serve, &arguments.python) {
        (true, _) => grid::serve(arguments.node_memory_mib).await.map(|()| true),
        (false, Some(python)) => cluster::run(&arguments, python).await,
        (false, None) => run(&arguments).await,
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_CHECK_FAILED),
        Err(error) => {
            say(format_args!("error: {error:#}"));
            ExitCode::from(EXIT_NO_RESULT)
        }
    }
}

fn say(line: std::fmt::Arguments<'_>) {
    // Ignore errors, because the reader may close the pipe.
    let _ = writeln!(std::io::stdout(), "{line}");
}

async fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let grid = Grid::start(arguments.node_memory_mib).await?;
    grid::keep_ids(&grid.endpoint, arguments.ids_kept.unwrap_or(IDS_KEPT_S)).await?;
    let load = Load::start(&grid.endpoint, arguments.in_flight).await?;
    let duration = Duration::from_secs(60 * arguments.minutes) / PARTS;
    say(format_args!("part  updates/s  p50 ms  p99 ms  memory MiB  disk MiB  speed of the machine"));
    let mut parts = Vec::new();
    for number in 1..=PARTS {
        let part = measure(&grid, &load, duration).await?;
        say(format_args!(
            "{number:4}  {:9.0}  {:6.1}  {:6.1}  {:10}  {:8}  {:20.0}",
            part.rate,
            part.p50_ms,
            part.p99_ms,
            part.memory_bytes >> 20,
            part.disk.peak() >> 20,
            part.machine
        ));
        parts.push(part);
    }
    let done = load.stop().await?;
    let applies = grid.apply_times().await?;
    grid.stop().await?;
    say(format_args!(
        "in addition to the updates: {} sends, {} messages from schedules, {} dead letters dropped",
        done.sends, done.rings, done.letters
    ));
    say(format_args!(
        "entries applied: {}, {} of them in more than {} ms",
        applies.count,
        applies.slow,
        grid::APPLY_SLOW.as_millis()
    ));
    let [_, second, third, fourth, last] = parts.as_slice() else {
        anyhow::bail!("a part of the run is missing")
    };
    let memory_growth = last.memory_bytes as f64 / third.memory_bytes as f64;
    let disk_growth = disk::growth([&second.disk, &third.disk], [&fourth.disk, &last.disk]);
    let machine = last.machine / second.machine;
    let (rate, p99) = (last.rate / second.rate / machine, last.p99_ms / second.p99_ms * machine);
    let checks = [
        (format!("rate: {rate:.2} times the second part's{SAME_SPEED}"), rate >= arguments.rate_min),
        (format!("p99: {p99:.2} times the second part's{SAME_SPEED}"), p99 <= arguments.p99_max),
        (format!("memory: {memory_growth:.2} times the third part's"), memory_growth <= arguments.growth_max),
        (
            format!("disk: {disk_growth:.2} times the level of the second and third part"),
            disk_growth <= arguments.growth_max,
        ),
        ("time to apply an entry".to_owned(), applies.slow as f64 <= SLOW_APPLIES_MAX * applies.count as f64),
        (
            "sends, schedules and dead letters".to_owned(),
            done.sends > 0 && done.rings > 0 && done.letters > 0,
        ),
    ];
    Ok(report(&checks))
}

/// Prints the checks, and returns `true` if all have passed.
fn report(checks: &[(String, bool)]) -> bool {
    for (check, passed) in checks {
        say(format_args!("{} {check}", if *passed { "ok    " } else { "FAILED" }));
    }
    checks.iter().all(|(_, passed)| *passed)
}

/// Measures the load for `duration`.
async fn measure(grid: &Grid, load: &Load, duration: Duration) -> anyhow::Result<Part> {
    let began = Instant::now();
    load.take_latencies();
    let (mut memory_bytes, mut disk, mut gauge) = (0, DiskSamples::default(), Gauge::start()?);
    while began.elapsed() < duration {
        tokio::time::sleep(LOOK_EVERY.min(duration.saturating_sub(began.elapsed()))).await;
        gauge.sample()?;
        load.check()?;
        memory_bytes = resident_bytes(grid.pid()).max(memory_bytes);
        for folder in grid.folders() {
            let bytes = disk_bytes(&folder);
            disk.add(folder, bytes);
        }
    }
    let mut latencies_us = load.take_latencies();
    let rate = latencies_us.len() as f64 / began.elapsed().as_secs_f64();
    latencies_us.sort_unstable();
    let ms =
        |percent| latencies_us.get(latencies_us.len() * percent / 100).map_or(0.0, |us| f64::from(*us) / 1e3);
    Ok(Part { rate, p50_ms: ms(50), p99_ms: ms(99), memory_bytes, disk, machine: gauge.speed()? })
}

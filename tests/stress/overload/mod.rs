//! Sends a grid many times the load that it can handle. Checks its throughput under overload, the effect on
//! calls to another agent type, its memory, and how soon it recovers.
//!
//! ```text
//! cargo run --release -p afdg-tests -- overload --seconds 60 --times 10
//! ```
//!
//! A development grid runs in a separate process. First, its capacity is measured with a limited number of
//! calls in flight. With `--limit N`, the catalog limits the agent type to `N` messages per second in each
//! region, so that the grid rather than this program is the bottleneck. Then calls are sent at a multiple of
//! the measured rate, without waiting for answers. The clients in this program run on the same machine, so it
//! also reports its own processor time.
//!
//! With `--python`, both agent types are in Python, and share their workers. No worker may be lost or added.
//!
//! Exit codes: 0 if all checks passed, 1 if one failed, and 2 if the run has no result.

mod grid;
mod sender;

use crate::python::{self, Python};
use afdg_tests::{afdg, cluster::Cluster};
use afdg_types::limits::REGIONS_DEFAULT;
use anyhow::{Context, ensure};
use clap::Args;
use grid::Grid;
use sender::{Counts, Sender, Target};
use std::{
    io::Write,
    path::PathBuf,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

const EXIT_CHECK_FAILED: u8 = 1;
/// The run could not start or finish.
const EXIT_NO_RESULT: u8 = 2;
const RECOVERY_MAX: Duration = Duration::from_secs(5);
/// Pause between two calls of the neighbour, the client that calls another agent type.
const NEIGHBOUR_EVERY: Duration = Duration::from_millis(10);

/// Sends a grid many times the load that it can handle, and checks throughput, latency, memory and recovery.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Duration of the overload, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Rate of the overload, as a multiple of the measured capacity.
    #[arg(long, default_value_t = 10)]
    times: u64,
    /// Messages per second that each region admits for the overloaded agent type. 0 sets no limit.
    #[arg(long, default_value_t = 500)]
    limit: u64,
    /// Limit `wait_ms_max` of the overloaded agent type: the mean time for which its messages may wait for a
    /// region. By default, the limit is not changed.
    #[arg(long)]
    wait_ms: Option<u64>,
    /// Maximum resident memory of the grid's process, in MiB.
    #[arg(long, default_value_t = 2_048)]
    memory_mib: u64,
    /// Duration of each measurement without overload, in seconds.
    #[arg(long, default_value_t = 10)]
    calm_seconds: u64,
    /// Minimum throughput under overload, as a fraction of the measured capacity.
    #[arg(long, default_value_t = 0.7)]
    goodput_min: f64,
    /// Maximum p99 latency of another agent type under overload, as a multiple of its p99 without load.
    #[arg(long, default_value_t = 2.0)]
    neighbour_times_max: f64,
    /// The program `afdg`. By default, the one in this program's folder, which is built if necessary.
    #[arg(long)]
    afdg: Option<PathBuf>,
    /// Overload agents in Python. The value is an interpreter with the package `afdg`.
    #[arg(long)]
    python: Option<PathBuf>,
    /// Processor time of each handler in Python, in microseconds.
    #[arg(long, default_value_t = 500, requires = "python")]
    work_us: u32,
}

pub async fn main(arguments: Arguments) -> ExitCode {
    match run(arguments).await {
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

async fn run(arguments: Arguments) -> anyhow::Result<bool> {
    let afdg = afdg::find(arguments.afdg.as_deref())?;
    let python = arguments.python.as_ref().map(|python| Python::prepare(python, &afdg)).transpose()?;
    let target = match python {
        Some(_) => Target { agent_type: python::COUNTER, method: "Work", argument: arguments.work_us.into() },
        None => Target::COUNTER,
    };
    let grid = Grid::start(&afdg, python).await?;
    // The type's limit applies to each unit of slots, and a region has many units.
    let regions = Cluster::new(&grid.endpoint)?.regions().await?.len() as u64;
    let per_unit = (arguments.limit * regions).div_ceil(REGIONS_DEFAULT.into());
    let rate = (per_unit > 0).then_some(("turns_per_second_max", per_unit));
    let wait = arguments.wait_ms.map(|wait_ms| ("wait_ms_max", wait_ms));
    grid.limit(target.agent_type, rate.into_iter().chain(wait)).await?;
    let sender = Sender::connect(&grid.endpoint, target).await?;
    let calm = Duration::from_secs(arguments.calm_seconds);
    let (alone, _) = measure_neighbour(&grid, tokio::time::sleep(calm)).await?;
    let workers = grid.workers();
    let capacity = sender.measure_capacity(calm).await?.done as f64 / calm.as_secs_f64();
    ensure!(capacity > 0.0, "the grid answered no call");
    // The neighbour's latency while the other type sends as much as the grid can handle, and no more.
    let (busy, _) = measure_neighbour(&grid, sender.send_at(capacity as u64, calm)).await?;
    let offered = capacity as u64 * arguments.times;
    let seconds = Duration::from_secs(arguments.seconds);
    say(format_args!("the grid answers {capacity:.0} calls per second; sending {offered} per second"));
    let (watched, before) = (grid.watch_memory(), grid.cpu());
    let started = Instant::now();
    let (overload, counts) = measure_neighbour(&grid, sender.send_at(offered, seconds)).await?;
    let began = Instant::now();
    let (memory, after) = (watched.highest(), grid.cpu());
    let took = began.duration_since(started).as_secs_f64();
    let recovery = recovery(&sender, capacity).await?;
    let counts = counts?;
    let goodput = counts.done as f64 / seconds.as_secs_f64();
    say(format_args!(
        "sent        {} in {} s ({:.1} times the capacity)",
        counts.sent,
        arguments.seconds,
        counts.sent as f64 / seconds.as_secs_f64() / capacity
    ));
    say(format_args!(
        "done        {} ({goodput:.0} per second, {:.0} % of the capacity)",
        counts.done,
        100.0 * goodput / capacity
    ));
    say(format_args!(
        "refused     {} with RESOURCE_EXHAUSTED, {} failed otherwise, {} not answered",
        counts.refused, counts.failed, counts.unanswered
    ));
    if let Some(failure) = &counts.first_failure {
        say(format_args!("            first other failure: {failure}"));
    }
    say(format_args!(
        "neighbour   p99 {:.1} ms without load, {:.1} ms at capacity, {:.1} ms under overload",
        alone.p99_ms, busy.p99_ms, overload.p99_ms
    ));
    say(format_args!(
        "            under overload, {:.1} times the p99 without load and {:.1} times that at capacity",
        overload.p99_ms / alone.p99_ms,
        overload.p99_ms / busy.p99_ms
    ));
    say(format_args!(
        "            p50 {:.1} ms without load, {:.1} ms at capacity, {:.1} ms under overload",
        alone.p50_ms, busy.p50_ms, overload.p50_ms
    ));
    say(format_args!(
        "processors  {:.2} used by the grid, {:.2} by the clients",
        after.grid.saturating_sub(before.grid).as_secs_f64() / took,
        (after.here - before.here).as_secs_f64() / took
    ));
    say(format_args!("memory      {} MiB at most, of {} MiB allowed", memory >> 20, arguments.memory_mib));
    match recovery {
        Some(at) => say(format_args!("recovered   after {:.1} s", at.duration_since(began).as_secs_f64())),
        None => say(format_args!("recovered   not within {} s", RECOVERY_MAX.as_secs())),
    }
    let has_same_workers = grid.workers() == workers;
    grid.stop().await?;
    let checks = [
        ("goodput", goodput >= arguments.goodput_min * capacity),
        ("latency of another type", overload.p99_ms <= arguments.neighbour_times_max * alone.p99_ms),
        ("memory", memory >> 20 <= arguments.memory_mib),
        ("recovery", recovery.is_some()),
        ("no other failure than refusals", counts.failed == 0),
        ("an answer for each call", counts.unanswered == 0),
        ("no worker is taken for a faulty one", has_same_workers),
    ];
    for (check, _) in checks.iter().filter(|(_, passed)| !passed) {
        say(format_args!("FAILED: {check}"));
    }
    Ok(checks.iter().all(|(_, passed)| *passed))
}

/// Latency of the neighbour's calls.
struct Latency {
    p50_ms: f64,
    p99_ms: f64,
}

/// Runs `load`, and meanwhile calls agents of another type, one call at a time. Returns the latency of these
/// calls and the result of `load`.
async fn measure_neighbour<T>(grid: &Grid, load: impl Future<Output = T>) -> anyhow::Result<(Latency, T)> {
    let stop = Arc::<AtomicBool>::default();
    let (stopped, neighbour) = (Arc::clone(&stop), grid.neighbour().await?);
    let calls = tokio::spawn(async move {
        let mut times = Vec::new();
        while !stopped.load(Relaxed) {
            let began = Instant::now();
            neighbour.call().await?;
            times.push(began.elapsed());
            tokio::time::sleep(NEIGHBOUR_EVERY).await;
        }
        anyhow::Ok(times)
    });
    let result = load.await;
    stop.store(true, Relaxed);
    let mut times = calls.await??;
    times.sort_unstable();
    let ms =
        |percent| times.get(times.len() * percent / 100).map(|time: &Duration| time.as_secs_f64() * 1_000.0);
    let latency = ms(50).zip(ms(99)).map(|(p50_ms, p99_ms)| Latency { p50_ms, p99_ms });
    Ok((latency.context("the neighbour made no call")?, result))
}

/// Sends half of what the grid can handle, in steps of one second. Returns the start of the first step in
/// which every call succeeded, or `None` after [`RECOVERY_MAX`].
async fn recovery(sender: &Sender, capacity: f64) -> anyhow::Result<Option<Instant>> {
    let end = Instant::now() + RECOVERY_MAX;
    while Instant::now() < end {
        let began = Instant::now();
        let Counts { sent, done, .. } = sender.send_at(capacity as u64 / 2, Duration::from_secs(1)).await?;
        if sent == done {
            return Ok(Some(began));
        }
    }
    Ok(None)
}

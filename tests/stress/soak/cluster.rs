//! The soak of a cluster with default settings: three catalog servers, three region nodes with their Python workers, and two
//! extensions.
//!
//! ```text
//! cargo run --release -p afdg-tests -- soak --cluster --minutes 30 --python INTERPRETER
//! ```
//!
//! Most calls have no idempotency key, so their ids begin to expire after 15 minutes. A run of 30 minutes therefore compares
//! its last six with the six before them. Each kind of process is compared by itself, so that the nodes don't hide a small
//! worker's growth. Disk usage is only shown: other ids are kept for a day, and records for longer.

use super::{
    Arguments, LOOK_EVERY, PARTS,
    features::Feature,
    grid::keep_ids,
    levels::{self, Bound, Series},
    load::Load,
    machine::Gauge,
    report, say,
};
use crate::{
    node::{Programs, Tool},
    python::Python,
};
use afdg_runtime::resident_bytes;
use afdg_tests::{
    afdg,
    processes::{Options, Processes},
    usage::{cpu_time, disk_bytes, open_files},
};
use afdg_types::limits::ROUTER_ID_KEPT_MS;
use anyhow::Result;
use std::{
    path::Path,
    time::{Duration, Instant},
};

const MIB: f64 = (1 << 20) as f64;

/// The names of the kinds of processes, each with their ids.
type Groups = [(&'static str, Vec<u32>); 4];

pub async fn run(arguments: &Arguments, interpreter: &Path) -> Result<bool> {
    let afdg = afdg::find(arguments.afdg.as_deref())?;
    let python = Python::prepare(interpreter, &afdg)?;
    let programs = Programs { tool: Tool::Soak, afdg: &afdg, python: Some(&python) };
    let (places, _ports) = programs.places(&Options::default()).await?;
    let mut grid = Processes::new(afdg.clone(), Options::default(), tempfile::tempdir()?, &places)?;
    grid.start_all()?;
    grid.wait_until_ready().await?;
    let endpoints = grid.endpoints();
    if let Some(seconds) = arguments.ids_kept {
        say(format_args!("NOT THE DEFAULT: ids are kept for {seconds} s"));
        keep_ids(&endpoints[0], seconds).await?;
    }
    let mut load = Load::start(&endpoints[0], arguments.in_flight).await?;
    load.add_features(&endpoints[1]).await?;

    let (part, mut all) = (Duration::from_secs(60 * arguments.minutes) / PARTS, Vec::<Series>::new());
    let (mut workers, mut speeds) = (None, Vec::new());
    for number in 1..=PARTS {
        let (measured, speed) = measure(arguments, &mut grid, &load, part).await?;
        speeds.push(speed);
        workers.get_or_insert_with(|| groups(&grid));
        let values: Vec<_> = measured.iter().map(|(name, _, value)| format!("{name} {value:.1}")).collect();
        say(format_args!("part {number}: {}", values.join(", ")));
        for (index, (name, bound, value)) in measured.into_iter().enumerate() {
            match all.get_mut(index) {
                Some(series) => series.values.push(value),
                None => all.push(Series { name, bound, values: vec![value] }),
            }
        }
    }
    let done = load.stop().await?;
    for Series { name, values, .. } in &all {
        say(format_args!(
            "{name:28}{}",
            values.iter().map(|value| format!("{value:10.1}")).collect::<String>()
        ));
    }
    let kept = arguments.ids_kept.map_or(Duration::from_millis(ROUTER_ID_KEPT_MS), Duration::from_secs);
    let mut checks = match levels::reference(PARTS, part, kept) {
        Some(reference) => {
            let machine = speeds[speeds.len() - 1] / speeds[reference];
            all.iter().filter_map(|series| series.check(reference, machine)).collect()
        }
        None => vec![(format!("the run is too short for ids that are kept for {kept:?}"), false)],
    };
    checks.extend([
        // A replacement would hide a worker's leak.
        ("no worker was replaced".to_owned(), workers == Some(groups(&grid))),
        (
            "sends, schedules and dead letters".to_owned(),
            done.sends > 0 && done.rings > 0 && done.letters > 0,
        ),
    ]);
    grid.end();
    Ok(report(&checks))
}

fn groups(grid: &Processes) -> Groups {
    let of = |kind| grid.names_of(kind).iter().filter_map(|name| grid.id_of(name)).collect();
    let workers = grid.names_of("node").iter().flat_map(|node| grid.workers_of(node)).collect();
    [
        ("nodes", of("node")),
        ("workers", workers),
        ("extensions", of("extension")),
        ("catalogs", of("catalog")),
    ]
}

/// Returns the processor time of each group. Unlike a rate, the ratio of two does not depend on the machine's current speed.
fn cpu_seconds(grid: &Processes) -> [f64; 4] {
    groups(grid).map(|(_, pids)| pids.into_iter().map(cpu_time).sum::<Duration>().as_secs_f64())
}

/// Measures one part of the run, and the machine's speed in it. Memory and open files are means, because single peaks depend
/// on when checkpoints coincide.
async fn measure(
    arguments: &Arguments,
    grid: &mut Processes,
    load: &Load,
    duration: Duration,
) -> Result<(Vec<(String, Bound, f64)>, f64)> {
    let (began, mut samples, mut sums) = (Instant::now(), 0.0, [(0, 0); 4]);
    let (cpu_before, mut gauge) = (cpu_seconds(grid), Gauge::start()?);
    while began.elapsed() < duration {
        tokio::time::sleep(LOOK_EVERY).await;
        gauge.sample()?;
        grid.check_all_run()?;
        load.check()?;
        for ((bytes, files), (_, pids)) in sums.iter_mut().zip(groups(grid)) {
            *bytes += pids.iter().map(resident_bytes).sum::<u64>();
            *files += pids.into_iter().map(open_files).sum::<u64>();
        }
        samples += 1.0;
    }
    let (mut latencies_us, steps, seconds) =
        (load.take_latencies(), load.take_counts(), began.elapsed().as_secs_f64());
    latencies_us.sort_unstable();
    let p99_ms = latencies_us.get(latencies_us.len() * 99 / 100).map_or(0.0, |us| f64::from(*us) / 1e3);
    let (rate, size) = (Bound::Rate(arguments.rate_min), Bound::Level(arguments.growth_max));
    let mut measured = vec![
        ("updates/s".to_owned(), rate, latencies_us.len() as f64 / seconds),
        ("p99 ms of updates".to_owned(), Bound::Latency(arguments.p99_max), p99_ms),
    ];
    for (feature, steps) in Feature::ALL.into_iter().zip(steps) {
        measured.push((format!("{}/s", feature.name()), rate, steps as f64 / seconds));
    }
    for ((bytes, files), (name, _)) in sums.into_iter().zip(groups(grid)) {
        measured.push((format!("MiB of {name}"), size, bytes as f64 / samples / MIB));
        measured.push((format!("open files of {name}"), size, files as f64 / samples));
    }
    for ((after, before), (name, _)) in cpu_seconds(grid).into_iter().zip(cpu_before).zip(groups(grid)) {
        measured.push((format!("CPU % of {name}"), Bound::None, 100.0 * (after - before) / seconds));
    }
    measured.push(("MiB on disk".to_owned(), Bound::None, disk_bytes(grid.folder()) as f64 / MIB));
    let speed = gauge.speed()?;
    measured.push(("speed of the machine".to_owned(), Bound::None, speed));
    Ok((measured, speed))
}

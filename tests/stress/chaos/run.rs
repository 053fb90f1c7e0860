//! One run from start to report.

use crate::chaos::{
    arguments::Arguments,
    backups::Backups,
    caller::Caller,
    check::{Checked, check_book},
    enclosure::Place,
    nemesis::{Schedule, Testbed, TestbedOptions, forget_earlier_runs},
    probes::Probes,
    report::Report,
    workload::Workloads,
};
use crate::{
    node::{Programs, Tool},
    python::Python,
};
use afdg_tests::{
    client::Client,
    cluster::Cluster,
    processes::Processes,
    shifter::{Shifter, Shifts},
    stalls::Stalls,
};
use anyhow::{Context, ensure};
use std::{fs::File, path::Path, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

/// Time limit for clients to finish their last calls. Slightly longer than the limit for repeating one call.
const CLIENTS_END_LIMIT: Duration = Duration::from_secs(120);
/// A run of this duration fails if it completes no shift.
const SHIFT_WITHIN: Duration = Duration::from_secs(300);
/// The folder for the servers' stacks, within that of the report.
const STACKS: &str = "stacks";

pub async fn run(arguments: &Arguments, afdg: &Path, place: &Place) -> anyhow::Result<Report> {
    std::fs::create_dir_all(&arguments.report)?;
    let folder = arguments.report.canonicalize()?;
    // A concurrent run would delete this run's files as those of a killed run.
    let lock = File::create(folder.join("lock"))?;
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
        .with_context(|| format!("another run reports to {}", folder.display()))?;
    forget_earlier_runs(&folder)?;
    // There may be none.
    let _ = std::fs::remove_dir_all(folder.join(STACKS));
    let unenclosed = match place {
        Place::Unenclosed { why } => Some(why.as_str()),
        _ => None,
    };
    let python = match &arguments.python {
        Some(interpreter) => Ok(Python::prepare(interpreter, afdg)?),
        None => Python::prepare("python3".as_ref(), afdg).map_err(|error| format!("{error:#}; see --python")),
    };
    let without_python = python.as_ref().err().cloned();
    if let Some(why) = &without_python {
        eprintln!("LEFT OUT: the agents in Python: {why}");
    }
    let programs = Programs { tool: Tool::Chaos, afdg, python: python.as_ref().ok() };
    let options = TestbedOptions {
        programs,
        folder: &folder,
        small: arguments.small,
        duration: arguments.duration(),
        unenclosed,
        without_python: without_python.as_deref(),
    };
    let mut testbed = Testbed::build(options).await?;
    testbed.grid.start_all()?;
    if let Err(error) = testbed.grid.wait_until_ready().await {
        testbed.grid.save_stacks(&folder.join(STACKS)).await?;
        keep_logs(&testbed.grid, &folder)?;
        return Err(error);
    }
    let report = Report { without_python, ..with_grid(arguments, &mut testbed, programs, &folder).await? };
    if !report.is_clean() {
        keep_logs(&testbed.grid, &folder)?;
    }
    testbed.grid.end();
    Ok(report)
}

/// Calls the running grid while faults occur, and checks the results.
async fn with_grid(
    arguments: &Arguments,
    testbed: &mut Testbed,
    programs: Programs<'_>,
    folder: &Path,
) -> anyhow::Result<Report> {
    let mut kinds = testbed.possible();
    if !arguments.nemesis.is_empty() {
        for kind in &arguments.nemesis {
            let missing = testbed.missing.get(kind);
            ensure!(missing.is_none(), "{kind} is impossible here: {}", missing.map_or("", String::as_str));
        }
        kinds.retain(|kind| arguments.nemesis.contains(kind));
    }
    let (endpoints, began) = (testbed.grid.endpoints(), Instant::now());
    let stalls = Stalls::watch();
    let (stop, stopped) = watch::channel(false);
    let workloads = Arc::new(Workloads::new(Caller::new(&endpoints, began)?, programs.python.is_some()));
    let probes = Probes::start(&endpoints, began, &stopped)?;
    let clock = move || u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let shifter =
        (!arguments.no_shifts).then(|| Shifter::start(&endpoints, arguments.seed, clock)).transpose()?;
    let mut clients = workloads.start(arguments.seed, &stopped);
    let backups =
        tokio::spawn(Backups::take(Client::lazy(&endpoints[0])?, workloads.clone(), stopped.clone()));
    let mut schedule = Schedule::new(kinds, arguments.seed, began);
    let faults = schedule.run(testbed, arguments.duration()).await;
    let stopped_workloads = workloads.progress.missing(0..clock());

    let shifts = shifter.map(Shifter::stop).unwrap_or_default();
    let ended = async {
        faults?;
        check_shifts(arguments, &shifts, &endpoints[0]).await
    };
    let mut wrong: Vec<String> = ended.await.err().map(|error| format!("{error:#}")).into_iter().collect();
    stop.send_replace(true);
    // A server that has not become ready, or has not ended, may yet do so while the clients finish.
    let has_stacks = !wrong.is_empty();
    if has_stacks {
        wrong.extend(save_stacks(&testbed.grid, folder).await);
    }
    let all_end = async { while clients.join_next().await.is_some() {} };
    if tokio::time::timeout(CLIENTS_END_LIMIT, all_end).await.is_err() {
        wrong.push(format!("clients still wait {CLIENTS_END_LIMIT:?} after the last fault"));
    }
    let mut answers = Default::default();
    match tokio::time::timeout(CLIENTS_END_LIMIT, probes.finish()).await {
        Ok((answered, told)) => {
            answers = answered;
            wrong.extend(told);
        }
        Err(_) => wrong.push("a region does not answer after the last fault".to_owned()),
    }
    if !wrong.is_empty() && !has_stacks {
        wrong.extend(save_stacks(&testbed.grid, folder).await);
    }
    if wrong.is_empty() {
        testbed.grid.tell("last repeats and reads");
        workloads.finish().await;
        let backups = backups.await??;
        testbed.grid.tell(format_args!("restoring the last of {} backups", backups.count()));
        let restored = backups.check_last(programs, &folder.join(STACKS).join("restored")).await;
        wrong.extend(restored.err().map(|error| format!("after a restore: {error:#}")));
    }
    wrong.extend(stopped_workloads);
    wrong.extend(workloads.caller.wrong());
    wrong.extend(panics(&testbed.grid));
    wrong.extend(testbed.grid.check_all_run().err().map(|error| format!("{error:#}")));
    testbed.grid.tell("checking");
    let lasted = began.elapsed();
    let (counts, successes) = (workloads.caller.counts(), workloads.progress.counts());
    let checked = tokio::task::spawn_blocking(move || check_all(&workloads)).await?;
    Ok(Report {
        seed: arguments.seed,
        lasted,
        left_out: testbed.missing.clone(),
        without_python: None,
        counts,
        successes,
        checked,
        wrong,
        events: schedule.events,
        shifts,
        answers,
        longest_stall: stalls.longest(),
    })
}

/// Checks that a long run has completed a shift, and that the pending ones end without faults.
async fn check_shifts(arguments: &Arguments, shifts: &Shifts, endpoint: &str) -> anyhow::Result<()> {
    if shifts.in_progress.is_empty() && arguments.duration() < SHIFT_WITHIN || arguments.no_shifts {
        // The cluster may lack the format version of shifts.
        return Ok(());
    }
    ensure!(
        arguments.duration() < SHIFT_WITHIN || !shifts.completed.is_empty(),
        "no shift was completed; the last refusal: {:?}",
        shifts.last_refusal
    );
    let cluster = Cluster::new(endpoint)?;
    // The catalog's own plans would wait for as long as the nodes run different programs.
    cluster.set("regions_per_node", 0).await?;
    cluster.until_shifted().await.context("after the last fault")
}

fn check_all(workloads: &Workloads) -> Vec<Checked> {
    [
        check_book(&workloads.registers),
        check_book(&workloads.counters),
        check_book(&workloads.lists),
        check_book(&workloads.bank.book),
        check_book(&workloads.retries.book),
    ]
    .into_iter()
    .chain(Some(check_book(&workloads.python.book)).filter(|python| python.agents > 0))
    .collect()
}

/// Returns the servers' panics. A panic is a bug under any fault, whereas faults may cause logged errors.
fn panics(grid: &Processes) -> Vec<String> {
    let panicked = |name: String| {
        let log = grid.log(&name);
        let line = log.lines().find(|line| line.contains("panicked at"))?;
        Some(format!("{name} panicked: {line}"))
    };
    grid.names().into_iter().filter_map(panicked).collect()
}

/// Returns the error, if there is one. It must not replace the report.
async fn save_stacks(grid: &Processes, folder: &Path) -> Option<String> {
    grid.save_stacks(&folder.join(STACKS)).await.err().map(|error| format!("no stacks: {error:#}"))
}

/// Saves the servers' logs, for the investigation of a violation.
fn keep_logs(grid: &Processes, folder: &Path) -> anyhow::Result<()> {
    let logs = folder.join("logs");
    std::fs::create_dir_all(&logs)?;
    for name in grid.names() {
        std::fs::write(logs.join(format!("{name}.log")), grid.log(&name))?;
    }
    Ok(())
}

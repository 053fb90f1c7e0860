//! Simulates power failures and failing disks in a grid of real processes.
//!
//! A preloaded library (`recorder.c`) records the servers' changes to their files. The power fails for all
//! servers at once, after a random record. The servers restart with a disk content that is possible at that
//! moment ([`disk`]). Everything that was acknowledged before must still exist, and no server may need a peer's rows.
//! Meanwhile, regions are split and merged.
//!
//! ```text
//! cargo run --release -p afdg-tests -- power --rounds 50 --seed 1
//! ```
//!
//! Requires the C compiler `cc`.
//!
//! Exit codes: 0 without a violation, 1 with one, and 2 if the grid could not be prepared.

mod ballast;
mod clients;
mod disk;
mod halt;
mod records;
pub mod storage;

use afdg_runtime::process::EXIT_SERVER_FAILED;
use afdg_tests::{
    afdg,
    cluster::Cluster,
    preload,
    processes::{Options, Processes},
    shifter::{Shifter, Shifts},
};
use anyhow::{Context, ensure};
use ballast::Ballast;
use clap::Args;
use clients::Clients;
use disk::{Disk, Loss, Losses};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use rustix::io::Errno;
use std::{
    ffi::OsString,
    fs,
    io::Write,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

pub const EXIT_VIOLATION: u8 = 1;
/// The grid could not be prepared.
const EXIT_NO_RESULT: u8 = 2;
const CLIENTS: usize = 6;
/// How long clients make calls before the servers are killed, in milliseconds.
const CALLS_MS: std::ops::Range<u64> = 500..4_000;
/// Bytes of changed rows that trigger a checkpoint. Small, so that checkpoints are frequent.
const REGION_DIRTY_BYTES: u64 = 32 << 10;
/// Time limit for all nodes to write a checkpoint at the same time, with default settings.
const CHECKPOINT_LIMIT: Duration = Duration::from_secs(120);
/// While this file exists beside the recording, checkpoints wait at their start.
const GATE: &str = "gate";
const CHECKPOINT_POLL: Duration = Duration::from_millis(2);
/// Time limit for a server to exit after its disk has failed.
const END_LIMIT: Duration = Duration::from_secs(60);
/// A failing disk fails after fewer changes and syncs than this. Catalog servers write little.
const NODE_CHANGES_MAX: u32 = 2_000;
const CATALOG_CHANGES_MAX: u32 = 12;
/// A run with this number of rounds fails if it completes no shift.
const SHIFT_WITHIN_ROUNDS: u32 = 20;
/// The errors of a failing disk, with their names.
const DISK_ERRORS: [(Errno, &str); 2] = [(Errno::IO, "EIO"), (Errno::NOSPC, "ENOSPC")];

/// Simulates power failures and failing disks in a grid of real processes, and checks that no acknowledged
/// change is lost. Exits with 0 only without a violation.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Number of power failures.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// Seed of all random choices. The timing of calls and writes still differs between runs.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of region nodes. With three, each region has three replicas, otherwise one.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
    nodes: u8,
    /// Uses default settings and 128 MB of data. The power fails while all nodes write a checkpoint. No disks fail, and
    /// no regions are split or merged.
    #[arg(long)]
    checkpoints: bool,
    /// Ignores all syncs. The run must then find lost data, which shows that the test works.
    #[arg(long)]
    forget_syncs: bool,
    /// The program `afdg`. By default, the one in this program's folder, which is built if necessary.
    #[arg(long)]
    afdg: Option<PathBuf>,
}

pub async fn main(arguments: Arguments) -> ExitCode {
    let say = |line: &str| drop(writeln!(std::io::stdout(), "{line}"));
    let report_violation = |run: Run, when: &str, error: &anyhow::Error| {
        // Dropping the grid prints its logs. Print the cause last, because CI may show only the last lines.
        drop(run);
        say(&format!("VIOLATION {when} of seed {}: {error:#}", arguments.seed));
        ExitCode::from(EXIT_VIOLATION)
    };
    let mut run = match Run::prepare(&arguments).await {
        Ok(run) => run,
        Err(error) => {
            say(&format!("error: {error:#}"));
            return ExitCode::from(EXIT_NO_RESULT);
        }
    };
    for round in 1..=arguments.rounds {
        let ended =
            if arguments.checkpoints { run.round_in_checkpoint().await } else { run.round(round).await };
        match ended {
            Ok(summary) => say(&format!("round {round}: {summary}")),
            Err(error) => return report_violation(run, &format!("in round {round}"), &error),
        }
    }
    if let Err(error) = run.finish(arguments.rounds).await {
        return report_violation(run, "after the last round", &error);
    }
    let Totals { acknowledged, losses, failed, shifts, during_shifts, .. } = run.totals;
    say(&format!(
        "{} power failures, {failed} of them after a disk failure and {during_shifts} during a shift: \
         {shifts} shifts completed, {acknowledged} additions acknowledged, {} \
         writes lost, {} torn, {} names lost; no rows were damaged, no acknowledged addition was lost, \
         and none took effect twice",
        arguments.rounds, losses.writes_lost, losses.writes_torn, losses.names_lost
    ));
    run.grid.end();
    ExitCode::SUCCESS
}

struct Run {
    grid: Processes,
    clients: Clients,
    /// Only for power failures in checkpoints.
    ballast: Option<Ballast>,
    /// The file to which all servers record their changes.
    log: PathBuf,
    /// The environment that makes a server record its changes.
    environment: Vec<(String, OsString)>,
    random: StdRng,
    forget_syncs: bool,
    totals: Totals,
}

#[derive(Default)]
struct Totals {
    acknowledged: u64,
    losses: Losses,
    /// Number of disks that were made to fail.
    failed: u32,
    /// Number of shifts that were completed before a power failure.
    shifts: usize,
    /// Number of power failures during a shift.
    during_shifts: u32,
    /// The error of the last request for a split or merge that failed.
    last_refusal: Option<String>,
}

impl Totals {
    /// Adds the shifts of a round whose power failed at byte `upto` of the recording. Returns a summary.
    fn count_shifts(&mut self, shifts: Shifts, upto: u64) -> String {
        let completed = shifts.completed.iter().filter(|recorded| **recorded <= upto).count();
        let is_interrupted = shifts.overlap(upto..=upto);
        self.shifts += completed;
        self.during_shifts += u32::from(is_interrupted);
        self.last_refusal = shifts.last_refusal.or(self.last_refusal.take());
        format!("{completed} shifts completed{}", if is_interrupted { ", another in progress" } else { "" })
    }
}

impl Run {
    async fn prepare(arguments: &Arguments) -> anyhow::Result<Run> {
        let binary = afdg::find(arguments.afdg.as_deref())?;
        let options = Options {
            catalogs: if arguments.nodes == 3 { 3 } else { 1 },
            nodes: arguments.nodes.into(),
            extensions: 1,
            regions: 3,
            region_dirty_bytes: (!arguments.checkpoints).then_some(REGION_DIRTY_BYTES),
        };
        let mut grid = Processes::prepare(binary, options).await?;
        let root = grid.folder().canonicalize()?;
        let library = preload::compile(include_str!("recorder.c"), "recorder", &root, Path::new("cc"))?;
        let log = root.join("recorded");
        let environment: Vec<(String, OsString)> = vec![
            ("LD_PRELOAD".to_owned(), library.into()),
            ("POWER_LOG".to_owned(), log.clone().into()),
            ("POWER_GATE".to_owned(), log.with_file_name(GATE).into()),
            ("POWER_ROOT".to_owned(), root.into()),
        ];
        for name in grid.names().iter().filter(|name| is_data(name)) {
            grid.set_environment(name, environment.clone())?;
        }
        let clients = Clients::new(CLIENTS, &grid.endpoints(), &log)?;
        let random = StdRng::seed_from_u64(arguments.seed);
        let forget_syncs = arguments.forget_syncs;
        let ballast = arguments.checkpoints.then(|| Ballast::new(grid.binary(), &grid.endpoints()[0], &log));
        Ok(Run { grid, clients, ballast, log, environment, random, forget_syncs, totals: Totals::default() })
    }

    /// Starts the grid with the disks that the last power failure left, and checks its data.
    async fn recover(&mut self) -> anyhow::Result<()> {
        self.grid.start_all()?;
        self.grid.wait_until_ready().await?;
        self.check_undamaged()?;
        if let Some(ballast) = &self.ballast {
            ballast.check().await?;
        }
        self.clients.check().await
    }

    /// Checks the data after the last power failure, and again after the interrupted shifts have ended.
    async fn finish(&mut self, rounds: u32) -> anyhow::Result<()> {
        self.recover().await?;
        Cluster::new(&self.grid.endpoint()?)?.until_shifted().await?;
        self.clients.check().await?;
        let Totals { shifts, last_refusal, .. } = &self.totals;
        ensure!(
            rounds < SHIFT_WITHIN_ROUNDS || *shifts > 0 || self.ballast.is_some(),
            "no shift was completed; the last refusal: {last_refusal:?}"
        );
        Ok(())
    }

    /// Starts the grid with the disks that the last power failure left, and makes the power fail again. In
    /// every third round, the disk of one server fails first. Returns a summary.
    async fn round(&mut self, round: u32) -> anyhow::Result<String> {
        let before = self.begin_recording()?;
        let failing = if round.is_multiple_of(3) { Some(self.schedule_disk_failure()?) } else { None };
        let shifter = self.start_shifter()?;

        match failing {
            // The grid may not become ready, because the disk may fail soon after the start.
            Some(_) => self.grid.start_all()?,
            None => self.recover().await?,
        }
        let recorded_before_calls = usize::try_from(fs::metadata(&self.log)?.len())?;
        self.clients.start();
        tokio::time::sleep(Duration::from_millis(self.random.random_range(CALLS_MS))).await;
        let mut disk_failure = String::new();
        if let Some((name, what)) = &failing {
            // Wait until the disk has failed, which must end the server.
            let status = self.grid.ended(name, END_LIMIT).await.with_context(|| format!("{name}, {what}"))?;
            ensure!(
                status.code() == Some(EXIT_SERVER_FAILED.into()),
                "{name} ended with {status} after {what}"
            );
            disk_failure = format!("{name} exited because of {what}; ");
            self.grid.set_environment(name, self.environment.clone())?;
            self.totals.failed += 1;
        }
        self.kill_servers()?;
        let shifts = shifter.stop();
        self.clients.stop().await?;

        let recorded = fs::read(&self.log)?;
        let ends: Vec<usize> = disk::records(&recorded).map(|record| record.end).collect();
        let upto = self.choose_end(&ends, recorded_before_calls);
        let shifted = self.totals.count_shifts(shifts, upto as u64);
        Ok(format!("{disk_failure}{}; {shifted}", self.lose_power(before, &recorded, upto)?))
    }

    /// Like [`Run::round`], but imports data until all nodes write a checkpoint, within which the power fails.
    async fn round_in_checkpoint(&mut self) -> anyhow::Result<String> {
        let before = self.begin_recording()?;
        self.recover().await?;
        self.clients.start();
        let checkpoint = tokio::time::timeout(CHECKPOINT_LIMIT, observe_checkpoint(&self.grid, &self.log));
        let during = tokio::select! {
            failed = self.ballast.as_mut().context("there is no ballast")?.import_forever() => match failed? {},
            during = checkpoint => during.context("the nodes have written no checkpoint at the same time")??,
        };
        self.kill_servers()?;
        self.clients.stop().await?;

        let recorded = fs::read(&self.log)?;
        let byte = self.random.random_range(during);
        let upto = disk::records(&recorded).map(|record| record.end).find(|end| *end >= byte);
        self.lose_power(before, &recorded, upto.context("the recording ends before the checkpoint")?)
    }

    fn kill_servers(&mut self) -> anyhow::Result<()> {
        halt::halt(&self.grid.running_ids(), &self.log)?;
        let running = self.grid.names_that_run();
        self.grid.kill_together(&running)
    }

    /// Returns the disk with which the recording begins.
    fn begin_recording(&self) -> anyhow::Result<Disk> {
        fs::write(&self.log, b"")?;
        Disk::of(self.grid.folder(), is_data)
    }

    /// Replaces the servers' files with what a power failure at byte `upto` of the recording leaves. Returns a summary.
    fn lose_power(&mut self, mut disk: Disk, recorded: &[u8], upto: usize) -> anyhow::Result<String> {
        let folder = self.grid.folder().to_owned();
        let mut complete = disk.clone();
        complete.replay(recorded)?;
        complete.check_complete(&folder).context("the recording is wrong")?;
        disk.forgets_syncs = self.forget_syncs;
        disk.replay(&recorded[..upto])?;
        self.clients.forget_after(upto as u64);
        self.ballast.iter_mut().for_each(|ballast| ballast.forget_after(upto as u64));
        let acknowledged = self.clients.acknowledged();

        let after = folder.join("after");
        let losses = disk.write_image(&after, Loss::Random(self.random.random()))?;
        for name in self.grid.names() {
            let (old, new) = (folder.join(&name), after.join(&name));
            if old.exists() {
                fs::remove_dir_all(&old)?;
            }
            if new.exists() {
                fs::rename(&new, &old)?;
            }
        }
        fs::remove_dir_all(&after)?;
        self.totals.acknowledged = acknowledged;
        self.totals.losses.add(losses);
        Ok(format!(
            "power failure at byte {upto} of {} recorded: {} writes lost, {} torn, {} names \
             lost; {acknowledged} additions acknowledged before it",
            recorded.len(),
            losses.writes_lost,
            losses.writes_torn,
            losses.names_lost
        ))
    }

    /// Starts splits and merges. Their clock is the length of the recording.
    fn start_shifter(&mut self) -> anyhow::Result<Shifter> {
        let log = self.log.clone();
        let recorded = move || fs::metadata(&log).map_or(0, |file| file.len());
        Shifter::start(&self.grid.endpoints(), self.random.random(), recorded)
    }

    /// Returns an error if a server has found damage. A repair from a peer would hide it from the clients.
    fn check_undamaged(&self) -> anyhow::Result<()> {
        for name in self.grid.names().iter().filter(|name| is_data(name)) {
            ensure!(
                !self.grid.log(name).contains("a segment is too short"),
                "{name} has lost synced records"
            );
            for entry in fs::read_dir(self.grid.folder().join(name))? {
                let is_damaged = entry?.file_name().to_string_lossy().contains("damaged");
                ensure!(!is_damaged, "{name} has damaged rows: {}", self.why(name));
            }
        }
        Ok(())
    }

    /// Returns the line of a server's log that says why its rows were damaged.
    fn why(&self, name: &str) -> String {
        let log = self.grid.log(name);
        log.lines().rfind(|line| line.contains("aside")).unwrap_or_default().to_owned()
    }

    /// Chooses the record after which the power fails: in most cases during calls, sometimes during startup.
    /// `ends` contains the end of each record. Returns the length of the recording up to there.
    fn choose_end(&mut self, ends: &[usize], recorded_before_calls: usize) -> usize {
        let while_calling = &ends[ends.partition_point(|&end| end < recorded_before_calls)..];
        let ends =
            if while_calling.is_empty() || self.random.random_ratio(1, 4) { ends } else { while_calling };
        ends.choose(&mut self.random).copied().unwrap_or_default()
    }

    /// Makes the disk of a random server fail after its next start: a random number of changes and syncs
    /// succeed, and all later ones fail. Returns the server's name and a description of the failure.
    fn schedule_disk_failure(&mut self) -> anyhow::Result<(String, String)> {
        let servers = [self.grid.names_of("node"), self.grid.names_of("catalog")].concat();
        let name = servers.choose(&mut self.random).context("there are no servers")?.clone();
        let max = if name.starts_with("node") { NODE_CHANGES_MAX } else { CATALOG_CHANGES_MAX };
        let after = self.random.random_range(0..max);
        let (errno, error) = *DISK_ERRORS.choose(&mut self.random).context("there are no disk errors")?;
        let mut environment = self.environment.clone();
        environment.push(("POWER_FAIL_AFTER".to_owned(), after.to_string().into()));
        environment.push(("POWER_FAIL_ERRNO".to_owned(), errno.raw_os_error().to_string().into()));
        self.grid.set_environment(&name, environment)?;
        Ok((name, format!("{error} after {after} changes and syncs")))
    }
}

/// Waits until all nodes write a checkpoint, and then until one has ended it. Returns the bytes of the recording in between.
async fn observe_checkpoint(grid: &Processes, log: &Path) -> anyhow::Result<RangeInclusive<usize>> {
    let has_batch = |node: &String| {
        let mut files =
            fs::read_dir(grid.folder().join(node).join("rows/redo")).into_iter().flatten().flatten();
        files.any(|file| file.file_name().to_string_lossy().starts_with("group-"))
    };
    let (nodes, gate) = (grid.names_of("node"), log.with_file_name(GATE));
    let recorded = || anyhow::Ok(usize::try_from(fs::metadata(log)?.len())?);
    // The checkpoints of the nodes can miss each other for minutes, so the earlier ones wait for the last.
    fs::write(&gate, b"")?;
    while !nodes.iter().all(has_batch) {
        tokio::time::sleep(CHECKPOINT_POLL).await;
    }
    let first = recorded()?;
    fs::remove_file(gate)?;
    let mut last = first;
    loop {
        let now = recorded()?;
        if !nodes.iter().all(has_batch) {
            return Ok(first..=last);
        }
        last = now;
        tokio::time::sleep(CHECKPOINT_POLL).await;
    }
}

/// Returns `true` for the folders with servers' data. Logs and configuration files are next to them.
fn is_data(name: &str) -> bool {
    !name.contains('.') && ["catalog-", "node-"].iter().any(|kind| name.starts_with(kind))
}

//! `afdg bench`: throughput, latency and CPU time of a grid.
//!
//! The load is a closed loop: the number of calls in flight is fixed, and each response triggers the next
//! call. Responses during the warm-up are not counted, but errors are. Any error makes a run invalid.

mod calibration;
mod cpu;
mod echo;
mod entries;
mod etcd;
mod grid;
mod http1;
mod indexes;
mod json_calls;
mod measurement;
mod pipe;
mod recorder;
mod streams;
mod subscriptions;
mod topics;
mod transfers;
mod unary;
mod workers;
mod workload;

use crate::{
    arguments::{Format, IdentityArgs, OutputArgs},
    client::Client,
    environment,
    failure::{tell, usage},
    output::{Output, Table, grouped, or_dash},
};
use afdg_program::workers::WorkerFiles;
use afdg_runtime::process;
use afdg_types::limits::PIPE_IN_FLIGHT_CALLS_MAX;
use calibration::{BaselineRun, Calibration, Ratios};
use clap::{Args, ValueEnum};
use cpu::{Servers, Used};
use grid::{Grid, Hosted, Size};
use recorder::{Recorder, Run, Window};
use std::{ops::RangeInclusive, path::PathBuf, time::Duration};
use workload::{Targets, WorkloadKind};

/// Numbers of calls in flight, unless the user selects one.
const IN_FLIGHT: [usize; 4] = [1, 16, 64, 256];
/// Warm-up of each run.
const WARM_UP_MS: u64 = 1_000;
/// Maximum number of measurements of a combination. It is repeated only while a ratio is worse than the baseline's.
const ATTEMPTS_MAX: usize = 5;
/// Possible numbers of region nodes. Fewer could not hold three replicas.
const NODES: RangeInclusive<i64> = 3..=32;
const NODES_DEFAULT: u16 = 3;

#[derive(Args, Debug)]
#[command(after_help = "By default, all combinations of workloads, transports and numbers of calls in
flight are measured, on a new development grid. The exit code is 1 if any call
failed, or if a result is worse than the baseline. With -o json, prints one JSON
object per run.

With --worker, compares the updates of each file's counter with those of the
counter in Rust, in separate processes, with 64 in flight on a pipe.

Examples:
  afdg bench --processes
  afdg bench --processes --nodes 6 --workload update --in-flight 126
  afdg bench --workload update --transport pipe --in-flight 64 --seconds 10
  afdg bench --processes --calibrate --workload update -o json > before
  afdg bench --baseline before
  afdg bench --topics --processes
  afdg bench --subscriptions --processes
  afdg bench --indexes --processes --agents 100000
  afdg bench --http --processes --workload read
  afdg bench --streams --processes
  afdg bench --transfers
  afdg bench --worker counter.py --worker counter.ts
  afdg bench --endpoint http://127.0.0.1:7400 --server-pid 4711 -o json")]
#[command(mut_arg("worker", |flag| flag.conflicts_with_all(workers::CONFLICTS)))]
pub struct BenchArgs {
    /// Workload to measure [default: all]
    #[arg(long, value_enum)]
    workload: Option<WorkloadKind>,
    /// Transport to measure [default: both]
    #[arg(long, value_enum)]
    transport: Option<Transport>,
    /// Number of calls in flight, up to 4096 [default: 1, 16, 64 and 256 in turn]
    #[arg(long, value_parser = in_flight)]
    in_flight: Option<usize>,
    /// Duration of each run in seconds, up to 3600, after 1 s of warm-up
    #[arg(
        long,
        default_value_t = 5,
        // Long enough for each idle stream to get heartbeats, and to run its handler again.
        default_value_if("streams", "true", "45"),
        value_parser = clap::value_parser!(u64).range(1..=3_600),
    )]
    seconds: u64,
    /// Number of agents from which each call selects one at random. The counters among them are created before the first run
    #[arg(
        long,
        default_value_t = 10_000,
        default_value_if("indexes", "true", "1000000"),
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=100_000_000),
    )]
    agents: u64,
    /// Seed for the random selection of agents
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Address of the grid to measure [default: a new development grid]
    #[arg(long, env = environment::ENDPOINT, value_name = "URL")]
    endpoint: Option<String>,
    #[command(flatten)]
    identity: IdentityArgs,
    /// Measure a cluster with default settings and a process for each server: 3 region nodes, 3 catalog servers, 1 extension
    #[arg(long, conflicts_with = "endpoint")]
    processes: bool,
    /// Number of region nodes of that cluster, from 3 to 32 [default: 3]
    #[arg(long, requires = "processes", value_parser = clap::value_parser!(u16).range(NODES))]
    nodes: Option<u16>,
    /// Also measure fsync and a bare gRPC echo server, and compare the grid with them
    #[arg(long, requires = "processes")]
    calibrate: bool,
    /// Repeat the runs in FILE, the output of --processes --calibrate -o json. The exit code is 1 if, compared with the
    /// echo server, calls/s have halved or CPU times have doubled
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["endpoint", "workload", "transport", "in_flight", "nodes", "regions", "agents"],
    )]
    baseline: Option<PathBuf>,
    /// Measure topics instead: writing, reading, the delay of a record, and updates that publish [default for the
    /// updates: pipe, 64 in flight]
    #[arg(long, conflicts_with_all = ["endpoint", "workload", "calibrate", "baseline"])]
    topics: bool,
    /// Measure a subscription instead: the rate and the delay at which records take effect, compared with updates [default
    /// for the updates: pipe, 256 in flight]
    #[arg(long, conflicts_with_all = ["endpoint", "workload", "calibrate", "baseline", "topics"])]
    subscriptions: bool,
    /// Measure an index instead: its cost for updates, its build, and searches for 100 of the agents [default: 1000000
    /// agents; for the updates: pipe, 256 in flight]
    #[arg(long, conflicts_with_all = ["endpoint", "workload", "calibrate", "baseline", "topics", "subscriptions"])]
    indexes: bool,
    /// Measure calls with JSON on the HTTP port instead, compared with unary gRPC calls. Implies --processes [default:
    /// update, 64 in flight]
    #[arg(
        long,
        conflicts_with_all = ["endpoint", "transport", "calibrate", "baseline", "topics", "subscriptions", "indexes"],
    )]
    http: bool,
    /// Measure streams instead: the delay of a change to 1,000 watchers, and the extension's memory with an idle stream of
    /// each agent. Implies --processes [default: idle for 45 seconds]
    #[arg(
        long,
        conflicts_with_all = ["endpoint", "workload", "transport", "in_flight", "calibrate", "baseline"],
        conflicts_with_all = ["topics", "subscriptions", "indexes", "http"],
    )]
    streams: bool,
    /// Measure transfers between accounts instead, with and without transactions. Implies --processes [default: pipe, 64 in
    /// flight]
    #[arg(
        long,
        conflicts_with_all = ["endpoint", "workload", "calibrate", "baseline"],
        conflicts_with_all = ["topics", "subscriptions", "indexes", "http", "streams"],
    )]
    transfers: bool,
    #[command(flatten)]
    files: WorkerFiles,
    /// Run the echo server
    #[arg(long, hide = true, exclusive = true)]
    serve_echo: bool,
    /// The endpoint is a member of etcd. An update is a Put, and a read is a linearizable Range
    #[arg(long, hide = true, requires_all = ["endpoint", "workload", "transport"])]
    etcd: bool,
    /// Don't create the counters, because an earlier command has
    #[arg(long, hide = true, requires = "endpoint")]
    filled: bool,
    /// Number of regions of the new grid, up to 256; with more regions, fewer updates share a log entry [default: 1; with
    /// --processes one per node, as in a cluster]
    #[arg(long, conflicts_with = "endpoint", value_parser = clap::value_parser!(u16).range(1..=256))]
    regions: Option<u16>,
    /// Process of the grid whose CPU time is measured; can be given several times
    #[arg(long, value_name = "PID", requires = "endpoint")]
    server_pid: Vec<u32>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Ordinary gRPC calls
    Unary,
    /// The stream afdg.v1.Grid/Pipe
    Pipe,
}

impl Transport {
    fn name(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::Pipe => "pipe",
        }
    }
}

fn in_flight(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number) if (1..=PIPE_IN_FLIGHT_CALLS_MAX).contains(&number) => Ok(number),
        _ => Err(format!("expected a number from 1 to {PIPE_IN_FLIGHT_CALLS_MAX}")),
    }
}

/// A combination to measure.
#[derive(Clone, Debug)]
struct Plan {
    workload: WorkloadKind,
    transport: Transport,
    in_flight: usize,
    baseline: Option<Ratios>,
}

impl BenchArgs {
    fn has_processes(&self) -> bool {
        self.processes
            || self.baseline.is_some()
            || self.http
            || self.streams
            || self.transfers
            || self.files.has_files()
    }

    fn size(&self) -> Size {
        let nodes = self.has_processes().then_some(self.nodes.unwrap_or(NODES_DEFAULT));
        Size { nodes, regions: self.regions }
    }

    fn check(&self) -> anyhow::Result<()> {
        let is_update_or_read = matches!(self.workload, Some(WorkloadKind::Update | WorkloadKind::Read));
        if self.etcd && !(is_update_or_read && self.transport == Some(Transport::Unary)) {
            return usage("--etcd needs --transport unary, and --workload update or read".to_owned());
        }
        if self.http && self.workload.is_some() && !is_update_or_read {
            return usage("--http measures only --workload update or read".to_owned());
        }
        if self.transfers && self.agents < transfers::ACCOUNTS_MIN {
            return usage(format!("--transfers needs --agents {} or more", transfers::ACCOUNTS_MIN));
        }
        if self.streams {
            streams::check_open_files(self)?;
        }
        Ok(())
    }

    fn plans(&self) -> Vec<Plan> {
        let workloads =
            self.workload.map_or_else(|| WorkloadKind::value_variants().to_vec(), |one| vec![one]);
        let transports = self.transport.map_or_else(|| Transport::value_variants().to_vec(), |one| vec![one]);
        let loads = self.in_flight.map_or_else(|| IN_FLIGHT.to_vec(), |one| vec![one]);
        let mut plans = Vec::new();
        for workload in workloads {
            for &transport in &transports {
                let plan = |&in_flight| Plan { workload, transport, in_flight, baseline: None };
                plans.extend(loads.iter().map(plan));
            }
        }
        plans
    }
}

impl Plan {
    /// Repeats a run of the baseline.
    fn repeating(run: &BaselineRun) -> anyhow::Result<Self> {
        let BaselineRun { workload, transport, in_flight, ratios, .. } = run;
        let known = WorkloadKind::from_str(workload, false).and_then(|workload| {
            Ok(Self {
                workload,
                transport: Transport::from_str(transport, false)?,
                in_flight: self::in_flight(&in_flight.to_string())?,
                baseline: *ratios,
            })
        });
        known.or_else(|why| usage(format!("--baseline: {workload} {transport} {in_flight}: {why}")))
    }
}

pub async fn run(args: BenchArgs, output: &mut Output) -> anyhow::Result<u8> {
    if args.serve_echo {
        return echo::serve(output).await;
    }
    args.check()?;
    let (plans, size) = match &args.baseline {
        Some(file) => {
            let runs = BaselineRun::read(file)?;
            let plans = runs.iter().map(Plan::repeating).collect::<anyhow::Result<_>>()?;
            let (nodes, regions) = runs.first().map(|run| (run.nodes, run.regions)).unwrap_or_default();
            (plans, Size { nodes: nodes.or(args.size().nodes), regions })
        }
        None => (args.plans(), args.size()),
    };
    let counters = workers::Counters::of(&args.files).await?;
    let grid = tokio::select! {
        grid = start_grid(&args, size, counters.as_ref()) => grid?,
        signal = process::termination() => {
            signal?;
            anyhow::bail!("stopped by a signal; nothing was measured");
        }
    };
    let mut runs = Vec::new();
    let measure = async {
        if let Some(counters) = &counters {
            return Box::pin(workers::run(&args, counters, &grid, output)).await.map(|()| Vec::new());
        }
        if args.topics {
            return Box::pin(topics::run(&args, &grid, output)).await.map(|()| Vec::new());
        }
        if args.subscriptions {
            return Box::pin(subscriptions::run(&args, &grid, output)).await.map(|()| Vec::new());
        }
        if args.indexes {
            return Box::pin(indexes::run(&args, &grid, output)).await.map(|()| Vec::new());
        }
        if args.http {
            return Box::pin(json_calls::run(&args, &grid, output)).await.map(|()| Vec::new());
        }
        if args.streams {
            return Box::pin(streams::run(&args, &grid, output)).await.map(|()| Vec::new());
        }
        if args.transfers {
            return Box::pin(transfers::run(&args, &grid, output)).await.map(|()| Vec::new());
        }
        run_all(&args, plans, &grid, size, &mut runs, output).await
    };
    let measured = tokio::select! {
        measured = measure => measured,
        signal = process::termination() => signal.map_err(anyhow::Error::from).and_then(|()| {
            anyhow::bail!("stopped by a signal; the runs so far are above")
        }),
    };
    grid.stop().await;
    if args.output.output == Format::Table && !runs.is_empty() {
        output.table(&table(&runs))?;
        if runs.iter().any(|run| run.ratios.is_some()) {
            output.line(
                "\nResults divided by those of a bare gRPC echo server, and P50 by the time of an fsync:",
            )?;
            output.table(&ratio_table(&runs))?;
        }
    }
    let worse = measured?;
    let invalid = runs.iter().filter(|run| !run.valid).count();
    if invalid > 0 {
        tell(format_args!("error: {invalid} of {} runs had errors; their results are invalid", runs.len()));
    }
    for worse in &worse {
        tell(format_args!("error: compared with the baseline: {worse}"));
    }
    Ok(if invalid > 0 || !worse.is_empty() { process::EXIT_FAILED } else { process::EXIT_OK })
}

async fn start_grid(
    args: &BenchArgs,
    size: Size,
    counters: Option<&workers::Counters>,
) -> anyhow::Result<Grid> {
    if let Some(endpoint) = &args.endpoint {
        return Ok(Grid::Running {
            endpoint: endpoint.clone(),
            identity: args.identity.or_environment(),
            server_pids: args.server_pid.clone(),
        });
    }
    let regions = size.regions();
    let agents: &[&str] = if args.subscriptions || args.streams { &["--example", "feed"] } else { &[] };
    if let Some(nodes) = size.nodes {
        tell(format_args!("starting a grid of separate processes; nodes: {nodes}, regions: {regions} ..."));
        return Grid::of_processes(
            nodes,
            size.regions,
            counters.map_or_else(|| Hosted::new(agents), workers::Counters::hosted),
        )
        .await;
    }
    tell(format_args!("starting a development grid in one process; regions: {regions} ..."));
    Grid::in_one_process(regions, agents).await
}

/// Measures all combinations. Stops at the first error, or when the reader closes the pipe. Returns the ratios that are worse
/// than the baseline's.
async fn run_all(
    args: &BenchArgs,
    plans: Vec<Plan>,
    grid: &Grid,
    size: Size,
    runs: &mut Vec<Run>,
    output: &mut Output,
) -> anyhow::Result<Vec<String>> {
    let is_calibrated = args.calibrate || args.baseline.is_some();
    let calibration = if is_calibrated { Some(Calibration::start().await?) } else { None };
    let client = grid.connect().await?;
    let mut filled = args.filled;
    let mut all_worse = Vec::new();
    for plan in plans {
        if output.is_closed() {
            break;
        }
        if plan.workload != WorkloadKind::Append && !filled {
            tell(format_args!("creating {} agents ...", crate::output::grouped(args.agents)));
            if args.etcd {
                etcd::fill(&client, args.agents).await?;
            } else {
                workload::fill(&client, workload::COUNTER, args.agents).await?;
            }
            filled = true;
        }
        let mut attempts = 0;
        let (run, worse) = loop {
            attempts += 1;
            let mut run = one_run(&client, &plan, args.agents, args, grid.servers()).await?;
            tell(run.summary());
            run.regions = args.endpoint.is_none().then_some(size.regions());
            run.nodes = size.nodes;
            if let Some(calibration) = &calibration {
                let echo = one_run(&calibration.echo.client, &plan, args.agents, args, calibration.servers())
                    .await?;
                tell(format_args!(
                    "         echo server: {:9.0} calls/s, p99 {} us",
                    echo.rate_per_s, echo.p99_us
                ));
                run.ratios = calibration.compare(&run, &echo);
            }
            let worse = match (&plan.baseline, &run.ratios) {
                (Some(baseline), Some(ratios)) => ratios.worse_than(baseline),
                (Some(_), None) => {
                    vec!["not compared, because a run failed or a CPU time is missing".to_owned()]
                }
                (None, _) => Vec::new(),
            };
            if worse.is_empty() || attempts == ATTEMPTS_MAX {
                break (run, worse);
            }
            tell(format_args!("  again, because of {}", worse.join("; ")));
        };
        let named = |worse: String| {
            format!("{} {} {} in flight: {worse}", run.workload, run.transport, run.in_flight)
        };
        all_worse.extend(worse.into_iter().map(named));
        if args.output.output == Format::Json {
            output.json_line(&run)?;
        }
        runs.push(run);
    }
    Ok(all_worse)
}

async fn one_run(
    client: &Client,
    plan: &Plan,
    agents: u64,
    args: &BenchArgs,
    servers: Servers,
) -> anyhow::Result<Run> {
    let targets = Targets::of(plan.workload, agents, args.seed);
    let targets = if args.etcd { targets.in_etcd() } else { targets };
    run_on(targets, client, plan, args, servers).await
}

async fn run_on(
    targets: Targets,
    client: &Client,
    plan: &Plan,
    args: &BenchArgs,
    servers: Servers,
) -> anyhow::Result<Run> {
    let window = Window::after(Duration::from_millis(WARM_UP_MS), Duration::from_secs(args.seconds));
    let entries = tokio::spawn(entries::over(window, servers.node_metrics.clone()));
    let cpu = tokio::spawn(cpu::over(window, servers));
    let recorder: Recorder = match plan.transport {
        Transport::Unary => unary::load(client, targets, plan.in_flight, window).await?,
        Transport::Pipe => pipe::load(client, targets, plan.in_flight, window).await?,
    };
    // If a server has exited, the failed calls report it, and only its CPU time is missing.
    let used = cpu.await?.unwrap_or_else(|error| {
        tell(format_args!("no CPU time for this run: {error:#}"));
        Used::default()
    });
    let updates_per_entry = entries.await?.unwrap_or_else(|error| {
        tell(format_args!("no number of entries for this run: {error:#}"));
        None
    });
    let run = recorder.into_run(plan.workload.name(), plan.transport.name(), plan.in_flight, used);
    Ok(Run { updates_per_entry, ..run })
}

fn ratio_table(runs: &[Run]) -> Table {
    let ratio = |value: fn(&Ratios) -> f64| {
        move |run: &Run| or_dash(run.ratios.as_ref().map(|ratios| format!("{:.2}", value(ratios))))
    };
    Table::of(runs)
        .column("WORKLOAD", |run| run.workload)
        .column("TRANSPORT", |run| run.transport)
        .column("#IN FLIGHT", |run| run.in_flight)
        .column("#CALLS/S", ratio(|ratios| ratios.rate))
        .column("#EXTENSION CPU", ratio(|ratios| ratios.extension_cpu))
        .column("#NODE CPU", ratio(|ratios| ratios.region_node_cpu))
        .column("#P50", ratio(|ratios| ratios.p50_to_fsync))
        .build()
}

fn table(runs: &[Run]) -> Table {
    let number = |value: Option<f64>| or_dash(value.map(|value| format!("{value:.1}")));
    Table::of(runs)
        .column("WORKLOAD", |run| run.workload)
        .column("TRANSPORT", |run| run.transport)
        .column("#IN FLIGHT", |run| run.in_flight)
        .column("#CALLS/S", |run| grouped(run.rate_per_s.round() as u64))
        .column("#P50 us", |run| grouped(run.p50_us))
        .column("#P99 us", |run| grouped(run.p99_us))
        .column("#CLIENT CPU us", |run| number(run.client_cpu_us_per_op))
        .column("#SERVER CPU us", |run| number(run.server_cpu_us_per_op))
        .column("#PER ENTRY", |run| number(run.updates_per_entry))
        .column("#ERRORS", |run| run.errors)
        .column("VALID", |run| if run.valid { "yes" } else { "NO" })
        .build()
}

//! `afdg bench --worker`: updates of counters in Python or TypeScript, compared with those of the counter in Rust.
//!
//! One grid hosts all counters, so they share its servers, its settings and the machine's load.

use super::{
    BenchArgs, Plan, Transport,
    grid::{Grid, Hosted},
    measurement::{ROUNDS, report, sort_to_median, spread},
    recorder::Run,
    run_on,
    workload::{self, COUNTER, Targets, WorkloadKind},
};
use crate::{
    arguments::Format,
    failure::{tell, usage},
    output::{Output, Table, grouped},
    server::agents,
};
use afdg_agent::host::TypeDescription;
use afdg_program::workers::{WorkerFiles, check_with};
use prost_reflect::{DescriptorPool, Kind};
use serde::Serialize;
use std::{ffi::OsString, path::absolute};

/// The arguments that select another measurement or another grid.
pub const CONFLICTS: [&str; 10] = [
    "endpoint",
    "workload",
    "calibrate",
    "baseline",
    "topics",
    "subscriptions",
    "indexes",
    "http",
    "transfers",
    "streams",
];
const IN_FLIGHT_DEFAULT: usize = 64;

/// The counters of the files.
pub struct Counters {
    types: Vec<String>,
    /// The arguments of a region node. Its paths are absolute, because it runs in another folder.
    arguments: Vec<OsString>,
}

impl Counters {
    /// Loads the files, so that their errors are shown before a grid starts. Returns `None` if there are no files.
    pub async fn of(files: &WorkerFiles) -> anyhow::Result<Option<Self>> {
        let Some(options) = files.options()? else { return Ok(None) };
        let mut arguments =
            vec!["--with-examples".into(), "--proto".into(), absolute(&options.proto)?.into()];
        for file in &options.files {
            arguments.extend(["--worker".into(), absolute(file)?.into()]);
        }
        let examples = agents::examples();
        let in_rust = examples.types();
        let hosted = check_with(Some(options), examples, async |host| host.types()).await?;
        let counters = hosted.into_iter().filter(|found| !in_rust.contains(found) && is_counter(found));
        let mut types: Vec<_> = counters.map(|found| found.name).collect();
        // A type can have several versions.
        types.sort();
        types.dedup();
        if types.is_empty() {
            return usage(
                "--worker: the files have no counter. A counter has a method Add, whose request has the key as field 1 and \
                 an int64 as field 2",
            );
        }
        Ok(Some(Self { types, arguments }))
    }

    /// Interpreters need the caller's environment, but its variables for servers would change the default settings.
    pub fn hosted(&self) -> Hosted {
        let is_passed =
            |name: &str| !name.starts_with("AFDG_") || ["AFDG_PYTHON", "AFDG_NODE"].contains(&name);
        let variables =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let environment = variables.filter(|(name, _)| is_passed(name)).collect();
        Hosted { arguments: self.arguments.clone(), environment }
    }
}

/// Returns `true` if the type accepts the encoded requests of the Rust counter's `Add`.
fn is_counter(hosted: &TypeDescription) -> bool {
    let add = hosted.methods.iter().find(|method| method.name == "Add" && method.key_field == Some(1));
    let delta = add.and_then(|add| {
        DescriptorPool::decode(hosted.descriptors.clone())
            .ok()?
            .get_message_by_name(&add.request)?
            .get_field(2)
    });
    delta.is_some_and(|delta| delta.kind() == Kind::Int64 && !delta.is_list())
}

/// The results of one counter, as printed.
#[derive(Serialize)]
struct Figures<'a> {
    agent_type: &'a str,
    transport: &'static str,
    in_flight: usize,
    /// Median of the rounds.
    rate_per_s: f64,
    /// Median of the rounds.
    p50_us: f64,
    /// Median of `round_ratios`.
    ratio: f64,
    /// The rate, divided by that of the counter in Rust, in ascending order.
    round_ratios: [f64; ROUNDS],
}

/// Measures a new grid of processes, and prints the results. Fails at the first failed call.
pub async fn run(
    args: &BenchArgs,
    counters: &Counters,
    grid: &Grid,
    output: &mut Output,
) -> anyhow::Result<()> {
    let client = &grid.connect().await?;
    let plan = Plan {
        workload: WorkloadKind::Update,
        transport: args.transport.unwrap_or(Transport::Pipe),
        in_flight: args.in_flight.unwrap_or(IN_FLIGHT_DEFAULT),
        baseline: None,
    };
    let mut types: Vec<_> = counters.types.iter().map(|name| (name.as_str(), Vec::new())).collect();
    // Rust runs in the middle, so that it is a neighbour of two other counters.
    let in_rust = types.len() / 2;
    types.insert(in_rust, (COUNTER, Vec::new()));
    for (name, _) in &types {
        tell(format_args!("creating {} agents of {name} ...", grouped(args.agents)));
        workload::fill(client, name, args.agents).await?;
    }
    for round in 0..ROUNDS {
        let mut order: Vec<_> = types.iter_mut().collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for (name, runs) in order {
            tell(format_args!("round {} of {ROUNDS}: {name}", round + 1));
            let targets = Targets::of(plan.workload, args.agents, args.seed).in_type(name);
            runs.push(report(run_on(targets, client, &plan, args, grid.servers()).await?)?);
        }
    }
    types[..=in_rust].rotate_right(1);
    let figures: Vec<_> =
        types.iter().map(|(name, runs)| Figures::of(name, &plan, runs, &types[0].1)).collect();
    match args.output.output {
        Format::Json => figures.iter().try_for_each(|one| output.json_line(one))?,
        Format::Table => output.table(&table(&figures))?,
    }
    Ok(())
}

impl<'a> Figures<'a> {
    fn of(agent_type: &'a str, plan: &Plan, runs: &[Run], in_rust: &[Run]) -> Self {
        let median = |value: fn(&Run) -> f64| sort_to_median(&mut runs.iter().map(value).collect::<Vec<_>>());
        let mut round_ratios =
            std::array::from_fn(|round| runs[round].rate_per_s / in_rust[round].rate_per_s);
        Self {
            agent_type,
            transport: plan.transport.name(),
            in_flight: plan.in_flight,
            rate_per_s: median(|run| run.rate_per_s),
            p50_us: median(|run| run.p50_us as f64),
            ratio: sort_to_median(&mut round_ratios),
            round_ratios,
        }
    }
}

fn table(figures: &[Figures<'_>]) -> Table {
    Table::of(figures)
        .column("TYPE", |one| one.agent_type)
        .column("#UPDATES/S", |one| grouped(one.rate_per_s.round() as u64))
        .column("#P50 us", |one| grouped(one.p50_us.round() as u64))
        .column("#RATIO", |one| format!("{:.2}", one.ratio))
        .column("DETAILS", |one| {
            if one.agent_type == COUNTER { "in Rust".to_owned() } else { spread(one.round_ratios) }
        })
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_recognized_by_its_request() {
        let counters = agents::examples().types().into_iter().filter(is_counter);
        assert_eq!(counters.map(|found| found.name).collect::<Vec<_>>(), [COUNTER]);
    }
}

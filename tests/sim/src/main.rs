//! Simulates whole grids: the real servers with a simulated network, clock, disk and randomness.
//!
//! Each process simulates one seed on one thread, so that no state of an earlier seed can affect a later one.
//! The main process starts as many of them as there are processors.

mod alarms;
mod bugs;
mod changelog;
mod clients;
mod clock;
mod cluster;
mod deliveries;
mod determinism;
mod disaster;
mod disk;
mod events;
mod faults;
mod host;
mod invariants;
mod letters;
mod net;
mod records;
mod referee;
mod runner;
mod simulation;
mod store;
mod survivors;
mod travel;
mod versions;
mod witness;
mod workload;

use clap::Parser;
use std::process::ExitCode;

/// Simulates grids from seeds and looks for broken promises.
#[derive(Parser)]
#[command(name = "afdg-sim", version)]
pub struct Arguments {
    /// How many seeds to simulate
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first of them. Instead of the general clients, seeds from 1000000000 on simulate subscriptions and indexes, from
    /// 2000000000 on waits and streams, from 3000000000 on repairs, and from 4000000000 on a compacted subscription
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Skip the seeds whose regions never split or merge. They don't count for --seeds
    #[arg(long, conflicts_with = "bugs")]
    only_shifts: bool,
    /// Simulate this seed alone and print what happens in it
    #[arg(long, conflicts_with_all = ["seeds", "first", "only_shifts", "twice", "bugs"])]
    seed: Option<u64>,
    /// Simulate each seed twice and compare what happened
    #[arg(long)]
    twice: bool,
    /// Plant each bug and look for it: with its known seed, then with others
    #[arg(long, conflicts_with = "twice")]
    bugs: bool,
    /// Plant only so many of them, chosen at random
    #[arg(long, requires = "bugs", value_name = "N")]
    some: Option<usize>,
    /// Plant this bug (its names: --bugs)
    #[arg(long, value_name = "NAME", conflicts_with = "bugs")]
    bug: Option<String>,
    /// Processes at the same time [default: as many as processors]
    #[arg(long)]
    jobs: Option<usize>,
    /// Simulate one seed and print its result for the process that started this one
    #[arg(long, hide = true)]
    child: Option<u64>,
}

fn main() -> ExitCode {
    runner::run(&Arguments::parse())
}

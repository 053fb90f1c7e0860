//! Simulates whole grids: the real servers with a simulated network, clock, disk and randomness.
//!
//! Each process simulates one seed on one thread, so that no state of an earlier seed can affect a later one.
//! The main process starts as many of them as there are processors.

mod alarms;
mod batch;
mod bugs;
mod changelog;
mod child;
mod clients;
mod clock;
mod cluster;
mod deliveries;
mod determinism;
mod disaster;
mod disk;
mod drafts;
mod events;
mod faults;
mod host;
mod invariants;
mod lasting;
mod letters;
mod net;
mod plan;
mod records;
mod referee;
mod releases;
mod scenarios;
mod simulation;
mod store;
mod survivors;
mod travel;
mod versions;
mod witness;

// This dependency only selects features, so cargo would report it as unused.
#[cfg(test)]
use afdg_test_features as _;
use afdg_types::planted;
use anyhow::{Result, ensure};
use clap::Parser;
use scenarios::Choices;
use std::{io::Write, process::ExitCode};

/// Simulates grids from seeds and looks for broken promises.
#[derive(Parser)]
#[command(name = "afdg-sim", version)]
pub struct Arguments {
    /// Number of seeds. A batch of 1000 or more fails unless it reaches every `sometimes!` mark
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first of them
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Simulate this seed alone and print its choices and what happens in it
    #[arg(long, conflicts_with_all = ["seeds", "first", "twice", "bugs"])]
    seed: Option<u64>,
    #[command(flatten)]
    choices: Choices,
    /// Simulate each seed twice and compare what happened
    #[arg(long)]
    twice: bool,
    /// Plant each bug, and look for it with a few seeds of its scenario
    #[arg(long, conflicts_with_all = ["twice", "seeds"])]
    bugs: bool,
    /// Plant this bug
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
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns `true` if all checks have passed.
fn run(arguments: &Arguments) -> Result<bool> {
    ensure!(
        planted::BUILT_IN,
        "the simulator needs debug assertions: build it with --profile sim instead of --release"
    );
    let bug = arguments.bug.as_deref().map(bugs::named).transpose()?;
    let seed = arguments.child.or(arguments.seed).unwrap_or(arguments.first);
    // Also for a batch, so that wrong choices are reported once.
    let plan = arguments.choices.plan_of(seed)?;
    if arguments.child.is_some() {
        child::report(seed, plan, bug)
    } else if arguments.seed.is_some() {
        child::replay(seed, plan, bug)
    } else if arguments.bugs {
        bugs::find_all(arguments)
    } else {
        Ok(batch::run(arguments, bug))
    }
}

/// Prints `text`. Ignores errors, because the reader may close the pipe.
fn say(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
    let _ = std::io::stdout().flush();
}

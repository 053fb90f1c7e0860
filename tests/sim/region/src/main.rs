//! Simulates one region without servers: the leader and the state machine, with random messages, delays, failures and
//! changes of leaders.
//!
//! This is much faster than simulating a whole grid, and reaches rare orders of events in seconds. Each run depends only
//! on its seed.

mod agents;
mod clients;
mod world;

use afdg_types::planted::{self, Bug};
use clap::Parser;
use std::{process::ExitCode, time::Instant};
use world::World;

/// Events of one run before it comes to rest.
const RUN_EVENTS: u64 = 20_000;

/// Simulates the leader and the state machine of one region.
#[derive(Parser)]
#[command(name = "afdg-region-sim", version)]
struct Arguments {
    /// Simulate at least this many events
    #[arg(long, default_value_t = 2_000_000)]
    events: u64,
    /// The seed of the first run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Plant this bug. The exit code is then 0 if it is found
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    /// Print every event
    #[arg(long)]
    verbose: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if !planted::BUILT_IN {
        eprintln!("the simulator needs debug assertions: build it with --profile sim instead of --release");
        return ExitCode::from(2);
    }
    if let Some(name) = &arguments.bug {
        let Some(bug) = Bug::ALL.iter().find(|bug| bug.name() == name) else {
            eprintln!("there is no bug '{name}'; 'afdg-sim --bug x' lists them");
            return ExitCode::from(2);
        };
        planted::plant(*bug);
    }
    let (started, mut events, mut seed) = (Instant::now(), 0, arguments.seed);
    let mut violation = None;
    while events < arguments.events && violation.is_none() {
        let mut world = World::new(seed, arguments.verbose);
        violation = world.run(RUN_EVENTS).err().map(|violation| format!("seed {seed}: {violation}"));
        events += world.events();
        seed += 1;
    }
    let seconds = started.elapsed().as_secs_f64();
    println!("{events} events in {seconds:.1} s, {:.0} per second", events as f64 / seconds);
    match (&violation, &arguments.bug) {
        (Some(violation), _) => println!("{violation}"),
        (None, Some(bug)) => println!("{bug} was not found"),
        (None, None) => {}
    }
    if violation.is_some() == arguments.bug.is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

//! Simulates one seed in a process of its own, and passes the result to the process that has started it.

use crate::{events::Events, plan::Plan, say, scenarios::Choices, simulation::Simulation};
use afdg_types::planted::{self, Bug};
use std::{
    collections::BTreeMap,
    process::{Command, Output, Stdio},
};

/// The result of a seed.
#[derive(Default)]
pub struct Told {
    pub digest: String,
    pub counts: BTreeMap<String, u64>,
    pub failures: Vec<String>,
}

/// Simulates a seed in a new process. Exits if there can be none, which says nothing about the seed.
pub fn run_seed(seed: u64, choices: &Choices, bug: Option<Bug>) -> Told {
    match start(seed, choices, bug) {
        Ok(output) => told(&output),
        Err(error) => {
            eprintln!("can't start a process for seed {seed}: {error}");
            std::process::exit(2);
        }
    }
}

fn start(seed: u64, choices: &Choices, bug: Option<Bug>) -> std::io::Result<Output> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(format!("--child={seed}")).args(choices.to_arguments());
    command.args(bug.map(|bug| format!("--bug={}", bug.name())));
    command.stdin(Stdio::null()).output()
}

fn told(output: &Output) -> Told {
    let mut told = Told::default();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        match line.split_once(' ') {
            Some(("digest", digest)) => told.digest = digest.to_owned(),
            Some(("count", rest)) => {
                if let Some((count, what)) = rest.split_once(' ') {
                    told.counts.insert(what.to_owned(), count.parse().unwrap_or(0));
                }
            }
            Some(("violation", what)) => told.failures.push(what.to_owned()),
            _ => {}
        }
    }
    if !output.status.success() || told.digest.is_empty() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().find(|line| line.contains("panicked")).unwrap_or_default();
        told.failures.push(format!("the process ended with {}: {last}", output.status));
    }
    told
}

/// Simulates one seed and prints the result for the parent process.
pub fn report(seed: u64, plan: Plan, bug: Option<Bug>) -> ! {
    let events = simulate(seed, plan, bug, false);
    let mut said = format!("digest {:032x}\n", events.digest());
    for (what, count) in events.counts() {
        said.push_str(&format!("count {count} {what}\n"));
    }
    for violation in events.violations() {
        said.push_str(&format!("violation {}\n", violation.replace('\n', " ")));
    }
    say(&said);
    // Exit without running the simulation's destructors: they can't add to the result.
    std::process::exit(0);
}

/// Simulates one seed and prints all that happens.
pub fn replay(seed: u64, plan: Plan, bug: Option<Bug>) -> ! {
    say(&plan.to_string());
    let events = simulate(seed, plan, bug, true);
    let mut said = String::new();
    for line in events.take_lines() {
        said.push_str(&line);
        said.push('\n');
    }
    for (what, count) in events.counts() {
        said.push_str(&format!("{count:>10} {what}\n"));
    }
    let violations = events.violations();
    for violation in &violations {
        said.push_str(&format!("VIOLATION {violation}\n"));
    }
    said.push_str(&format!(
        "seed {seed}: digest {:032x}, {} violations\n",
        events.digest(),
        violations.len()
    ));
    say(&said);
    std::process::exit(i32::from(!violations.is_empty()));
}

fn simulate(seed: u64, plan: Plan, bug: Option<Bug>, keep: bool) -> Events {
    let events = Events::new(keep);
    let marked = events.clone();
    planted::begin_simulation(move |mark| marked.count(mark));
    if let Some(bug) = bug {
        planted::plant(bug);
    }
    if let Ok(filter) = std::env::var("AFDG_SIM_LOG") {
        let filter = tracing_subscriber::EnvFilter::new(filter);
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();
    }
    crate::determinism::begin(seed);
    let told = events.clone();
    // Run on a new thread. A thread draws some random values at their first use, for example the keys of its
    // hash maps, and the current thread may have done so before `begin`.
    let simulation = std::thread::Builder::new().stack_size(64 << 20);
    let ended = simulation.spawn(move || Simulation::new(seed, plan, events).run());
    if ended.map(|thread| thread.join().is_err()).unwrap_or(true) {
        told.violation("the simulator", format_args!("it panicked"));
    }
    told
}

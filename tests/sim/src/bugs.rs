//! Proves that any few seeds of a scenario find its planted bugs.

use crate::{
    Arguments,
    batch::in_parallel,
    child::run_seed,
    say,
    scenarios::{Choices, KNOWN},
};
use afdg_types::planted::Bug;
use anyhow::{Context, Result, bail};
use std::sync::atomic::{AtomicBool, Ordering};

/// Number of seeds within which a planted bug has to be found, unless its scenario says otherwise.
const TRIES_MAX: u64 = 5;

pub fn named(name: &str) -> Result<Bug> {
    let describe = |bug: &Bug| format!("\n  {:<28} {}", bug.name(), bug.words().trim());
    let all = || Bug::ALL.iter().map(describe).collect::<String>();
    let bug = Bug::ALL.iter().find(|bug| bug.name() == name);
    bug.copied().with_context(|| format!("there is no bug '{name}'; there are:{}", all()))
}

/// Looks for the bugs of the chosen scenario, or of all. Returns `true` if each one is found.
pub fn find_all(arguments: &Arguments) -> Result<bool> {
    let is_chosen = |name: &String| arguments.choices.scenario.as_ref().is_none_or(|chosen| chosen == name);
    let mut searches = Vec::new();
    for (name, scenario) in KNOWN.scenarios.iter().filter(|(name, _)| is_chosen(name)) {
        for bug in &scenario.finds {
            searches
                .push((named(bug)?, Choices { scenario: Some(name.clone()), ..arguments.choices.clone() }));
        }
    }
    let are_found = AtomicBool::new(true);
    in_parallel(arguments, 0..searches.len() as u64, |number| {
        let (bug, choices) = &searches[number as usize];
        let found = find(*bug, choices, arguments.first);
        are_found.fetch_and(found.is_ok(), Ordering::Relaxed);
        say(&format!("{:<28} {}\n", bug.name(), found.unwrap_or_else(|error| format!("NOT FOUND: {error}"))));
    });
    for (check, bugs) in KNOWN.checks.iter().filter(|_| arguments.choices.scenario.is_none()) {
        say(&format!("left to '{check}': {}\n", bugs.join(", ")));
    }
    Ok(are_found.into_inner())
}

/// Describes the first seed that fails with the bug. It counts only if it passes without it.
fn find(bug: Bug, choices: &Choices, first: u64) -> Result<String> {
    let scenario = choices.scenario_of(first).unwrap_or_default();
    let tries_max = KNOWN.scenarios.get(scenario).and_then(|known| known.tries).unwrap_or(TRIES_MAX);
    for (seed, tries) in (first..).zip(1..=tries_max) {
        let Some(failure) = run_seed(seed, choices, Some(bug)).failures.into_iter().next() else { continue };
        if let Some(other) = run_seed(seed, choices, None).failures.first() {
            bail!("seed {seed} of '{scenario}' fails without it: {other}");
        }
        return Ok(format!("try {tries}: {failure:.110}"));
    }
    bail!("{tries_max} seeds of '{scenario}' from {first} on miss it; sharpen the scenario")
}

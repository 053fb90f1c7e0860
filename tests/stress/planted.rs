//! The option with which a check proves that it finds a planted bug.

use crate::power::EXIT_VIOLATION;
use afdg_types::planted::{self, Bug};
use clap::Args;
use std::{io::Write, process::ExitCode};

#[derive(Debug, Args)]
pub struct BugOption {
    /// Plants this bug, and exits with 0 only if it is found. Needs a development build.
    #[arg(long, value_parser = parse_bug)]
    bug: Option<Bug>,
}

impl BugOption {
    pub fn plant(&self) {
        self.bug.into_iter().for_each(planted::plant);
    }

    /// Prints the summary of a check, or its violation.
    pub fn report(&self, checked: anyhow::Result<String>) -> ExitCode {
        let is_expected = match &checked {
            Ok(_) => self.bug.is_none(),
            Err(error) => self.bug.is_some_and(|bug| can_cause(bug, &format!("{error:#}"))),
        };
        let line = match (checked, self.bug) {
            (Ok(summary), None) => summary,
            (Ok(summary), Some(bug)) => format!("{} was NOT FOUND: {summary}", bug.name()),
            (Err(error), Some(bug)) if is_expected => format!("{} was found: {error:#}", bug.name()),
            (Err(error), _) => format!("VIOLATION: {error:#}"),
        };
        let _ = writeln!(std::io::stdout(), "{line}");
        if is_expected { ExitCode::SUCCESS } else { EXIT_VIOLATION.into() }
    }
}

/// Returns `false` for a violation that must have another cause than the planted bug.
fn can_cause(bug: Bug, violation: &str) -> bool {
    match bug {
        Bug::AnySumAdopted => violation.contains("went unnoticed"),
        Bug::DamagedStoreOpened => !violation.contains("BlockLost"),
        Bug::MissingSlotsServed => violation.contains("without their rows"),
        _ => true,
    }
}

fn parse_bug(name: &str) -> Result<Bug, &'static str> {
    if !planted::BUILT_IN {
        return Err("this build has no planted bugs");
    }
    Bug::ALL.iter().find(|bug| bug.name() == name).copied().ok_or("there is no such bug")
}

//! The command line.

use crate::chaos::nemesis::Kind;
use clap::Args;
use std::{path::PathBuf, time::Duration};

/// Injects faults into a grid of real processes while clients call it, and checks that the histories of the
/// calls are linearizable. Exits with 0 only without a violation.
#[derive(Clone, Debug, Args)]
pub struct Arguments {
    /// How long faults are injected, in minutes. Startup, last reads and checks take additional time.
    #[arg(long, default_value_t = 2.0)]
    minutes: f64,
    /// Seed of the random faults and calls. Their timing still differs between runs.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The kinds of faults to inject, separated by commas. By default, all that are possible here.
    #[arg(long, value_delimiter = ',')]
    pub nemesis: Vec<Kind>,
    /// Request no splits and merges.
    #[arg(long)]
    pub no_shifts: bool,
    /// Start with 6 regions and use frequent checkpoints instead of a cluster's default settings. An unoptimized build needs this.
    #[arg(long)]
    pub small: bool,
    /// The folder for reports, and for the grid's files during the run.
    #[arg(long, default_value = "target/chaos")]
    pub report: PathBuf,
    /// The program `afdg`. By default, the one in this program's folder, which is built if necessary.
    #[arg(long)]
    pub afdg: Option<PathBuf>,
    /// An interpreter with the package `afdg`. By default `python3`, and if that lacks it, the agents in Python are left
    /// out and reported.
    #[arg(long)]
    pub python: Option<PathBuf>,
}

impl Arguments {
    pub fn duration(&self) -> Duration {
        Duration::try_from_secs_f64(self.minutes * 60.0).unwrap_or_default()
    }
}

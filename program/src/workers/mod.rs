//! Agents in Python and TypeScript as part of a program: their command-line options, and a region node that hosts them.
//! `afdg-worker` has the workers themselves.

mod arguments;
mod metrics;
mod run;

pub use arguments::{WorkerArgs, WorkerFiles};
pub(crate) use run::start;
pub use run::{check_with, serve};

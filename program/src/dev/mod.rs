//! A development grid as a process, for `afdg dev` and for authors' programs. `afdg-dev-grid` contains the grid
//! itself. This module adds the options, the output, the ready file, the handling of signals, and the reload of workers.

mod arguments;
mod banner;
mod earlier_data;
mod example;
mod ready;
mod reload;
mod run;
mod sources;

pub use arguments::DevArgs;
pub use ready::{Ready, Server};
use run::tell;
pub use run::{failure, run, stdin_closed};

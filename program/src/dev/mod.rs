//! A development grid as a process, for `afdg dev` and for authors' programs. `afdg-dev-grid` contains the grid
//! itself. This module adds the options, the output, the ready file and the handling of signals.

mod arguments;
mod banner;
mod earlier_data;
mod ready;
mod run;

pub use arguments::DevArgs;
pub use ready::{Ready, Server};
pub use run::{failure, run, stdin_closed};

//! Grids in other processes of the program `afdg`, on the loopback interface, for benchmarks and tests.

mod child;
mod grid;
mod options;
mod process;

pub use child::ChildGrid;
pub use grid::{Place, ProcessGrid, READY_LIMIT};
pub use options::{Options, Server};
pub use process::{Process, UNTIL_STDIN_CLOSES};

//! Runs agents in Python and TypeScript. Their handlers run in *workers*, which are child processes of the region node.
//!
//! A worker only asks for operations. The turn's [`Context`](afdg_agent::Context) executes them, so this crate has no rules
//! of its own for data, calls or waits. `protocol.md` describes the messages.
//!
//! | module | job |
//! | --- | --- |
//! | `workers`, `program` | the [`AgentHost`](afdg_agent::host::AgentHost), and one loaded version of the author's files |
//! | `pool`, `supervisor`, `process` | keep enough workers running, watch one, start and end one |
//! | `release`, `budget` | the environment and the memory of the workers of deployed code |
//! | `losses` | where a turn runs again after it has lost its worker |
//! | `worker`, `link` | a worker's capacity, and the frames on its socket |
//! | `handler`, `round`, `actions` | one run of a handler, its operations and its actions |
//! | `attached`, `twin` | a test as the worker, and its second run of each turn |

mod actions;
mod attached;
mod budget;
mod checks;
mod dotenv;
mod errors;
mod family;
mod handler;
mod items;
mod link;
mod log;
mod losses;
mod options;
mod placement;
mod pool;
mod process;
mod program;
mod release;
mod round;
mod seats;
mod stats;
mod supervisor;
mod suspects;
pub mod test_grid;
mod twin;
mod worker;
mod workers;

pub use errors::WorkerError;
pub use options::WorkerOptions;
pub use process::describe;
pub use stats::WorkerStats;
pub use workers::{Reloaded, Workers};
#[doc(hidden)] // For `afdg-program` and `afdg-cli`.
pub use {
    budget::MemoryBudget,
    process::{interpreters, rehearse},
    release::ReleaseSetup,
};

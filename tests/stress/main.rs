//! Tests of real processes under faults and load, which take minutes or hours. See docs/internals/testing.md.

mod chaos;
mod console_node;
mod node;
mod overload;
mod planted;
mod power;
mod python;
mod shifts;
mod soak;

use clap::Parser;
use std::process::ExitCode;

/// Tests grids of real processes under faults and load.
#[derive(Debug, Parser)]
#[command(name = "afdg-stress")]
enum Tool {
    Chaos(chaos::Arguments),
    Power(power::Arguments),
    Storage(power::storage::Arguments),
    Shifts(shifts::Arguments),
    Overload(overload::Arguments),
    Soak(soak::Arguments),
}

#[tokio::main]
async fn main() -> ExitCode {
    // Region nodes with the agents of tests are processes of this program too.
    if console_node::is_selected() {
        return console_node::run().await;
    }
    if node::is_region_node() {
        return node::run().await;
    }
    match Tool::parse() {
        Tool::Chaos(arguments) => chaos::main(arguments).await,
        Tool::Power(arguments) => power::main(arguments).await,
        Tool::Storage(arguments) => power::storage::main(arguments).await,
        Tool::Shifts(arguments) => shifts::main(&arguments),
        Tool::Overload(arguments) => overload::main(arguments).await,
        Tool::Soak(arguments) => soak::main(arguments).await,
    }
}

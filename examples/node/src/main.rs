//! A program that hosts your own agents, here the example counters. `cargo run` starts a development grid. With
//! `--config FILE`, the program is a region node; the folder `config` has the files of a minimal cluster.

use afdg_agent::NativeHost;
use afdg_example_counter::{counter, fanout};
use std::process::ExitCode;

fn main() -> ExitCode {
    afdg_program::run(NativeHost::new().with(counter()).with(fanout()))
}

//! `cargo run` starts a development grid. With `--config FILE`, this program is a region node.

use afdg_agent::NativeHost;
use agents::cart;
use std::process::ExitCode;

fn main() -> ExitCode {
    afdg_program::run(NativeHost::new().with(cart::cart()))
}

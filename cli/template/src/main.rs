//! `cargo run` starts a development grid. With `--config FILE`, this program is a region node.

mod cart;
#[cfg(test)]
mod tests;

/// The code that `build.rs` generates from `proto/cart.proto`.
mod v1 {
    afdg_agent::include_agent!("{{package}}");
}

use afdg_agent::NativeHost;
use std::process::ExitCode;

fn main() -> ExitCode {
    afdg_program::run(NativeHost::new().with(cart::cart()))
}

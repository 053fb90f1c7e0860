//! `afdg-conformance`: the Rust agents of the conformance suite, in a program that also starts the workers of the others.
//!
//! See `README.md` in this folder.

mod actions;
mod agents;
mod flows;
mod hooks;
mod interpreter;
mod promises;
mod writers;

/// The package of the agents that the end-to-end tests also have in Python and TypeScript.
#[allow(dead_code)]
mod rust_v1 {
    afdg_agent::include_agent!("rust.v1");
}

/// The package `conformance.v1`. Scripts name their receivers as texts, so the generated callers are not used.
#[allow(dead_code)]
mod v1 {
    afdg_agent::include_agent!("conformance.v1");
}

use afdg_agent::NativeHost;
use std::process::ExitCode;

fn main() -> ExitCode {
    let letter = std::env::var("CONFORMANCE_RUST").unwrap_or_default();
    let types = agents::types(&letter)
        .into_iter()
        .chain(flows::types())
        .chain(hooks::types())
        .chain(writers::types());
    afdg_program::run(types.fold(NativeHost::new(), NativeHost::with))
}

//! The `main` function of a program that hosts agents.
//!
//! ```no_run
//! # use afdg_example_bank::account;
//! use afdg_agent::NativeHost;
//! use std::process::ExitCode;
//!
//! fn main() -> ExitCode {
//!     afdg_program::run(NativeHost::new().with(account()))
//! }
//! ```
//!
//! | command | runs |
//! | --- | --- |
//! | `cargo run`, or `PROGRAM --dev` | a development grid with these agents. It has the options of `afdg dev` |
//! | `PROGRAM --config FILE` | a region node of a cluster. It has the settings of `afdg server region-node` |
//! | `PROGRAM` | nothing: it fails, so that a server without its arguments never becomes a development grid |
//!
//! In both modes, `--worker FILE` adds the agents of a file in Python or TypeScript.
//!
//! This crate sets the global allocator to mimalloc.

#![warn(missing_docs)]

#[doc(hidden)] // For `afdg-cli`.
pub mod apps;
mod command_line;
pub mod dev;
mod run;
pub mod workers;

pub use run::{run, serve};

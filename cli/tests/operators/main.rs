//! The program `afdg` against a development grid that this process runs.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

mod activity;
mod afdg;
mod agents;
mod dead_letters;
mod new_project;
mod repeats;
mod schedules;

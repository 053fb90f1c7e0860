//! Fail points in real processes. A region node aborts before or after each durable step of calls, sends,
//! outboxes, schedules, dead letters, actions and promises. Another node takes over, and the agents' data must show that every
//! message has taken effect once, in order.
//!
//! `before-STEP` is before the step is proposed. `after-STEP` is after it is applied, and before anything is sent. Not covered
//! are crashes within a step, two crashes in a row, the expiry of ids, and a reply that is sent before its commit.
//!
//! The region nodes run this program too, because they host agents of the tests and sometimes need a wrong
//! clock. Therefore the test has its own `main`. Its arguments select cases by parts of their names:
//! `cargo test -p afdg-cli --test fail_points -- before-accept`.
//!
//! In builds with debug assertions, `AFDG_FAIL_POINTS=before-accept:bank.v1.Account/alice` enables a point. The agent is
//! optional, and commas separate points.

mod arena;
mod cases;
mod clients;
mod node;
mod outside;
mod run;

use afdg_region_node::fail_points;
use afdg_runtime::process;
use std::{io::Write, process::ExitCode};

const AFDG: &str = env!("CARGO_BIN_EXE_afdg");

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let program = async {
        match arguments.first().map(String::as_str) {
            Some("--config") => node::run(arguments.get(1)).await,
            _ => tests(&arguments).await,
        }
    };
    let ended =
        process::runtime(true).map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(program));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tell(&format!("error: {error:?}"));
            ExitCode::FAILURE
        }
    }
}

async fn tests(arguments: &[String]) -> anyhow::Result<()> {
    let wanted: Vec<&String> = arguments.iter().filter(|argument| !argument.starts_with('-')).collect();
    let mut cases = cases::all();
    cases.retain(|case| wanted.is_empty() || wanted.iter().any(|part| case.to_string().contains(*part)));
    if arguments.iter().any(|argument| argument == "--list") {
        cases.iter().for_each(|case| report(&format!("{case}: test")));
        return Ok(());
    }
    if !fail_points::BUILT_IN {
        tell(
            "fail points: none of the cases runs, for this build has no fail points (debug assertions are off)",
        );
        return Ok(());
    }
    run::all(cases).await
}

/// Prints a result to standard output, like the harness of other tests. Ignores write errors.
fn report(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Prints progress to standard error. Ignores write errors.
fn tell(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

//! `afdg doctor`: finds out why a grid can't be reached or is impaired, and gives advice.

mod certificates;
mod connection;
mod grid;
mod report;

use crate::{
    arguments::{EndpointArgs, OutputArgs, duration},
    context::Target,
    output::Output,
};
use afdg_runtime::process;
use clap::Args;
use report::{Check, Report};
use std::time::Duration;

#[derive(Args, Debug)]
#[command(after_help = "Checks the way from this machine to an extension, then the servers' reports
about each other. Changes nothing. The exit code is 1 if there is a problem,
and 0 if there are only warnings.

Examples:
  afdg doctor
  afdg doctor --context prod -o json")]
pub struct DoctorArgs {
    /// Time limit of each check
    #[arg(long, default_value = "10s", value_parser = duration, allow_hyphen_values = true)]
    timeout: Duration,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: DoctorArgs, output: &mut Output) -> anyhow::Result<u8> {
    let mut report = Report::default();
    match Target::of(&args.endpoint) {
        Ok(target) => {
            if connection::check(&target, args.timeout, &mut report).await.is_some() {
                grid::check(&target, args.timeout, &mut report).await;
            }
        }
        Err(error) => report.problem(Check::Settings, format!("{error:#}"), "See 'afdg context --help'."),
    }
    let code = if report.is_healthy() { process::EXIT_OK } else { process::EXIT_FAILED };
    report.print(args.output.output, output)?;
    Ok(code)
}

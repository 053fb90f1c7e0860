//! The steps that measurements such as `--topics` and `--http` share. Each fails at the first failed request.

use super::{
    BenchArgs, Plan, Transport, WARM_UP_MS,
    cpu::{self, Servers},
    grid::Grid,
    one_run,
    recorder::{Recorder, Run, Window},
    unary::one_call,
    workload::{Targets, WorkloadKind},
};
use crate::{client::Client, failure::tell};
use anyhow::{Context, ensure};
use futures::future::try_join_all;
use std::time::{Duration, Instant};
use tonic::client::Grpc;

/// The actor in the audit log.
pub const ACTOR: &str = "afdg bench";
/// The reason in the audit log.
pub const REASON: &str = "a measurement";
/// Pause before each request to an idle grid. It is long enough for a read to reach its partition.
pub const IDLE_PAUSE: Duration = Duration::from_millis(2);
/// Rounds with one run of each of two kinds. Neighbouring runs are compared, because the speed of a machine drifts. An even
/// number, so that each kind can run first equally often.
pub const ROUNDS: usize = 8;
/// The highest load of the default runs.
const BUSY_IN_FLIGHT_DEFAULT: usize = 256;

/// Runs `workers` loops at the same time. Each gets its number and the window.
pub async fn measure<F: Future<Output = anyhow::Result<Recorder>>>(
    name: &'static str,
    workers: u64,
    seconds: u64,
    servers: Servers,
    work: impl Fn(u64, Window) -> F,
) -> anyhow::Result<Run> {
    let window = Window::after(Duration::from_millis(WARM_UP_MS), Duration::from_secs(seconds));
    let cpu = tokio::spawn(cpu::over(window, servers));
    let recorders = try_join_all((1..=workers).map(|number| work(number, window))).await;
    let mut all = Recorder::new(window);
    for recorder in recorders.with_context(|| format!("the run '{name}' failed"))? {
        all.merge(recorder);
    }
    report(all.into_run(name, Transport::Unary.name(), workers as usize, cpu.await?.unwrap_or_default()))
}

/// Prints the progress. Fails if the run is invalid.
pub fn report(run: Run) -> anyhow::Result<Run> {
    ensure!(run.valid, run.summary());
    tell(run.summary());
    Ok(run)
}

/// Measures updates of one agent, each after [`IDLE_PAUSE`].
pub async fn update_idly(client: &Client, window: Window) -> anyhow::Result<Recorder> {
    let (mut recorder, mut grpc) = (Recorder::new(window), Grpc::new(client.identified()));
    let mut targets = Targets::of(WorkloadKind::Hot, 1, 0);
    let path = targets.path()?;
    while Instant::now() < window.end {
        tokio::time::sleep(IDLE_PAUSE).await;
        let sent = Instant::now();
        one_call(&mut grpc, targets.next_message(), &path, false).await?;
        recorder.answered(sent, Instant::now());
    }
    Ok(recorder)
}

/// Measures updates of the first `agents` counters under load.
pub async fn update_busily(
    client: &Client,
    args: &BenchArgs,
    agents: u64,
    grid: &Grid,
) -> anyhow::Result<Run> {
    let plan = Plan {
        workload: WorkloadKind::Update,
        transport: args.transport.unwrap_or(Transport::Pipe),
        in_flight: args.in_flight.unwrap_or(BUSY_IN_FLIGHT_DEFAULT),
        baseline: None,
    };
    report(one_run(client, &plan, agents, args, grid.servers()).await?)
}

/// Sorts `values`, which must not be empty, and returns their median.
pub fn sort_to_median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}

/// Describes the spread of sorted ratios.
pub fn spread([lowest, .., highest]: [f64; ROUNDS]) -> String {
    format!("{lowest:.2} to {highest:.2} in {ROUNDS} rounds")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_value_or_the_mean_of_two() {
        assert_eq!(sort_to_median(&mut [7.0]), 7.0);
        assert_eq!(sort_to_median(&mut [9.0, 1.0, 2.0]), 2.0);
        assert_eq!(sort_to_median(&mut [4.0, 9.0, 1.0, 2.0]), 3.0);
    }
}

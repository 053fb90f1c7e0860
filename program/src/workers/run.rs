//! The life of workers in a region node and in a type check.

use super::metrics;
use afdg_agent::host::AgentHost;
use afdg_process::{End, ProcessError, ProcessSettings, SettingsError};
use afdg_region_node::{
    RegionNodeConfig,
    process::{self as region_node, HostWatch},
};
use afdg_worker::{WorkerOptions, Workers};
use std::sync::Arc;

/// Runs a region node with the `native` agents, and with those of workers if there are `options`.
///
/// The workers start first, so the node neither registers nor becomes ready without them. They stop after the node's
/// drain, which needs them for the turns in flight.
pub async fn serve(
    config: RegionNodeConfig,
    process: &ProcessSettings,
    options: Option<WorkerOptions>,
    native: Arc<dyn AgentHost>,
) -> Result<(), ProcessError> {
    let Some(options) = options else { return region_node::serve(config, process, native).await };
    let Some((end, started)) = End::listen()?.unless_signalled(start(options, native)).await else {
        return Ok(());
    };
    let workers = started?;
    let (failing, measured, counted) = (workers.clone(), workers.clone(), workers.clone());
    let watch = HostWatch {
        failed: Box::pin(async move { failing.failed().await }),
        metrics: Arc::new(move |registry| metrics::put(registry, &measured.stats())),
        workers: Arc::new(move || {
            let stats = counted.stats();
            (u32::try_from(stats.running).unwrap_or(u32::MAX), stats.memory_bytes)
        }),
    };
    let ended = region_node::serve_watched(end, config, process, Arc::new(workers.clone()), watch).await;
    workers.stop().await;
    ended
}

/// Runs `check` with a host of the `native` agents and, if there are `options`, of one worker for each file.
pub async fn check_with<F: Future>(
    options: Option<WorkerOptions>,
    native: Arc<dyn AgentHost>,
    check: impl FnOnce(Arc<dyn AgentHost>) -> F,
) -> Result<F::Output, SettingsError> {
    let Some(options) = options else { return Ok(check(native).await) };
    let workers = start(WorkerOptions { count: 1, runs_hooks: false, ..options }, native).await?;
    let checked = check(Arc::new(workers.clone())).await;
    workers.stop().await;
    Ok(checked)
}

/// Starts workers. An error has the exit code of invalid files, because the author has to correct the code or its
/// environment.
pub(crate) async fn start(
    options: WorkerOptions,
    native: Arc<dyn AgentHost>,
) -> Result<Workers, SettingsError> {
    Box::pin(Workers::start(options, native)).await.map_err(|error| SettingsError(error.to_string()))
}

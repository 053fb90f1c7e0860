//! The life of workers in a region node and in a type check.

use super::{arguments::default_hang, metrics};
use crate::apps::Loader;
use afdg_agent::host::AgentHost;
use afdg_process::{End, ProcessError, ProcessSettings, SettingsError};
use afdg_region_node::{
    RegionNodeConfig,
    process::{self as region_node, HostWatch},
};
use afdg_types::Role;
use afdg_worker::{WorkerOptions, WorkerStats, Workers};
use futures::future::OptionFuture;
use std::sync::Arc;

/// Runs a region node with the `native` agents, and with those of workers if there are `options`. With the setting
/// `deploy_keys`, it also runs the releases of apps.
///
/// The workers start first, so the node neither registers nor becomes ready without them. They stop after the node's
/// drain, which needs them for the turns in flight.
pub async fn serve(
    config: RegionNodeConfig,
    process: &ProcessSettings,
    options: Option<WorkerOptions>,
    native: Arc<dyn AgentHost>,
) -> Result<(), ProcessError> {
    if options.is_none() && process.apps.is_none() {
        return region_node::serve(config, process, native).await;
    }
    let hang = options.as_ref().map_or_else(default_hang, |options| Ok(options.hang))?;
    let starting = OptionFuture::from(options.map(|options| start(options, Arc::clone(&native))));
    let Some((end, started)) = End::listen()?.unless_signalled(starting).await else { return Ok(()) };
    let workers = started.transpose()?;
    let host = workers.clone().map_or(native, |workers| Arc::new(workers));
    let ended = match &process.apps {
        None => region_node::serve_watched(end, config, process, host, watch(workers.clone(), None)).await,
        Some(settings) => {
            let world = process.world(Role::RegionNode)?;
            let loader = Arc::new(Loader::open(settings, &config.folder, hang, &world.reloads)?);
            let watch = watch(workers.clone(), Some(Arc::clone(&loader)));
            region_node::serve_with_apps(end, config, (process, world), (host, loader), watch).await
        }
    };
    OptionFuture::from(workers.as_ref().map(Workers::stop)).await;
    ended
}

/// Only the failure of the node's `own` workers stops it.
fn watch(own: Option<Workers>, loader: Option<Arc<Loader>>) -> HostWatch {
    let failed = match own.clone() {
        Some(own) => Box::pin(async move { own.failed().await }),
        None => HostWatch::default().failed,
    };
    let measured = move || {
        let of_releases =
            loader.iter().flat_map(|loader| loader.stats()).map(|(name, stats)| (Some(name), stats));
        Vec::from_iter(own.iter().map(|own| (None, own.stats())).chain(of_releases))
    };
    let counted = measured.clone();
    HostWatch {
        failed,
        metrics: Arc::new(move |registry| metrics::put(registry, &measured())),
        workers: Arc::new(move || {
            let add = |(count, bytes): (u32, u64), (_, stats): (_, WorkerStats)| {
                (
                    count.saturating_add(u32::try_from(stats.running).unwrap_or(u32::MAX)),
                    bytes + stats.memory_bytes,
                )
            };
            counted().into_iter().fold((0, 0), add)
        }),
    }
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

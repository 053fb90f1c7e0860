//! The life of a server process: start, run until a signal or a failure, drain.

use super::{Configuration, agents::ExampleArgs, health::Health};
use afdg_catalog::{CatalogConfig, CatalogServer, HostError};
use afdg_extension::{ExtensionConfig, ExtensionServer};
use afdg_process::{End, ProcessError, ProcessSettings, SettingsError, TraceExport};
use afdg_program::workers::{self, WorkerArgs};
use afdg_runtime::World;
use afdg_types::Role;

pub(super) async fn serve(
    configuration: Configuration,
    process: ProcessSettings,
    examples: ExampleArgs,
    workers: WorkerArgs,
) -> Result<(), ProcessError> {
    process.prepare_process()?;
    match configuration {
        Configuration::Catalog(config) => catalog(config, &process).await,
        Configuration::RegionNode(config) => {
            let host = examples.host(workers.has_files() || process.apps.is_some());
            workers::serve(config, &process, workers.options()?, host).await
        }
        Configuration::Extension(config) => extension(config, &process).await,
    }
}

async fn catalog(config: CatalogConfig, process: &ProcessSettings) -> Result<(), ProcessError> {
    let (end, world) = (End::listen()?, process.world(Role::Catalog)?);
    let server = CatalogServer::start(config, world.clone()).await.map_err(|error| match error {
        HostError::Config(error) => SettingsError(error.to_string()).into(),
        other => ProcessError::server(other),
    })?;
    let _health = match &process.health_listen {
        Some(address) => Some(Health::serve(address, &world, server.readiness(), server.measure()).await?),
        None => None,
    };
    let end = end.wait(server.failed()).await;
    drained(server.drain().await);
    end
}

async fn extension(config: ExtensionConfig, process: &ProcessSettings) -> Result<(), ProcessError> {
    let (end, world) = (End::listen()?, process.world(Role::Extension)?);
    let traces = TraceExport::start(&process.traces, Role::Extension.name(), &config.name)?;
    let world = World { tracer: traces.tracer(), ..world };
    let server = ExtensionServer::start(config, world).await.map_err(ProcessError::server)?;
    let end = end.wait(server.failed()).await;
    drained(server.drain().await);
    traces.finish().await;
    end
}

fn drained(in_time: bool) {
    if !in_time {
        tracing::warn!("some tasks did not finish in time");
    }
}

//! The life of the process: settings, start, run until a signal or a failure, drain.

use super::{command_line::config_file, resolve};
use crate::{
    RegionNodeConfig, RegionNodeServer,
    apps::{NoLoader, ReleaseLoader},
    server::metrics::{HostMetrics, HostWorkers},
    type_check,
};
use afdg_agent::host::AgentHost;
use afdg_process::{End, ProcessError, ProcessSettings, Settings, SettingsError, TraceExport, read_file};
use afdg_runtime::{World, process};
use afdg_types::Role;
use futures::future::BoxFuture;
use std::{path::Path, process::ExitCode, sync::Arc};

/// Runs a region node that hosts `agents`, and returns the exit code of the process.
///
/// Reads its settings from `--config FILE` and the environment. Settings and exit codes are those of
/// `afdg server region-node`. The program also answers `afdg type check --program`.
pub async fn run(agents: impl AgentHost) -> ExitCode {
    match Box::pin(try_run(Arc::new(agents))).await {
        Ok(()) => process::exit(process::EXIT_OK),
        Err(error) => error.report(),
    }
}

/// Like [`run`], but returns the error instead of printing it.
pub async fn try_run(agents: Arc<dyn AgentHost>) -> Result<(), ProcessError> {
    match begin_as_asked()? {
        Some((config, process)) => serve(config, &process, agents).await,
        None => check_types(agents).await,
    }
}

/// Calls [`begin`] with the file on the command line. Returns `None` if that asks for [`check_types`].
#[doc(hidden)] // For `afdg-program`.
pub fn begin_as_asked() -> Result<Option<(RegionNodeConfig, ProcessSettings)>, ProcessError> {
    if std::env::args_os().nth(1).is_some_and(|argument| argument == type_check::ARGUMENT) {
        return Ok(None);
    }
    Ok(Some(begin(&config_file(std::env::args_os())?)?))
}

/// Answers `afdg type check --program` on standard input and output.
pub async fn check_types(agents: Arc<dyn AgentHost>) -> Result<(), ProcessError> {
    let check = move || type_check::serve(agents.as_ref(), std::io::stdin(), std::io::stdout());
    tokio::task::spawn_blocking(check).await.map_err(ProcessError::server)?.map_err(ProcessError::server)
}

/// Reads the settings from `file` and the environment, and starts the log.
pub fn begin(file: &Path) -> Result<(RegionNodeConfig, ProcessSettings), SettingsError> {
    let environment = |name: &str| std::env::var(name).ok();
    let (config, process) = resolve(read_file(file)?, &mut Settings::new(file, &environment))?;
    process.prepare_process()?;
    Ok((config, process))
}

/// Runs a region node until a signal arrives or the node fails, then drains it.
pub async fn serve(
    config: RegionNodeConfig,
    process: &ProcessSettings,
    agents: Arc<dyn AgentHost>,
) -> Result<(), ProcessError> {
    serve_watched(End::listen()?, config, process, agents, HostWatch::default()).await
}

/// The failure signal and the metrics of an agent host, such as one with child processes.
pub struct HostWatch {
    /// Resolves with the reason if the host can't continue. The node then drains, and ends as a failed server.
    pub failed: BoxFuture<'static, String>,
    /// Adds the host's metrics to those of the node.
    pub metrics: HostMetrics,
    pub workers: HostWorkers,
}

impl Default for HostWatch {
    fn default() -> Self {
        Self {
            failed: Box::pin(std::future::pending()),
            metrics: Arc::new(|_| ()),
            workers: Arc::new(|| (0, 0)),
        }
    }
}

/// Like [`serve`], for a program that has started its host after it has created `end`.
pub async fn serve_watched(
    end: End,
    config: RegionNodeConfig,
    process: &ProcessSettings,
    agents: Arc<dyn AgentHost>,
    watch: HostWatch,
) -> Result<(), ProcessError> {
    if process.apps.is_some() {
        let text = "'deploy_keys' needs a program whose main function calls afdg_program::run";
        return Err(SettingsError(text.to_owned()).into());
    }
    serve_with_apps(
        end,
        config,
        (process, process.world(Role::RegionNode)?),
        (agents, Arc::new(NoLoader)),
        watch,
    )
    .await
}

/// Like [`serve_watched`], for a node that also runs the releases of apps.
#[doc(hidden)] // For `afdg-program`.
pub async fn serve_with_apps(
    end: End,
    config: RegionNodeConfig,
    (process, world): (&ProcessSettings, World),
    code: (Arc<dyn AgentHost>, Arc<dyn ReleaseLoader>),
    watch: HostWatch,
) -> Result<(), ProcessError> {
    let traces = TraceExport::start(&process.traces, Role::RegionNode.name(), &config.name)?;
    let world = World { tracer: traces.tracer(), ..world };
    let stop_wait = config.stop_wait;
    let starting = RegionNodeServer::start_measured(config, world, code, (watch.metrics, watch.workers));
    let node = starting.await.map_err(ProcessError::server)?;
    let mut host_failed = watch.failed;
    let mut failed = async || {
        tokio::select! {
            why = node.failed() => why,
            why = &mut host_failed => why,
        }
    };
    let end = end.wait(failed()).await;
    if end.is_ok() {
        tokio::select! {
            () = node.await_permission_to_stop(stop_wait) => {}
            why = failed() => tracing::error!(why, "the node can't continue until it may stop"),
        }
    }
    // Transfers leadership, but does not change the regions' membership: the node may come back.
    node.drain().await;
    traces.finish().await;
    end
}

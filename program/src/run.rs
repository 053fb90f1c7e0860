//! Runs the program in the mode that its command line selects.

use crate::{
    command_line::{Mode, NodeLine},
    dev, workers,
};
use afdg_agent::host::AgentHost;
use afdg_process::ProcessError;
use afdg_region_node::process as region_node;
use futures::future::LocalBoxFuture;
use std::{process::ExitCode, sync::Arc};

/// Runs a development grid or a region node that hosts `agents`, and returns the exit code of the process.
///
/// # Panics
///
/// Panics inside of a tokio runtime, because it creates its own. Use [`serve`] there.
pub fn run(agents: impl AgentHost) -> ExitCode {
    let runtime = match afdg_process::runtime(true) {
        Ok(runtime) => runtime,
        Err(error) => return ProcessError::Server(format!("can't start threads: {error}")).report(),
    };
    let code = runtime.block_on(serve(agents));
    // A handler that blocks its thread must not keep the process alive.
    runtime.shutdown_background();
    code
}

/// Like [`run`], on the caller's multi-threaded runtime. For programs that need `.await` to create their agents.
pub async fn serve(agents: impl AgentHost) -> ExitCode {
    serve_shared(Arc::new(agents)).await
}

/// Boxed and not generic, so that the author's crate does not compile this code after each edit.
fn serve_shared(agents: Arc<dyn AgentHost>) -> LocalBoxFuture<'static, ExitCode> {
    Box::pin(async move {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let ended = match Mode::select(std::env::args_os().collect(), is_set) {
            Ok(Mode::RegionNode) => Box::pin(without_workers(agents)).await,
            Ok(Mode::WithWorkers(line)) => Box::pin(with_workers(line, agents)).await,
            Ok(Mode::Dev(args)) => dev::run(*args, agents, None).await,
            Err(error) => error.exit(),
        };
        ended.map_or_else(|error| error.report(), |()| ExitCode::SUCCESS)
    })
}

async fn without_workers(agents: Arc<dyn AgentHost>) -> Result<(), ProcessError> {
    match region_node::begin_as_asked()? {
        Some((config, process)) => workers::serve(config, &process, None, agents).await,
        None => region_node::check_types(agents).await,
    }
}

async fn with_workers(line: NodeLine, agents: Arc<dyn AgentHost>) -> Result<(), ProcessError> {
    let options = line.workers.options()?;
    let Some(file) = line.config else {
        return workers::check_with(options, agents, region_node::check_types).await?;
    };
    let (config, process) = region_node::begin(&file)?;
    workers::serve(config, &process, options, agents).await
}

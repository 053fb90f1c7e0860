//! The life of a development grid: start, announce, wait for a signal or a failure, stop.

use super::{
    DevArgs, Ready,
    banner::{Suggested, banner},
    earlier_data, example,
    reload::Reloader,
};
use afdg_agent::host::AgentHost;
use afdg_dev_grid::{DevGrid, DevGridError, DevGridOptions, LayoutError};
use afdg_process::{ProcessError, SettingsError, TraceExport, TraceSettings};
use afdg_runtime::process;
use futures::future::LocalBoxFuture;
use std::{convert::Infallible, io::Write, sync::Arc};
use tokio::io::AsyncReadExt;

/// Resolves with the reason for which the grid should stop.
type Ending = LocalBoxFuture<'static, Result<&'static str, ProcessError>>;

/// Runs a development grid until a signal arrives or a server fails.
///
/// The grid suggests an `afdg call` of an agent in Python or TypeScript if it has one. Otherwise it suggests one with the
/// arguments `example`, or else one of a read-only method.
pub fn run(
    args: DevArgs,
    agents: Arc<dyn AgentHost>,
    example: Option<&str>,
) -> LocalBoxFuture<'_, Result<(), ProcessError>> {
    Box::pin(async move {
        process::init_tracing(&args.log, false).map_err(SettingsError)?;
        args.check_schema_registry().map_err(SettingsError)?;
        if let Some(file) = &args.ready_file {
            // The file of an earlier grid would show this one as ready.
            Ready::remove(file)?;
        }
        let mut end: Ending = Box::pin(ending(args.until_stdin_closes));
        let Some(options) = args.workers.options()? else {
            let suggested = Suggested { call: example.map(str::to_owned), described: None };
            return run_grid(&args, agents, suggested, None, &mut end).await.map(stopped);
        };
        let mut reloader = tokio::select! {
            started = Reloader::start(options, Arc::clone(&agents), args.data.as_deref()) => started?,
            why = &mut end => return why.map(stopped),
        };
        let (host, native) = (reloader.host(), agents.types());
        let mut own = host.types();
        own.retain(|hosted| !native.contains(hosted));
        let described = own.first().map(|first| first.name.clone());
        let suggested = Suggested { call: example::call(&own), described };
        let ended = run_grid(&args, host, suggested, Some(&mut reloader), &mut end).await;
        reloader.stop().await;
        ended.map(stopped)
    })
}

/// Runs the servers, and returns the reason for their end.
async fn run_grid(
    args: &DevArgs,
    agents: Arc<dyn AgentHost>,
    suggested: Suggested,
    reloader: Option<&mut Reloader>,
    end: &mut Ending,
) -> Result<&'static str, ProcessError> {
    earlier_data::check_folder(args.data.as_deref(), &*agents).map_err(SettingsError)?;
    let traces = TraceSettings::for_development(args.traces.clone());
    let traces = TraceExport::start(&traces, "dev", "dev")?;
    let options = DevGridOptions { tracer: traces.tracer(), ..args.options(Arc::clone(&agents)) };
    // If the grid is stopped while it starts, the servers' tasks end with the process.
    let mut grid = tokio::select! {
        grid = DevGrid::start(options) => grid.map_err(failure)?,
        why = &mut *end => return why,
    };
    let serving = async {
        tokio::select! {
            announced = announce(&grid, args, agents, suggested) => announced?,
            why = grid.failed() => return Err(ProcessError::Server(why)),
        }
        serve(&mut grid, reloader).await
    };
    let ended = tokio::select! {
        Err(error) = serving => Err(error),
        why = end => why,
    };
    if let Some(file) = &args.ready_file {
        // The file, or its folder, may have been deleted.
        let _ = std::fs::remove_file(file);
    }
    grid.stop().await;
    traces.finish().await;
    ended
}

/// Reloads changed code, until a server fails.
async fn serve(grid: &mut DevGrid, reloader: Option<&mut Reloader>) -> Result<Infallible, ProcessError> {
    let Some(reloader) = reloader else { return Err(ProcessError::Server(grid.failed().await)) };
    loop {
        let changed = tokio::select! {
            changed = reloader.changed() => changed,
            why = grid.failed() => return Err(ProcessError::Server(why)),
        };
        reloader.reload(grid, &changed).await.map_err(failure)?;
    }
}

/// Converts an error to one with the right exit code, which names command-line options.
pub fn failure(error: DevGridError) -> ProcessError {
    match error {
        DevGridError::Layout(LayoutError::OtherSize { folder, what, found, .. }) => {
            let folder = folder.display();
            let advice = format!("omit --{what}, or use another folder");
            SettingsError(format!("the grid in {folder} has {found} {what}: {advice}")).into()
        }
        DevGridError::Layout(LayoutError::OtherFormat { .. } | LayoutError::Malformed { .. })
        | DevGridError::InUse(_)
        | DevGridError::NeedsMigration(_)
        | DevGridError::Folder(_) => SettingsError(error.to_string()).into(),
        DevGridError::Extension(_) => ProcessError::Server(format!(
            "{error}\nIf another grid is running, stop it, or choose other ports with --listen,\n\
             --console-listen, --http-listen and --kafka-listen."
        )),
        error => ProcessError::server(error),
    }
}

/// Waits until standard input is closed, which happens when the process that has started this one ends.
pub async fn stdin_closed() {
    let mut buffer = [0; 64];
    let mut stdin = tokio::io::stdin();
    // An error also means that nothing more can be read.
    while matches!(stdin.read(&mut buffer).await, Ok(read) if read > 0) {}
}

/// Tells people and programs that the grid is ready.
async fn announce(
    grid: &DevGrid,
    args: &DevArgs,
    agents: Arc<dyn AgentHost>,
    suggested: Suggested,
) -> Result<(), ProcessError> {
    let (_, is_kept) = grid.data();
    if is_kept {
        earlier_data::report(grid.endpoint(), &*agents).await;
    }
    if let Some(file) = &args.ready_file {
        let failed = |error| format!("can't write the ready file {}: {error}", file.display());
        Ready::of(grid).write(grid.http_url(), file).map_err(|error| ProcessError::Server(failed(error)))?;
    }
    // The grid also runs if nobody reads its output.
    let _ = writeln!(
        std::io::stdout(),
        "{}",
        banner(grid, &agents.types(), suggested, args.kafka_advertise.as_deref())
    );
    Ok(())
}

/// Waits until the grid should stop, and returns the reason.
async fn ending(with_stdin: bool) -> Result<&'static str, ProcessError> {
    tokio::select! {
        signal = process::termination_by() => signal.map_err(ProcessError::server),
        () = stdin_closed(), if with_stdin => Ok("standard input was closed"),
    }
}

/// Prints the last line of a grid that was stopped. A log without this line shows that the grid has crashed.
fn stopped(why: &str) {
    tell(&format!("stopped ({why})"));
}

/// Writes a line to standard error, which may be closed.
pub(super) fn tell(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_runtime::process::{EXIT_SERVER_FAILED, EXIT_USAGE};

    #[test]
    fn a_folder_of_another_grid_is_a_wrong_command_line() {
        let other = LayoutError::OtherSize { folder: "grid".into(), what: "nodes", found: 2, wanted: 3 };
        let error = failure(other.into());
        assert_eq!(
            (error.exit_code(), error.to_string().as_str()),
            (EXIT_USAGE, "the grid in grid has 2 nodes: omit --nodes, or use another folder")
        );
        let malformed = LayoutError::Malformed { file: "dev.json".into(), why: "no number".to_owned() };
        assert_eq!(failure(malformed.into()).exit_code(), EXIT_USAGE);
        let server = DevGridError::Server { server: "extension 1".to_owned(), why: "no port".to_owned() };
        assert_eq!(failure(server).exit_code(), EXIT_SERVER_FAILED);
    }
}

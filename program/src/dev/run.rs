//! The life of a development grid: start, announce, wait for a signal or a failure, stop.

use super::{DevArgs, Ready, banner::banner, earlier_data};
use afdg_agent::host::AgentHost;
use afdg_dev_grid::{DevGrid, DevGridError, DevGridOptions, LayoutError};
use afdg_process::{ProcessError, SettingsError, TraceExport, TraceSettings};
use afdg_runtime::process;
use futures::future::LocalBoxFuture;
use std::{io::Write, sync::Arc};
use tokio::io::AsyncReadExt;

/// Runs a development grid until a signal arrives or a server fails.
///
/// The grid suggests an `afdg call` with the arguments `example`, or else one of a read-only method.
pub fn run(
    args: DevArgs,
    agents: Arc<dyn AgentHost>,
    example: Option<&str>,
) -> LocalBoxFuture<'_, Result<(), ProcessError>> {
    Box::pin(async move {
        process::init_tracing(&args.log, false).map_err(SettingsError)?;
        let traces = TraceSettings::for_development(args.traces.clone());
        let traces = TraceExport::start(&traces, "dev", "dev")?;
        let options = DevGridOptions { tracer: traces.tracer(), ..args.options(Arc::clone(&agents)) };
        if let Some(file) = &args.ready_file {
            // The file of an earlier grid would show this one as ready.
            Ready::remove(file)?;
        }
        let end = ending(args.until_stdin_closes);
        tokio::pin!(end);
        // If the grid is stopped while it starts, the servers' tasks end with the process.
        let grid = tokio::select! {
            grid = DevGrid::start(options) => grid.map_err(failure)?,
            why = &mut end => return why.map(stopped),
        };
        let ended = tokio::select! {
            Err(error) = announce(&grid, &args, &*agents, example) => Err(error),
            why = &mut end => why,
            why = grid.failed() => Err(ProcessError::Server(why)),
        };
        if let Some(file) = &args.ready_file {
            // The file, or its folder, may have been deleted.
            let _ = std::fs::remove_file(file);
        }
        grid.stop().await;
        traces.finish().await;
        ended.map(stopped)
    })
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
    agents: &dyn AgentHost,
    example: Option<&str>,
) -> Result<(), ProcessError> {
    let (_, is_kept) = grid.data();
    if is_kept {
        match earlier_data::reconcile(grid.endpoint(), agents).await {
            Ok(messages) => messages.iter().for_each(|message| tell(message)),
            Err(status) => tracing::warn!(error = status.message(), "stored data can't be checked"),
        }
    }
    if let Some(file) = &args.ready_file {
        let failed = |error| format!("can't write the ready file {}: {error}", file.display());
        Ready::of(grid).write(grid.http_url(), file).map_err(|error| ProcessError::Server(failed(error)))?;
    }
    // The grid also runs if nobody reads its output.
    let _ = writeln!(
        std::io::stdout(),
        "{}",
        banner(grid, &agents.types(), example, args.kafka_advertise.as_deref())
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
fn tell(line: &str) {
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

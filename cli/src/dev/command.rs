//! The command `afdg dev`.

use super::{Ready, options, start};
use crate::{
    arguments::ENDPOINT_DEFAULT,
    environment,
    failure::{tell, usage},
    output::{Output, Table},
};
use afdg_dev_grid::{DevGrid, DevGridOptions, Size};
use afdg_process::{Collector, ProcessError, TraceExport, TraceSettings};
use afdg_proto::peer_auth::PeerToken;
use afdg_runtime::process;
use anyhow::Context;
use clap::Args;
use std::path::PathBuf;
use tokio::io::AsyncReadExt;

#[derive(Args, Debug)]
#[command(after_help = "The grid hosts the example agents: counter.v1.Counter, counter.v1.Fanout,
bank.v1.Account, shop.v1.Customer, order.v1.Order, order.v1.Product,
order.v1.Account and order.v1.Inbox.

Examples:
  afdg dev
  afdg dev --data ./grid                                   # keep the data
  afdg dev --listen 127.0.0.1:0 --ready-file ready.json    # for scripts

ctrl-c or SIGTERM stops the grid. Its last line on standard error is then
'stopped (SIGINT)' or 'stopped (SIGTERM)'.")]
pub struct DevArgs {
    /// Address for clients; port 0 selects a free port
    #[arg(long, default_value = "127.0.0.1:7400", value_name = "HOST:PORT", value_parser = address)]
    listen: String,
    #[arg(
        long,
        help = format!("Number of region nodes, up to 16 [default: {}]", Size::NODES),
        value_parser = clap::value_parser!(u16).range(1..=16),
    )]
    nodes: Option<u16>,
    #[arg(
        long,
        help = format!("Number of catalog servers: 1, 3 or 5 [default: {}]", Size::CATALOGS),
        value_parser = catalogs,
    )]
    catalogs: Option<u16>,
    #[arg(
        long,
        help = format!("Number of regions, up to 256 [default: {}]", Size::REGIONS),
        value_parser = clap::value_parser!(u16).range(1..=256),
    )]
    regions: Option<u16>,
    /// Folder in which the data is kept [default: a temporary folder]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// File to write when the grid is ready: JSON with the endpoint and the servers
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Filter for the log on standard error, such as 'info,afdg_router=debug'
    #[arg(long, env = environment::LOG, default_value = "warn,openraft=off", value_name = "FILTER")]
    log: String,
    /// Send traces of all messages to this collector (OTLP over gRPC), such as http://127.0.0.1:4317
    #[arg(long, value_name = "URL")]
    traces: Option<Collector>,
    /// The secret shared by the grid's servers, for tests that act as a server [default: random]
    #[arg(long, env = environment::PEER_TOKEN, hide = true, hide_env_values = true, value_parser = PeerToken::new)]
    peer_token: Option<PeerToken>,
    /// Stop when standard input is closed, so that the grid ends with the program that has started it
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
}

fn address(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && is_host(host) => Ok(text.to_owned()),
        _ => Err("expected host:port, such as 127.0.0.1:7400".to_owned()),
    }
}

/// Returns `true` if the text can be a host. An IPv6 address needs brackets.
fn is_host(text: &str) -> bool {
    !text.is_empty() && (!text.contains(':') || text.starts_with('[') && text.ends_with(']'))
}

fn catalogs(text: &str) -> Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 1, 3 or 5".to_owned()),
    }
}

pub async fn run(args: DevArgs, output: &mut Output) -> anyhow::Result<u8> {
    if let Err(why) = process::init_tracing(&args.log, false) {
        return usage(why);
    }
    let traces = TraceSettings { collector: args.traces.clone(), sample_ratio: 1.0 };
    let traces = TraceExport::start(&traces, "dev", "dev").map_err(ProcessError::from)?;
    let options = DevGridOptions {
        tracer: traces.tracer(),
        listen: args.listen.clone(),
        size: Size { catalogs: args.catalogs, nodes: args.nodes, regions: args.regions },
        data: args.data.clone(),
        peer_token: args.peer_token.clone(),
        ..options()
    };
    if let Some(file) = &args.ready_file {
        // The file of an earlier grid would show this one as ready.
        Ready::remove(file)?;
    }
    let end = ending(args.until_stdin_closes);
    tokio::pin!(end);
    // If the grid is stopped while it starts, the servers' tasks end with the process.
    let grid = tokio::select! {
        grid = start(options) => grid?,
        why = &mut end => return Ok(stopped(why?)),
    };
    if let Some(file) = &args.ready_file {
        let written = Ready::of(&grid).write(file);
        written.with_context(|| format!("can't write the ready file {}", file.display()))?;
    }
    banner(&grid, output)?;
    let ended = tokio::select! {
        why = &mut end => why,
        why = grid.failed() => Err(ProcessError::Server(why).into()),
    };
    if let Some(file) = &args.ready_file {
        // The file, or its folder, may have been deleted.
        let _ = std::fs::remove_file(file);
    }
    grid.stop().await;
    traces.finish().await;
    ended.map(stopped)
}

/// Prints the last line of a grid that was stopped. A log without this line shows that the grid has crashed.
fn stopped(why: &str) -> u8 {
    tell(format_args!("stopped ({why})"));
    process::EXIT_OK
}

/// Waits until the grid should stop, and returns the reason.
async fn ending(with_stdin: bool) -> anyhow::Result<&'static str> {
    tokio::select! {
        signal = process::termination_by() => Ok(signal?),
        () = stdin_closed(), if with_stdin => Ok("standard input was closed"),
    }
}

/// Waits until standard input is closed, which happens when the process that has started this one ends.
pub async fn stdin_closed() {
    let mut buffer = [0; 64];
    let mut stdin = tokio::io::stdin();
    // An error also means that nothing more can be read.
    while matches!(stdin.read(&mut buffer).await, Ok(read) if read > 0) {}
}

fn banner(grid: &DevGrid, output: &mut Output) -> std::io::Result<()> {
    let endpoint = grid.endpoint();
    let (folder, kept) = grid.data();
    let mut fields = Table::fields();
    fields.field("endpoint", format!("{endpoint}   (gRPC, with reflection)"));
    fields.field(
        "data",
        format!(
            "{}   ({})",
            folder.display(),
            if kept { "kept" } else { "deleted at the end; use --data to keep it" }
        ),
    );
    fields.field("agents", "counter.v1.Counter, counter.v1.Fanout, bank.v1.Account, shop.v1.Customer,");
    fields.field("", "order.v1.Order, order.v1.Product, order.v1.Account, order.v1.Inbox");
    let at = if endpoint == ENDPOINT_DEFAULT { String::new() } else { format!(" --endpoint {endpoint}") };
    output.line(format_args!("The grid is ready: {}\n", grid.size()))?;
    output.table(&fields)?;
    output.line(format_args!(
        "\nCall an agent from another terminal:\n\
         \x20 afdg call bank.v1.Account/alice Deposit '{{\"cents\":500}}'{at}\n\
         See also: afdg status{at}; afdg type list{at}; afdg agent list{at}\n\
         ctrl-c stops the grid."
    ))
}

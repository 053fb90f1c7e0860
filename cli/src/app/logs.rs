//! `afdg app logs`: what an app's handlers have logged, and its workers have printed.

use super::{app_name, ask, insist, show};
use crate::{
    admin::waiting::Waiting,
    arguments::{EndpointArgs, Format, OutputArgs},
    client::{Client, Purpose},
    failure::tell,
    output::{Output, plain, utc},
};
use afdg_proto::pb::admin::{ListLogLinesRequest, LogLine};
use afdg_runtime::process;
use anyhow::ensure;
use clap::{Args, value_parser};
use serde_json::json;
use std::time::Duration;

/// The limit of `ListLogLines`.
const LINES_MAX: u32 = 1_000;
const FOLLOW_PAUSE: Duration = Duration::from_millis(500);
const ACTION: &str = "read the app's log";

#[derive(Args, Debug)]
#[command(after_help = "Each region node keeps its last 4,096 lines in memory, until it restarts. Its own
log has them all. With -o json, prints one JSON object per line.

Example:
  afdg app logs shop --follow")]
pub struct LogsArgs {
    /// Name of the app
    #[arg(value_name = "APP", value_parser = app_name)]
    app: String,
    /// Keep printing new lines
    #[arg(short, long)]
    follow: bool,
    /// Maximum number of lines, up to 1000; 0 means 1000
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(0..=i64::from(LINES_MAX)))]
    limit: u32,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: LogsArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    let format = args.output.output;
    let limit = if args.limit == 0 { LINES_MAX } else { args.limit };
    let mut request = ListLogLinesRequest { app: args.app.clone(), limit, ..Default::default() };
    // The lines of a failed first deployment have no app.
    let is_known = !show::fetch(&client, &args.app).await?.is_empty();
    let send = async |request| client.messages().list_log_lines(request).await;
    let mut page = ask(&client, ACTION, Purpose::Read, request.clone(), send).await?;
    ensure!(
        is_known || args.follow || !page.lines.is_empty(),
        "there is no app '{}'; see 'afdg app list'",
        args.app
    );
    let mut silent = Vec::new();
    loop {
        page.lines.iter().try_for_each(|line| print(line, format, output))?;
        if !args.follow || output.is_closed() {
            break;
        }
        page.silent_nodes
            .iter()
            .filter(|node| !silent.contains(*node))
            .for_each(|node| tell(format_args!("{node} does not respond")));
        if page.lines.is_empty() {
            tokio::time::sleep(FOLLOW_PAUSE).await;
        }
        silent = page.silent_nodes;
        request.after = page.cursor;
        request.limit = LINES_MAX;
        page = insist(&client, ACTION, &mut Waiting::begin(Duration::MAX), &request, send).await?;
    }
    if page.lines.is_empty() && format == Format::Table {
        output.line("no lines found; a node forgets its lines when it restarts")?;
    }
    let silent = page.silent_nodes.join(", ");
    ensure!(silent.is_empty(), "the result is incomplete: {silent} did not respond; see 'afdg node list'");
    Ok(process::EXIT_OK)
}

fn print(line: &LogLine, format: Format, output: &mut Output) -> std::io::Result<()> {
    let LogLine { at_ms, level, agent, method, message_id, text, app, release } = line;
    if format == Format::Json {
        return output.json_line(&json!({
            "at_ms": at_ms, "level": level, "app": app, "release": release, "agent": agent, "method": method,
            "message_id": message_id, "text": text,
        }));
    }
    let source = if agent.is_empty() { String::new() } else { format!(" {agent} {method}") };
    output.line(plain(&format!("{} {level:5} release {release}{source}: {text}", utc(*at_ms))))
}

//! `afdg type check`: compares a new program with the grid.

use super::topology;
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    call::fetch_types,
    client::{Client, response_of_read},
    failure::usage,
    output::{Output, grouped, plain},
    server::agents::ExampleArgs,
};
use afdg_agent::host::AgentHost;
use afdg_program::workers::{self, WorkerFiles};
use afdg_proto::pb::admin::{
    AgentType, InspectTypeRequest, InspectTypeResponse, ListIndexesRequest, ListTopicsRequest,
};
use afdg_region_node::type_check::{self, Existing, Input, Report};
use afdg_runtime::process;
use clap::{Args, value_parser};
use prost::Message;
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use tokio::{io::AsyncWriteExt, process::Command};

const PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
#[command(after_help = "Compares the program's .proto files with those of the grid, and lets the
program read a sample of the stored data, and replay a sample of the waiting
workflows. Also checks the declared topics, subscriptions and indexes. Changes
nothing. Exits with 1 if a change would break callers, stored data or waiting
workflows, or if a declaration is invalid. A rollback to .proto files that the
nodes have recently run gets only warnings.

With --worker, checks the agents of files in Python or TypeScript. Their .proto
files must be up to date: see `afdg proto`. Pass the same files and examples as
to the region nodes, because a type that the new code lacks is an error.

Examples:
  afdg type check --program target/release/my-node
  afdg type check --worker wallet.py")]
pub struct CheckArgs {
    /// Agent types to check [default: all types of the grid]
    #[arg(value_name = "TYPE")]
    types: Vec<String>,
    /// The new region node program [default: afdg with its example agents]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["example", "with_examples"])]
    program: Option<PathBuf>,
    #[command(flatten)]
    workers: WorkerFiles,
    #[command(flatten)]
    examples: ExampleArgs,
    /// Number of agents of each type whose data is read
    #[arg(long, value_name = "AGENTS", default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=10_000))]
    sample: u32,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: CheckArgs, output: &mut Output) -> anyhow::Result<u8> {
    let options = args.workers.options()?;
    let client = Client::connect(&args.endpoint).await?;
    let known = fetch_types(&client).await?;
    args.types.iter().try_for_each(|name| known.named(name).map(drop))?;
    let mut input = Vec::new();
    let mut existing = Some(existing(&client).await?);
    // Types are also known while the catalog can't be reached.
    let nodes = topology::nodes(&client).await.unwrap_or_default();
    let mut recent_schemas: Vec<u64> = nodes.into_iter().flat_map(|node| node.recent_schemas).collect();
    // No program needs the types of apps. Each deployment checks them.
    let is_selected = |found: &&AgentType| {
        if args.types.is_empty() { found.release == 0 } else { args.types.contains(&found.name) }
    };
    for found in known.all().iter().filter(is_selected) {
        let inspected = client
            .agents()
            .inspect_type(InspectTypeRequest { r#type: found.name.clone(), agents: args.sample })
            .await;
        let inspected = response_of_read(inspected, &client, format_args!("read data of {}", found.name))?;
        let InspectTypeResponse { r#type: deployed, items, workflows, workflows_too_large } = inspected;
        let existing = existing.take();
        let is_of_all_types = args.types.is_empty();
        let recent_schemas = std::mem::take(&mut recent_schemas);
        Input { deployed, items, workflows, workflows_too_large, existing, is_of_all_types, recent_schemas }
            .encode_length_delimited(&mut input)?;
    }
    let reports: Vec<Report> = match &args.program {
        Some(program) => run_program(program, &args.workers, &input).await?,
        None => {
            let native = args.examples.host(options.is_some());
            workers::check_with(options, native, |host| check_here(host, input)).await??
        }
    };
    match args.output.output {
        Format::Json => output.json(&reports)?,
        Format::Table => reports.iter().try_for_each(|report| print(report, output))?,
    }
    Ok(if reports.iter().all(|report| report.errors.is_empty()) {
        process::EXIT_OK
    } else {
        process::EXIT_FAILED
    })
}

/// Returns the grid's topics and indexes.
async fn existing(client: &Client) -> anyhow::Result<Existing> {
    let indexes = client.indexes().list_indexes(ListIndexesRequest::default()).await;
    let indexes = response_of_read(indexes, client, "list the indexes")?.indexes;
    let topics = client.topics_admin().list_topics(ListTopicsRequest {}).await;
    Ok(Existing { topics: response_of_read(topics, client, "list the topics")?.topics, indexes })
}

async fn check_here(host: Arc<dyn AgentHost>, input: Vec<u8>) -> anyhow::Result<Vec<Report>> {
    let check = move || {
        let mut printed = Vec::new();
        type_check::serve(host.as_ref(), input.as_slice(), &mut printed)?;
        Ok(serde_json::from_slice(&printed)?)
    };
    tokio::task::spawn_blocking(check).await?
}

async fn run_program(program: &Path, workers: &WorkerFiles, input: &[u8]) -> anyhow::Result<Vec<Report>> {
    let mut command = Command::new(program);
    command.arg(type_check::ARGUMENT).args(workers.arguments());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child =
        command.spawn().or_else(|error| usage(format!("can't start {}: {error}", program.display())))?;
    let stdin = child.stdin.take();
    // A program that does not read its input prints no reports either.
    let write = async { stdin?.write_all(input).await.ok() };
    let ended =
        tokio::time::timeout(PROGRAM_TIMEOUT, async { tokio::join!(write, child.wait_with_output()).1 })
            .await;
    let ended = ended.ok().transpose()?;
    let is_refused =
        ended.as_ref().is_some_and(|ended| ended.status.code() == Some(process::EXIT_USAGE.into()));
    if is_refused && workers.has_files() {
        // The program has printed the cause to the same standard error.
        return usage(format!("{} can't run with these files of --worker", program.display()));
    }
    let printed = ended.map(|ended| ended.stdout).unwrap_or_default();
    // The program's own code may print other lines.
    match printed.rsplit(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice(line).ok()) {
        Some(reports) => Ok(reports),
        None => usage(format!(
            "{} has printed no result; its main function must call afdg_program::run",
            program.display()
        )),
    }
}

fn print(report: &Report, output: &mut Output) -> std::io::Result<()> {
    let verdict = if report.errors.is_empty() { "compatible" } else { "INCOMPATIBLE" };
    let workflows = match report.workflows_checked {
        0 => String::new(),
        count => format!(", waiting messages: {}", grouped(count as u64)),
    };
    output.line(format_args!(
        "{}: {verdict} (stored items checked: {}{workflows})",
        report.agent_type,
        grouped(report.items_checked as u64)
    ))?;
    for (kind, findings) in [("error", &report.errors), ("warning", &report.warnings)] {
        findings.iter().try_for_each(|finding| output.line(format_args!("  {kind}: {}", plain(finding))))?;
    }
    Ok(())
}

//! `afdg node`: region nodes.

use super::{
    listing::Listing,
    members::{self, DrainArgs, ForgetArgs, UndrainArgs},
    node_names::{find, label},
    topology,
};
use crate::{
    arguments::{EndpointArgs, Format, ListArgs, OutputArgs},
    client::Client,
    output::{Output, Table, Tone, bytes},
};
use afdg_proto::pb::admin::Node;
use afdg_runtime::process;
use clap::{Args, Subcommand};
use serde_json::json;

#[derive(Args, Debug)]
pub struct NodeArgs {
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Subcommand, Debug)]
enum NodeCommand {
    /// List region nodes with their states, memory and free disk space
    #[command(after_help = "The table omits nodes that have left. In JSON, they have \"has_left\": true.

Example:
  afdg node list -o json | jq '.[] | select(.state != \"live\")'")]
    List(ListArgs),
    /// Show a region node
    #[command(after_help = "Example:\n  afdg node describe node-1")]
    Describe {
        /// Name of the node, or id:N for an id from a log
        node: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Tell whether a region node can stop or restart now. The exit code is 1 if not
    #[command(after_help = "The answer holds for one node at a time. With the setting 'stop_wait_ms', nodes
ask by themselves, and take turns.

Example:
  afdg node may-stop node-1 && systemctl restart shop")]
    MayStop {
        /// Name of the node, or id:N for an id from a log
        node: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Move all replicas away from region nodes, so that they can be removed
    #[command(after_help = "Examples:
  afdg node drain node-4 --reason 'fewer machines' --wait
  afdg node drain node-4 --dry-run

A drained node gets no replicas until 'afdg node undrain'. The drain also ends
if the node starts again after it was drained completely and was dead.")]
    Drain(DrainArgs),
    /// Let drained region nodes have replicas again
    #[command(after_help = "Example:\n  afdg node undrain node-4 --reason 'repaired'")]
    Undrain(UndrainArgs),
    /// Remove a stopped region node without replicas from the cluster
    #[command(after_help = "Example:\n  afdg node forget node-4 --reason 'the machine is gone'")]
    Forget(ForgetArgs),
}

pub async fn run(args: NodeArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        NodeCommand::List(args) => {
            let nodes = topology::nodes(&Client::connect(&args.endpoint).await?).await?;
            Listing::array(&table, &as_json).print(nodes, args.output.output, output)?;
        }
        NodeCommand::Describe { node, endpoint, output: OutputArgs { output: format } } => {
            let nodes = topology::nodes(&Client::connect(&endpoint).await?).await?;
            let found = find(&nodes, &node)?;
            match format {
                Format::Json => output.json(&as_json(found))?,
                Format::Table => output.table(&fields(found))?,
            }
        }
        NodeCommand::MayStop { node, endpoint, output: OutputArgs { output: format } } => {
            return may_stop(&Client::connect(&endpoint).await?, &node, format, output).await;
        }
        NodeCommand::Drain(args) => members::drain(args, output).await?,
        NodeCommand::Undrain(args) => members::undrain(args, output).await?,
        NodeCommand::Forget(args) => members::forget(args, output).await?,
    }
    Ok(process::EXIT_OK)
}

async fn may_stop(client: &Client, name: &str, format: Format, output: &mut Output) -> anyhow::Result<u8> {
    let (nodes, regions) = tokio::try_join!(topology::nodes(client), topology::regions(client))?;
    let node = find(&nodes, name)?;
    // The catalog lets such a node stop, because no wait would help.
    let alone = regions.iter().find(|region| region.replicas == [node.id]);
    let alone = alone.map(|region| format!("it has the only replica of region {}", region.id));
    let obstacle = node.obstacle_to_stop.clone().filter(|why| !why.is_empty()).or(alone);
    match (format, &obstacle) {
        (Format::Json, _) => output.json(&json!({"may_stop": obstacle.is_none(), "obstacle": obstacle}))?,
        (Format::Table, None) => {
            output.prose(format_args!("yes: no region needs {} for its majority", node.name))?
        }
        (Format::Table, Some(why)) => output.prose(format_args!("no: {why}"))?,
    }
    Ok(if obstacle.is_none() { process::EXIT_OK } else { process::EXIT_FAILED })
}

fn seen(node: &Node) -> String {
    node.last_seen_ms.map_or("not yet".to_owned(), |ms| format!("{ms} ms ago"))
}

/// Returns the node's state. A node without replicas that was drained or replaced has `left` when it is dead.
pub fn state(node: &Node) -> String {
    match (node.has_left, node.is_drained) {
        (true, _) => "left".to_owned(),
        (false, true) => format!("{}, drained", node.state),
        (false, false) => node.state.clone(),
    }
}

pub fn tone(node: &Node) -> Tone {
    match node.state.as_str() {
        _ if node.has_left => Tone::Faint,
        _ if node.is_drained => Tone::Warning,
        "live" => Tone::Good,
        "dead" => Tone::Bad,
        _ => Tone::Warning,
    }
}

fn table(nodes: &[Node]) -> Table {
    Table::of(nodes.iter().filter(|node| !node.has_left))
        .column("NAME", |node| label(nodes, node.id))
        .column("STATE", state)
        .tinted(tone)
        .column("ADDRESS?", |node| &node.address)
        .column("ZONE?", |node| &node.zone)
        .column("#REPLICAS", |node| node.replicas)
        .column("#LEADS", |node| node.leaders)
        .column("#WAL?", |node| bytes(node.wal_bytes))
        .column("#MEMORY", memory)
        .column("#DISK FREE", free)
        .tinted(|node| Tone::bad_if(node.disk_is_short))
        .column("#SEEN?", seen)
        .build()
}

/// Returns the memory of the node's process. The last report of a node that is not live says nothing about it.
pub fn memory(node: &Node) -> String {
    if node.memory_bytes > 0 && node.state == "live" { bytes(node.memory_bytes) } else { "-".to_owned() }
}

pub fn free(node: &Node) -> String {
    match (node.disk_total_bytes, node.disk_is_short) {
        (0, _) => "-".to_owned(),
        (_, false) => bytes(node.disk_free_bytes),
        (_, true) => format!("{}, refuses writes", bytes(node.disk_free_bytes)),
    }
}

fn fields(node: &Node) -> Table {
    let mut fields = Table::fields();
    fields.field("name", &node.name).field("state", state(node)).tint_field(tone(node));
    fields.field("address", &node.address).field("zone", &node.zone);
    fields.field("replicas", node.replicas).field("leads", format!("{} regions", node.leaders));
    fields.field("memory", memory(node)).field("disk space free", free(node));
    fields.field("wal", bytes(node.wal_bytes)).field("last heartbeat", seen(node));
    fields.field("agent types", node.types.join(", ")).field("id in logs", node.id);
    if !node.problem.is_empty() {
        fields.field("problem", &node.problem);
    }
    fields
}

pub fn as_json(node: &Node) -> serde_json::Value {
    json!({
        "id": node.id, "name": node.name, "state": node.state, "address": node.address, "zone": node.zone,
        "replicas": node.replicas, "leaders": node.leaders, "last_seen_ms": node.last_seen_ms,
        "wal_bytes": node.wal_bytes, "types": node.types, "disk_free_bytes": node.disk_free_bytes,
        "disk_total_bytes": node.disk_total_bytes, "disk_is_short": node.disk_is_short,
        "clock_ahead_ms": node.clock_ahead_ms, "is_drained": node.is_drained, "has_left": node.has_left,
        "memory_bytes": node.memory_bytes,
        "problem": (!node.problem.is_empty()).then_some(&node.problem),
    })
}

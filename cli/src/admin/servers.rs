//! `afdg cluster servers`: all processes of the grid, with their versions.

use super::{listing::Listing, node, topology};
use crate::{
    arguments::ListArgs,
    client::Client,
    output::{Output, Table, bytes},
};
use afdg_proto::pb::admin::{GetStatusResponse, Node};
use serde::Serialize;
use serde_json::json;

/// Extensions report once a second.
const SILENT_AFTER_MS: u64 = 5_000;

#[derive(Serialize, Debug, Default)]
struct Server {
    role: &'static str,
    name: String,
    address: String,
    state: String,
    version: Option<String>,
    workers: u32,
    worker_memory_bytes: u64,
}

pub async fn run(args: ListArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    let (status, nodes) = tokio::try_join!(topology::status(&client), topology::nodes(&client))?;
    Listing::array(&table, &|server| json!(server)).print(list(&status, &nodes), args.output.output, output)
}

fn list(status: &GetStatusResponse, nodes: &[Node]) -> Vec<Server> {
    let version = |text: &String| (!text.is_empty()).then(|| text.clone());
    let catalog = status.catalog.iter().map(|server| Server {
        role: "catalog",
        name: server.id.to_string(),
        address: server.address.clone(),
        state: server.state.clone(),
        version: version(&server.program_version),
        ..Server::default()
    });
    let nodes = nodes.iter().filter(|node| !node.has_left).map(|node| {
        // The last report of a silent node says nothing about its processes.
        let is_live = node.state == "live";
        Server {
            role: "region-node",
            name: node.name.clone(),
            address: node.address.clone(),
            state: node::state(node),
            version: version(&node.program_version),
            workers: if is_live { node.workers } else { 0 },
            worker_memory_bytes: if is_live { node.worker_memory_bytes } else { 0 },
        }
    });
    let extensions =
        status.applied_routes.iter().filter(|server| server.role == "extension").map(|server| Server {
            role: "extension",
            name: server.name.clone(),
            address: server.address.clone(),
            state: if server.reported_ms_ago < SILENT_AFTER_MS { "live" } else { "silent" }.to_owned(),
            version: version(&server.program_version),
            ..Server::default()
        });
    catalog.chain(nodes).chain(extensions).collect()
}

fn table(servers: &[Server]) -> Table {
    Table::of(servers)
        .column("ROLE", |server| server.role)
        .column("NAME", |server| &server.name)
        .column("STATE", |server| &server.state)
        .column("VERSION", |server| server.version.as_deref().unwrap_or("unknown"))
        .column("WORKERS", |server| match (server.workers, server.worker_memory_bytes) {
            (0, _) => "-".to_owned(),
            (count, 0) => count.to_string(),
            (count, memory) => format!("{count} ({})", bytes(memory)),
        })
        .column("ADDRESS?", |server| &server.address)
        .build()
}

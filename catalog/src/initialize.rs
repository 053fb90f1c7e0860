//! The first start of a catalog.
//!
//! The server with the lowest id forms the Raft group with all servers as members. The other servers wait for
//! that. Before it forms the group, the server asks the others for their routing tables. If one of them knows
//! a cluster, the group already exists, and the server with the lowest id has lost its data. In that case it
//! does not form a group, and the leader brings it up to date.
//!
//! A server that knows no others waits for a while instead. If it has lost its data, the existing group contacts it.

use crate::{config::CatalogConfig, relay::table_of, shared_machine::SharedMachine};
use afdg_replication::Replica;
use afdg_runtime::{Tasks, World};
use std::time::Duration;
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(crate) async fn initialize(
    replica: Replica<SharedMachine>,
    config: CatalogConfig,
    world: World,
    tasks: Tasks,
) {
    // A server that joins later has no entry.
    let is_lowest = config.servers.keys().next() == Some(&config.id);
    if !is_lowest || replica.is_initialized().await {
        return;
    }
    let watcher = format!("catalog {}", config.id);
    for (_, address) in config.servers.iter().filter(|(id, _)| **id != config.id) {
        let table = table_of(&world.net, &config.peer_token, address, &watcher).await;
        if let Some(table) = table.filter(|table| !table.cluster_id.is_empty()) {
            let cluster = table.cluster_id;
            tracing::warn!(cluster, address, "this server's data is gone; the others have the cluster's");
            return;
        }
    }
    if config.servers.len() == 1 {
        let until = Instant::now() + Duration::from_millis(config.form_after_ms);
        while Instant::now() < until {
            tokio::time::sleep(LOOK_EVERY).await;
            if replica.is_initialized().await {
                tracing::warn!("this server's data is gone; other servers of the catalog have it");
                return;
            }
        }
    }
    if config.rebuild.is_none() && config.access.admins.as_ref().is_some_and(Vec::is_empty) {
        let text = "a new cluster needs an administrator, and clients have no certificates without TLS. Set \
                    'bootstrap.admins' to a token's identity such as [\"token:admin\"], or to [\"*\"] for a grid that is \
                    open to everyone";
        return tasks.fail(text.to_owned());
    }
    match replica.initialize(config.servers.keys().copied().collect()).await {
        Ok(()) => tracing::info!(servers = config.servers.len(), "the catalog's group is formed"),
        Err(error) => tasks.fail(format!("the catalog's group can't be formed: {error}")),
    }
}

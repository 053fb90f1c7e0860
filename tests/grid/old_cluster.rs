//! A cluster with an earlier format version, and its upgrade.
//!
//! A development grid always has the newest version, so this module starts the three servers itself.

use afdg_agent::host::AgentHost;
use afdg_catalog::{Bootstrap, CatalogConfig, CatalogServer};
use afdg_dev_grid::free_addresses;
use afdg_extension::{ExtensionConfig, ExtensionServer};
use afdg_proto::{
    pb::admin::{UpgradeClusterRequest, cluster_client::ClusterClient},
    peer_auth::PeerToken,
};
use afdg_region_node::{CACHE_BYTES_DEFAULT, RegionNodeConfig, RegionNodeServer};
use afdg_replication::Substitutes;
use afdg_runtime::World;
use afdg_tests::{client::Client, eventually};
use afdg_types::limits::FORMAT_VERSION;
use anyhow::Result;
use std::{path::Path, sync::Arc, time::Duration};

/// Starts a cluster with this format version, and calls `before` with its endpoint. Then upgrades the cluster, and calls
/// `after` with the result of `before`.
pub async fn with_upgrade<T>(
    format_version: u32,
    program: Arc<dyn AgentHost>,
    before: impl AsyncFnOnce(&str) -> Result<T>,
    after: impl AsyncFnOnce(T) -> Result<()>,
) -> Result<()> {
    let (folder, world) = (tempfile::tempdir()?, World::real());
    let (addresses, _ports) = free_addresses(2, &*world.net, &*world.entropy).await?;
    let servers =
        Servers { folder: folder.path(), catalog: &addresses[0], token: PeerToken::new("of-a-test-grid")? };
    let start_catalog = |version| Box::pin(CatalogServer::start(servers.catalog(version), World::real()));
    let catalog = start_catalog(format_version).await?;
    let node = RegionNodeServer::start(servers.node(&addresses[1]), World::real(), program).await?;
    let extension = ExtensionServer::start(servers.extension(), World::real()).await?;
    let endpoint = format!("http://{}", extension.local_address());
    let prepared = Box::pin(before(&endpoint)).await?;

    catalog.drain().await;
    // The stopped server may hold its files for a moment longer.
    let catalog = eventually(async || Ok(start_catalog(FORMAT_VERSION).await?)).await?;
    let mut cluster = ClusterClient::new(Client::lazy(&endpoint)?.channel());
    let upgrade = UpgradeClusterRequest { dry_run: false, actor: "ann".into(), reason: "a test".into() };
    eventually(async || Ok(cluster.upgrade_cluster(upgrade.clone()).await.map(drop)?)).await?;
    Box::pin(after(prepared)).await?;

    extension.drain().await;
    node.stop().await;
    catalog.drain().await;
    Ok(())
}

/// The settings that the servers share.
struct Servers<'a> {
    folder: &'a Path,
    /// The address of the catalog server.
    catalog: &'a str,
    token: PeerToken,
}

impl Servers<'_> {
    /// A new cluster gets the newest format version that all its servers know.
    fn catalog(&self, format_version: u32) -> CatalogConfig {
        CatalogConfig {
            id: 1,
            folder: self.folder.join("catalog-1"),
            listen: self.catalog.to_owned(),
            servers: [(1, self.catalog.to_owned())].into(),
            advertise: None,
            peer_token: self.token.clone(),
            bootstrap: Bootstrap { regions: 2, replicas: 1, nodes: 1 },
            access: Default::default(),
            rebuild: None,
            lease_ms: CatalogConfig::LEASE_MS_DEFAULT,
            dead_after_ms: CatalogConfig::DEAD_AFTER_MS_DEFAULT,
            timing: Default::default(),
            form_after_ms: 0,
            drain_ms_max: CatalogConfig::DRAIN_MS_MAX_DEFAULT,
            substitutes: Substitutes { format_version, ..Default::default() },
        }
    }

    fn node(&self, listen: &str) -> RegionNodeConfig {
        RegionNodeConfig {
            folder: self.folder.join("node-1"),
            name: "node-1".to_owned(),
            listen: listen.to_owned(),
            health_listen: None,
            advertise: None,
            zone: "zone-1".to_owned(),
            catalog: vec![self.catalog.to_owned()],
            peer_token: self.token.clone(),
            cache_bytes: CACHE_BYTES_DEFAULT,
            disk_reserve_bytes: None,
            accept_older_data: false,
            accept_incompatible_types: false,
            stop_wait: Duration::ZERO,
            revision: String::new(),
            timing: Default::default(),
            checkpoints: Default::default(),
            substitutes: Default::default(),
            fail_points: Default::default(),
        }
    }

    fn extension(&self) -> ExtensionConfig {
        ExtensionConfig {
            is_open_without_rules: true,
            drain_delay: Duration::ZERO,
            memory_bytes: afdg_extension::MEMORY_BYTES_DEFAULT,
            name: "extension-1".to_owned(),
            listen: "127.0.0.1:0".to_owned(),
            health_listen: None,
            console: None,
            http: None,
            kafka: None,
            catalog_addresses: vec![self.catalog.to_owned()],
            peer_token: self.token.clone(),
            tokens: Default::default(),
        }
    }
}

//! A cluster whose format version has no subscriptions and indexes yet.
//!
//! A development grid always has the newest version, so this test starts its three servers itself.

use super::{
    api::{Api, entry, signature},
    tally::{
        TALLY, program,
        v1::{Row, Rows, TallyCalls},
    },
};
use afdg_catalog::{Bootstrap, CatalogConfig, CatalogServer};
use afdg_client::Condition;
use afdg_dev_grid::free_addresses;
use afdg_extension::{ExtensionConfig, ExtensionServer};
use afdg_proto::{
    pb::{
        admin::{
            CreateIndexRequest, UpgradeClusterRequest, cluster_client::ClusterClient,
            indexes_client::IndexesClient,
        },
        v1::{ScatterRequest, ScatterWhereRequest, grid_client::GridClient},
    },
    peer_auth::PeerToken,
};
use afdg_region_node::{CACHE_BYTES_DEFAULT, RegionNodeConfig, RegionNodeServer};
use afdg_replication::Substitutes;
use afdg_runtime::World;
use afdg_tests::{eventually, until};
use afdg_types::{definitions::DEFINITIONS_FORMAT_VERSION, limits::FORMAT_VERSION};
use anyhow::{Result, ensure};
use std::{path::Path, time::Duration};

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
            timing: Default::default(),
            checkpoints: Default::default(),
            substitutes: Default::default(),
            fail_points: Default::default(),
        }
    }

    fn extension(&self) -> ExtensionConfig {
        ExtensionConfig {
            drain_delay: Duration::ZERO,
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

#[tokio::test(flavor = "multi_thread")]
async fn declarations_and_searches_wait_for_the_upgrade() -> Result<()> {
    let (folder, world) = (tempfile::tempdir()?, World::real());
    let (addresses, _ports) = free_addresses(2, &*world.net, &*world.entropy).await?;
    let servers =
        Servers { folder: folder.path(), catalog: &addresses[0], token: PeerToken::new("of-a-test-grid")? };
    let start_catalog = |version| Box::pin(CatalogServer::start(servers.catalog(version), World::real()));
    let catalog = start_catalog(DEFINITIONS_FORMAT_VERSION - 1).await?;
    let node = RegionNodeServer::start(servers.node(&addresses[1]), World::real(), program()).await?;
    let extension = ExtensionServer::start(servers.extension(), World::real()).await?;
    let api = Api::new(&format!("http://{}", extension.local_address()))?;
    only_topics_exist(&api).await?;

    catalog.drain().await;
    // The stopped server may hold its files for a moment longer.
    let catalog = eventually(async || Ok(start_catalog(FORMAT_VERSION).await?)).await?;
    let (mut cluster, (actor, reason)) = (ClusterClient::new(api.channel.clone()), signature());
    let upgrade = UpgradeClusterRequest { dry_run: false, actor, reason };
    eventually(async || Ok(cluster.upgrade_cluster(upgrade.clone()).await.map(drop)?)).await?;
    everything_works(&api).await?;

    extension.drain().await;
    node.stop().await;
    catalog.drain().await;
    Ok(())
}

async fn only_topics_exist(api: &Api) -> Result<()> {
    eventually(async || {
        ensure!(api.list_topics().await?.len() == 3, "the declared topics are missing");
        Ok(())
    })
    .await?;
    api.publish("entries", 0, vec![entry("ann", 1)]).await?;
    let subscription = api.subscription(TALLY, "entries").await?;
    assert_eq!(subscription.state, "waiting");

    let (actor, reason) = signature();
    let index = CreateIndexRequest { r#type: TALLY.into(), path: "last.created".into(), actor, reason };
    let scatter = Some(ScatterRequest { r#type: TALLY.into(), method: "Read".into(), ..Default::default() });
    let scatter = ScatterWhereRequest { scatter, conditions: vec!["last.declared = 1".into()] };
    let refusals = [
        subscription.problem,
        refusal(api.set_paused("entries", true).await),
        refusal(IndexesClient::new(api.channel.clone()).create_index(index).await),
        refusal(GridClient::new(api.channel.clone()).scatter_where(scatter).await),
        refusal(find(api).await),
        refusal(put(api).await),
    ];
    assert!(refusals.iter().all(|text| text.contains("afdg cluster upgrade")), "{refusals:#?}");
    assert!(api.notes(TALLY, "ann").await?.is_empty());
    Ok(())
}

async fn everything_works(api: &Api) -> Result<()> {
    assert_eq!(api.check_entries().await?, 1);
    until("the declared index answers", async || Ok(find(api).await? == (vec!["ann".to_owned()], false)))
        .await?;
    put(api).await?;
    until("the keyed record has arrived", async || Ok(api.numbers("bob").await? == [2])).await
}

fn refusal<T>(result: Result<T, impl ToString>) -> String {
    result.err().map(|error| error.to_string()).unwrap_or_default()
}

/// Returns the first keys that a search finds, and whether it has scanned.
async fn find(api: &Api) -> Result<(Vec<String>, bool)> {
    let mut finder = api.client.find(TALLY, [Condition::equal("last.declared", 1)]);
    let keys = Box::pin(finder.next_page()).await?.unwrap_or_default();
    Ok((keys, finder.has_scanned()))
}

async fn put(api: &Api) -> Result<()> {
    let rows = vec![Row { key: "bob".to_owned(), number: Some(2) }];
    Ok(api.client.call(TallyCalls::put("writer", Rows { rows })).await?)
}

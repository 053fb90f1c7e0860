//! The catalog's part of a restore: topics, subscriptions, indexes and apps.
//!
//! Nodes create the definitions that their program declares at any moment. So the backup's definitions replace these only
//! once all regions are closed, which proves that they are empty. Regions can't open again without the backup, so the
//! catalog checks the replacement before they close.

use crate::topics::await_routes;
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_proto::pb::{
    admin::BeginRestoreRequest,
    internal::{BackedUpApps, BackedUpDefinitions, RestoreAppsRequest},
};
use afdg_router::Router;
use afdg_types::{Epoch, GridError, Reason};
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;

pub(super) struct CatalogRestore<'a> {
    router: &'a Router,
    catalog: &'a CatalogClient,
    request: &'a BeginRestoreRequest,
    until: Instant,
}

impl<'a> CatalogRestore<'a> {
    pub(super) fn new(
        router: &'a Router,
        catalog: &'a CatalogClient,
        request: &'a BeginRestoreRequest,
        until: Instant,
    ) -> Self {
        Self { router, catalog, request, until }
    }

    /// Replaces the definitions once all regions are closed. A dry run checks that before they close.
    pub(super) async fn replace(&self, dry_run: bool) -> Result<(), GridError> {
        self.replace_apps(dry_run).await?;
        let BeginRestoreRequest { backup, topics, definitions, actor, reason, .. } = self.request;
        if topics.is_none() && definitions.is_empty() {
            return Ok(());
        }
        let (backup, topics, definitions) = (backup.clone(), topics.clone(), definitions.clone());
        let backup = BackedUpDefinitions { backup, topics, definitions, dry_run };
        let epoch =
            self.catalog.restore_definitions(backup, actor.clone(), reason.clone(), self.time_left()).await?;
        if !dry_run {
            await_routes(self.router, epoch, self.until).await;
        }
        Ok(())
    }

    /// The regions open only once their leaders have these routes, so no message continues without its release.
    async fn replace_apps(&self, dry_run: bool) -> Result<(), GridError> {
        let BeginRestoreRequest { apps, actor, reason, .. } = self.request;
        if apps.is_empty() {
            return Ok(());
        }
        let backup =
            Some(BackedUpApps::decode(apps.clone()).map_err(|error| GridError::malformed("apps", error))?);
        let request = RestoreAppsRequest { actor: actor.clone(), reason: reason.clone(), backup, dry_run };
        self.catalog.restore_apps(request, self.time_left()).await
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }
}

/// Waits until the live nodes with replicas know the restored definitions, and returns the epoch of routes with them.
/// With earlier routes, a leader would take the restored topics for deleted ones.
pub(super) async fn await_restored_routes(
    router: &Router,
    catalog: &CatalogClient,
    until: Instant,
) -> Result<Epoch, GridError> {
    let epoch = catalog.read_topics_epoch(until.saturating_duration_since(Instant::now())).await?;
    let informed = await_routes(router, epoch, until).await;
    let routes = router.routes();
    let Routes { regions, nodes, .. } = &*routes;
    let uninformed =
        regions.values().flat_map(|region| region.all_replicas()).filter(|node| !informed.contains(node));
    match uninformed.filter_map(|node| nodes.get(&node)).find(|node| node.live) {
        Some(node) => {
            let text = format!(
                "{} does not confirm the restored topics; see 'afdg status', and run 'afdg restore' again",
                node.name
            );
            Err(GridError::new(Reason::NotReady, text))
        }
        None => Ok(epoch),
    }
}

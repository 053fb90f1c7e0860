//! Requests about apps. Each is retried for up to `within`.

use crate::{
    CatalogClient,
    admin::{READ_LIMIT, WRITE_LIMIT},
    client::Repeat,
    nodes::stub,
};
use afdg_proto::pb::internal::{
    BackedUpApps, ChangeAppRequest, ReadAppsRequest, ReadAppsResponse, RestoreAppsRequest,
};
use afdg_types::{GridError, Reason, apps::Apps};
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;

impl CatalogClient {
    /// Changes one app, and returns all apps after the change.
    pub fn change_app(
        &self,
        request: ChangeAppRequest,
        within: Duration,
    ) -> BoxFuture<'_, Result<Apps, GridError>> {
        self.ask_leader(within, WRITE_LIMIT, Repeat::Recognized, move |channel| {
            let request = request.clone();
            async move { stub(channel).change_app(request).await }
        })
        .map(|response| decode(&response?.apps))
        .boxed()
    }

    /// Replaces the apps with those of a backup.
    pub fn restore_apps(
        &self,
        request: RestoreAppsRequest,
        within: Duration,
    ) -> BoxFuture<'_, Result<(), GridError>> {
        self.ask_leader(within, WRITE_LIMIT, Repeat::Recognized, move |channel| {
            let request = request.clone();
            async move { stub(channel).restore_apps(request).await }
        })
        .map(|response| response.map(drop))
        .boxed()
    }

    /// Returns all apps. Linearizable, unlike the routes.
    pub async fn read_apps(&self, within: Duration) -> Result<Apps, GridError> {
        decode(&self.ask_for_apps(ReadAppsRequest { for_backup: false }, within).await?.apps)
    }

    /// Returns the kept releases with their types, or `None` if there are none. Linearizable.
    pub async fn read_apps_for_backup(&self, within: Duration) -> Result<Option<BackedUpApps>, GridError> {
        Ok(self.ask_for_apps(ReadAppsRequest { for_backup: true }, within).await?.backup)
    }

    fn ask_for_apps(
        &self,
        request: ReadAppsRequest,
        within: Duration,
    ) -> BoxFuture<'_, Result<ReadAppsResponse, GridError>> {
        let ask = move |channel| async move { stub(channel).read_apps(request).await };
        self.ask_leader(within, READ_LIMIT, Repeat::Always, ask).boxed()
    }
}

fn decode(apps: &[u8]) -> Result<Apps, GridError> {
    Apps::decode(apps).map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

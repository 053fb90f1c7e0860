//! Lists, describes and retires the kept releases.

use super::{AppRequest, invalid};
use crate::admin::region_questions::region_deadline;
use afdg_proto::pb::{
    admin::{
        self, DescribeAppResponse, ListAppsResponse, RemoveAppRequest, RetireReleaseRequest,
        RetireReleaseResponse,
    },
    internal::CheckReleaseRequest,
};
use afdg_types::{
    GridError,
    apps::{App, AppChange, Apps, Release},
};
use std::{sync::Arc, time::Duration};

/// Timeout for reading the catalog. After it, a listing falls back to the apps in the last routes.
const CATALOG_WITHIN: Duration = Duration::from_secs(2);

impl AppRequest<'_> {
    pub(super) async fn list(&self, may_know: impl Fn(&str) -> bool) -> Result<ListAppsResponse, GridError> {
        let (apps, is_one) = (self.read_or_recall().await, !self.app.is_empty());
        let selected =
            apps.by_name.iter().filter(|(name, _)| (!is_one || **name == self.app) && may_know(name));
        Ok(ListAppsResponse { apps: selected.map(|(name, app)| to_wire(name, app, is_one)).collect() })
    }

    pub(super) async fn describe(&self) -> Result<DescribeAppResponse, GridError> {
        let apps = self.read_or_recall().await;
        let app = apps.get(&self.app)?;
        let (states, waiting) =
            tokio::join!(self.states(apps.revision, 0), self.waiting(app, 0, region_deadline(self.until)));
        let mut described = to_wire(&self.app, app, false);
        for (shown, release) in described.releases.iter_mut().zip(app.all_releases()) {
            shown.nodes = states.of(release.id);
            shown.waiting_messages =
                waiting.as_ref().ok().map(|counts| counts.get(&release.number).copied().unwrap_or(0));
        }
        Ok(DescribeAppResponse { app: Some(described) })
    }

    pub(super) async fn retire(
        &self,
        request: RetireReleaseRequest,
    ) -> Result<RetireReleaseResponse, GridError> {
        let apps = self.read().await?;
        let app = apps.get(&self.app)?;
        let release = self.kept(app, request.release)?;
        let Some(current) = app.current_release().filter(|current| current.number != release.number) else {
            return Err(invalid(format!(
                "{release} is current; deploy another one, roll back, or remove the app"
            )));
        };
        let nodes = self.states(apps.revision, current.id).await.running(current.id);
        let check = CheckReleaseRequest {
            app: self.app.clone(),
            revision: apps.revision,
            retired: release.number,
            older: 0,
        };
        let findings = match self.check(&nodes, check).await {
            Err(_) if request.force => Vec::new(),
            checked => checked?.findings,
        };
        let is_retired =
            !request.dry_run && (request.force || findings.iter().all(|found| found.errors.is_empty()));
        if is_retired {
            let retire = AppChange::Retire { activation: app.activation, numbers: [release.number].into() };
            let apps = self.change((&request.actor, &request.reason), &retire).await?;
            self.states(apps.revision, 0).await;
        }
        Ok(RetireReleaseResponse { is_retired, findings })
    }

    pub(super) async fn remove(&self, request: RemoveAppRequest) -> Result<(), GridError> {
        self.read().await?.get(&self.app)?;
        let apps = self.change((&request.actor, &request.reason), &AppChange::Remove).await?;
        self.states(apps.revision, 0).await;
        Ok(())
    }

    pub(super) fn kept<'a>(&self, app: &'a App, number: u32) -> Result<&'a Release, GridError> {
        let missing =
            || invalid(format!("{0} has no kept release {number}; see 'afdg app releases {0}'", self.app));
        app.releases.get(&number).ok_or_else(missing)
    }

    async fn read_or_recall(&self) -> Arc<Apps> {
        if let Ok(apps) = self.catalog.read_apps(CATALOG_WITHIN.min(self.time_left() / 2)).await {
            return Arc::new(apps);
        }
        Arc::clone(&self.router.routes().apps)
    }
}

fn to_wire(name: &str, app: &App, has_manifests: bool) -> admin::App {
    let releases = app.all_releases().map(|release| {
        let Release { number, types, actor, reason, at_ms, layers, manifest, signature, .. } =
            release.clone();
        let (manifest, signature) = if has_manifests { (manifest, signature) } else { Default::default() };
        let (types, bytes) = (types.into_iter().collect(), layers.iter().map(|layer| layer.bytes).sum());
        admin::Release {
            number,
            types,
            actor,
            reason,
            at_ms,
            bytes,
            manifest,
            signature,
            ..Default::default()
        }
    });
    admin::App {
        name: name.to_owned(),
        current: app.current.unwrap_or(0),
        releases: releases.collect(),
        deploying: app.deployment.as_ref().map_or(0, |open| open.release.number),
        previous: app.lineage().nth(1).map_or(0, |release| release.number),
    }
}

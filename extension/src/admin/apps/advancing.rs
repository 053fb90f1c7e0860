//! Stages, checks, activates and confirms a deployment. Each request takes the steps that are due, and can be repeated.

use super::{AppRequest, nodes::States};
use crate::admin::region_questions::region_deadline;
use afdg_proto::pb::{
    admin::{
        AdvanceDeploymentRequest, AdvanceDeploymentResponse, ReleaseOnNode,
        advance_deployment_response::Phase, release_on_node::State,
    },
    internal::{
        ChangeAppRequest, ChangeTopicsRequest, CheckReleaseRequest, CheckReleaseResponse,
        change_topics_request::Change,
    },
};
use afdg_types::{
    GridError, Reason,
    apps::{App, AppChange, Deployment},
};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout_at;

/// Number of releases that stay although no message needs them.
const SPARED_RELEASES: usize = 3;
/// The actor in the audit record of a retirement that nobody has asked for.
const OWN_ACTOR: &str = "afdg";

impl AppRequest<'_> {
    pub(super) async fn advance(
        &self,
        request: &AdvanceDeploymentRequest,
    ) -> Result<AdvanceDeploymentResponse, GridError> {
        let mut apps = self.read().await?;
        if let Some(app) = apps
            .by_name
            .get(&self.app)
            .filter(|app| app.current.is_some() && app.activation == request.deployment)
        {
            return self.confirm(app, apps.revision, request.force).await;
        }
        if let Some(renewed) = self.renew(self.open_in(&apps, request.deployment)?.1, true).await? {
            apps = renewed;
        }
        let (app, open) = self.open_in(&apps, request.deployment)?;
        let states = self.states(apps.revision, open.release.id).await;
        let mut response =
            AdvanceDeploymentResponse { nodes: states.of(open.release.id), ..Default::default() };
        let phase = match staging_of(&response.nodes, request.force) {
            Staging::Failed => Phase::Failed,
            Staging::Pending => Phase::Staging,
            Staging::Running => {
                let mut checked = self.check_staged(app, open, apps.revision, &states).await?;
                response.findings = std::mem::take(&mut checked.findings);
                match response.findings.iter().all(|found| found.errors.is_empty()) || request.force {
                    false => Phase::Failed,
                    true if request.dry_run => Phase::Checked,
                    true => self.activate(open, checked).await.map(|()| Phase::Confirming)?,
                }
            }
        };
        if matches!(phase, Phase::Failed | Phase::Checked) {
            self.change((&open.actor, &open.reason), &AppChange::Cancel { deployment: open.id }).await?;
        }
        Ok(AdvanceDeploymentResponse { phase: phase.into(), ..response })
    }

    async fn check_staged(
        &self,
        app: &App,
        open: &Deployment,
        revision: u64,
        states: &States,
    ) -> Result<CheckReleaseResponse, GridError> {
        // The oldest release with messages differs most from today's data. It yields only warnings.
        let waiting = self.waiting(app, 0, region_deadline(self.until)).await.unwrap_or_default();
        let older =
            waiting.into_keys().find(|number| *number != open.release.number && Some(*number) != app.current);
        let request =
            CheckReleaseRequest { app: self.app.clone(), revision, retired: 0, older: older.unwrap_or(0) };
        self.check(&states.running(open.release.id), request).await
    }

    async fn activate(&self, open: &Deployment, checked: CheckReleaseResponse) -> Result<(), GridError> {
        // The first turn may publish to them.
        for topic in checked.missing_topics {
            let (actor, reason) = (open.actor.clone(), format!("{} declares it", open.release));
            let (request_id, change) = (self.router.random_u64(), Some(Change::Create(topic)));
            match self
                .catalog
                .change_topics(ChangeTopicsRequest { actor, reason, request_id, change }, self.time_left())
                .await
            {
                Err(error) if error.reason != Reason::TopicExists => return Err(error),
                _ => {}
            }
        }
        let (actor, reason, app) = (open.actor.clone(), open.reason.clone(), self.app.clone());
        let request = ChangeAppRequest { actor, reason, app, change: checked.change, types: checked.types };
        self.catalog.change_app(request, self.time_left()).await.map(drop)
    }

    /// Waits for the nodes and the leaders, and retires the releases that no message needs.
    async fn confirm(
        &self,
        app: &App,
        revision: u64,
        force: bool,
    ) -> Result<AdvanceDeploymentResponse, GridError> {
        let id = app.current_release().map_or(0, |release| release.id);
        let nodes = self.states(revision, id).await.of(id);
        let mut response =
            AdvanceDeploymentResponse { phase: Phase::Confirming.into(), nodes, ..Default::default() };
        let mut routes = self.router.watch_routes();
        let informed = async { routes.wait_for(|routes| routes.apps.revision >= revision).await.is_ok() };
        if is_loading(&response.nodes, force)
            || timeout_at(region_deadline(self.until), informed).await != Ok(true)
        {
            return Ok(response);
        }
        match self.waiting(app, revision, self.until).await {
            Ok(mut waiting) => {
                waiting.retain(|number, _| Some(*number) != app.current);
                let numbers = unneeded(app, &waiting);
                (response.retired, response.waiting_messages) = (numbers.iter().copied().collect(), waiting);
                if !numbers.is_empty() {
                    let retire = AppChange::Retire { activation: app.activation, numbers };
                    self.change((OWN_ACTOR, "no message needs it"), &retire).await?;
                }
            }
            Err(error) => response.obstacle = error.message,
        }
        if response.obstacle.is_empty() || force {
            response.set_phase(Phase::Done);
        }
        Ok(response)
    }
}

/// Whether a new release runs on the nodes, is still starting, or has failed to start.
enum Staging {
    Failed,
    Pending,
    Running,
}

/// With `force`, one node that runs the release is enough, and the failures of others don't count.
fn staging_of(nodes: &[ReleaseOnNode], force: bool) -> Staging {
    let has = |state| nodes.iter().any(|node| node.state() == state);
    let runs = has(State::Running);
    let is_awaited = is_loading(nodes, force && runs);
    match (has(State::Failed), is_awaited, runs) {
        (true, _, _) if !force => Staging::Failed,
        (true, false, false) => Staging::Failed,
        (_, true, _) | (_, _, false) => Staging::Pending,
        (_, false, true) => Staging::Running,
    }
}

/// Returns `true` if a node has to be waited for. With `force`, that excludes those that are delayed or silent.
fn is_loading(nodes: &[ReleaseOnNode], force: bool) -> bool {
    nodes.iter().any(|node| node.state() == State::Loading && (!force || node.problem.is_empty()))
}

/// Spares the targets of the next rollbacks, and the newest releases, to which one may want to return after a rollback.
fn unneeded(app: &App, waiting: &BTreeMap<u32, u64>) -> BTreeSet<u32> {
    let spared = app.lineage().take(SPARED_RELEASES).chain(app.releases.values().rev().take(SPARED_RELEASES));
    let spared: BTreeSet<u32> =
        spared.chain(app.deployment.iter().map(|open| &open.release)).map(|release| release.number).collect();
    app.releases
        .keys()
        .copied()
        .filter(|number| !spared.contains(number) && !waiting.contains_key(number))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::apps::Release;

    #[test]
    fn a_release_stays_for_its_messages_for_rollbacks_and_for_undoing_them() {
        let releases = (1..=12)
            .map(|number| (number, Release { number, follows: Some(number - 1), ..Release::default() }));
        let app = App { current: Some(7), releases: releases.collect(), ..App::default() };
        assert_eq!(unneeded(&app, &[(2, 1)].into()), [1, 3, 4, 8, 9].into());
    }
}

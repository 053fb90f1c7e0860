//! Deploys and rolls back the [editions](crate::releases) of an app while others call it.
//!
//! A message that begins after a confirmed deployment gets that edition or a later one, and finishes on the same.

use super::{Client, Stage, limited, operator::actor, topics::TIMEOUT_MS};
use crate::releases::{
    APP, Edition, OWN_EDITION, RELEASE_FILE, STALL,
    v1::{Answer, Visit},
};
use afdg_proto::pb::{
    admin::{
        AdvanceDeploymentRequest, ListAppsRequest, ListTypesRequest, OpenDeploymentRequest,
        OpenDeploymentResponse, Release, UploadPieceRequest, advance_deployment_response::Phase,
        apps_client::AppsClient, cluster_client::ClusterClient,
    },
    v1::CallRequest,
};
use afdg_types::{CallError, Reason, sometimes};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use prost::Message;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

const ASKERS: u64 = 2;
const LINGERERS: u64 = 4;
const STALLS: u64 = 6;
/// Long enough for more deployments than a release outlasts without messages.
const LINGER_MS_MAX: u64 = 8_000;
const KILL_MS_MAX: u64 = 600;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The simulated deployer's record of its deployments.
#[derive(Default)]
struct Course {
    /// The editions that may have become current, in the order of their deployments.
    editions: Vec<u32>,
    /// The index of the last one that all leaders have confirmed.
    confirmed: usize,
    /// The extension that has reported that.
    witness: Option<Channel>,
}

impl Client {
    pub(super) async fn use_deployments(self) {
        self.await_counter().await;
        self.board.finish(Stage::Open).await;
        let course = Mutex::new(Course { editions: vec![OWN_EDITION], ..Course::default() });
        let work = async {
            let visitors =
                try_join_all((0..ASKERS + LINGERERS).map(|visitor| self.keep_visiting(visitor, &course)));
            futures::try_join!(self.keep_deploying(&course), visitors)?;
            self.board.finish(Stage::Settle).await;
            self.audit_releases().await
        };
        if let Err(error) = Box::pin(work).await {
            self.board.events.violation("deployments", format_args!("{error:#}"));
        }
        self.board.finish(Stage::Audit).await;
    }

    /// Waits until the grid answers. It has no other type yet.
    async fn await_counter(&self) {
        let (agent, method) = ("counter.v1.Counter/market".to_owned(), "Get".to_owned());
        let call = CallRequest { agent, method, timeout_ms: TIMEOUT_MS, ..Default::default() };
        while self.call_surely(&call).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Checks that each kept release can become current, so the grid has its layers. Also holds for a restored grid.
    pub(super) async fn audit_releases(&self) -> Result<()> {
        let kept = self.kept_releases().await?;
        for release in &kept {
            let request = OpenDeploymentRequest { manifest: release.manifest.clone(), ..self.opening() };
            let opened = self.open(&request).await?;
            // The last request of a killed deployment may have retired it since.
            let is_lost = !opened.missing_layers.is_empty() && self.kept_releases().await?.contains(release);
            ensure!(!is_lost, "the grid has lost a layer of release {}", release.number);
        }
        let Some(oldest) = kept.first() else { return Ok(()) };
        let edition = Edition::of_manifest(&oldest.manifest);
        if self.deploy(edition, oldest.number, false, &Mutex::default()).await? {
            let Answer { last, .. } = self.visit(format!("audit-{}", self.now_ns()), "Ask", 0).await?;
            ensure!(last == edition.0, "edition {last} answers after a rollback to {edition:?}");
        }
        Ok(())
    }

    async fn open(&self, request: &OpenDeploymentRequest) -> Result<OpenDeploymentResponse, CallError> {
        self.retry(|| async { self.apps().open_deployment(limited(request.clone(), TIMEOUT_MS)).await }).await
    }

    async fn keep_deploying(&self, course: &Mutex<Course>) -> Result<()> {
        for number in 1.. {
            let kept = if self.random(4) == 0 { self.kept_releases().await? } else { Vec::new() };
            let (edition, release) = match kept.get(self.random(3) as usize) {
                Some(kept) => (Edition::of_manifest(&kept.manifest), kept.number),
                None => (Edition(number), 0),
            };
            let deployment = self.deploy(edition, release, self.random(6) == 0, course);
            match self.random(5) {
                0 => {
                    _ = timeout(Duration::from_millis(self.random(KILL_MS_MAX)), deployment)
                        .await
                        .unwrap_or(Ok(false))?
                }
                _ => _ = deployment.await?,
            }
            if !self.pause().await && course.lock().witness.is_some() {
                break;
            }
            self.check_descriptors(course).await?;
        }
        Ok(())
    }

    /// Deploys an edition, or rolls back to its `release`. Returns `true` if it is confirmed.
    async fn deploy(
        &self,
        edition: Edition,
        release: u32,
        dry_run: bool,
        course: &Mutex<Course>,
    ) -> Result<bool> {
        let manifest = if release == 0 { edition.manifest() } else { Default::default() };
        let request = OpenDeploymentRequest { manifest, release, ..self.opening() };
        if !dry_run && !edition.is_broken() {
            course.lock().editions.push(edition.0);
        }
        let steps = async {
            let opened = self.open(&request).await?;
            self.upload(edition, &opened).await?;
            let request = AdvanceDeploymentRequest {
                app: APP.to_owned(),
                deployment: opened.deployment,
                force: false,
                dry_run,
            };
            loop {
                let channel = self.any_channel();
                let send = || async {
                    AppsClient::new(channel.clone())
                        .advance_deployment(limited(request.clone(), TIMEOUT_MS))
                        .await
                };
                match self.retry(send).await?.phase() {
                    Phase::Staging | Phase::Confirming => sleep(RETRY_PAUSE / 5).await,
                    // Without an opening, an earlier deployment may still be activated.
                    phase => {
                        return Ok::<_, CallError>(
                            (phase == Phase::Done && !opened.is_current).then_some(channel),
                        );
                    }
                }
            }
        };
        let witness = match steps.await {
            // A repeat of a request may overtake a later one.
            Err(CallError::Grid(error)) if error.reason == Reason::InvalidRequest => {
                self.board.events.note("client", format_args!("the deployer hears {error}"));
                None
            }
            other => other.with_context(|| format!("deploying {edition:?}"))?,
        };
        let Some(witness) = witness else { return Ok(false) };
        ensure!(!dry_run && !edition.is_broken(), "{edition:?} has become current");
        sometimes!("releases deployed", release == 0);
        sometimes!("releases rolled back", release > 0);
        let course = &mut *course.lock();
        (course.confirmed, course.witness) = (course.editions.len() - 1, Some(witness));
        Ok(true)
    }

    async fn upload(&self, edition: Edition, opened: &OpenDeploymentResponse) -> Result<(), CallError> {
        for layer in opened.missing_layers.iter().cloned() {
            let data =
                edition.layers().into_iter().find(|content| content.starts_with(&layer)).unwrap_or_default();
            let request = UploadPieceRequest {
                app: APP.to_owned(),
                deployment: opened.deployment,
                layer,
                index: 0,
                data,
            };
            self.retry(|| async { self.apps().upload_piece(limited(request.clone(), TIMEOUT_MS)).await })
                .await?;
        }
        Ok(())
    }

    /// Once a release has the type, the nodes' own descriptors never return.
    async fn check_descriptors(&self, course: &Mutex<Course>) -> Result<()> {
        let Some(witness) = course.lock().witness.clone() else { return Ok(()) };
        let listed =
            ClusterClient::new(witness).list_types(limited(ListTypesRequest::default(), TIMEOUT_MS)).await;
        let types = listed.map(|listed| listed.into_inner().types).unwrap_or_default();
        for known in types.iter().filter(|known| known.name == STALL && known.release > 0) {
            let is_deployed =
                known.descriptors.windows(RELEASE_FILE.len()).any(|name| name == RELEASE_FILE.as_bytes());
            ensure!(is_deployed, "release {} has the descriptors of a node's program", known.release);
        }
        Ok(())
    }

    async fn keep_visiting(&self, visitor: u64, course: &Mutex<Course>) -> Result<()> {
        for number in 0.. {
            let (method, sleep_ms) =
                if visitor < ASKERS { ("Ask", 0) } else { ("Linger", self.random(LINGER_MS_MAX)) };
            let confirmed = course.lock().confirmed;
            let Answer { first, last } = self.visit(format!("{visitor}-{number}"), method, sleep_ms).await?;
            ensure!(first == last, "edition {last} has finished a workflow of edition {first}");
            let allowed = course.lock().editions[confirmed..].to_vec();
            ensure!(
                allowed.contains(&first),
                "edition {first} has begun a message, instead of one of {allowed:?}"
            );
            sometimes!("workflows outlive their release", allowed.len() > 3 && sleep_ms > 0);
            if !self.pause().await {
                break;
            }
        }
        Ok(())
    }

    async fn visit(&self, idempotency_key: String, method: &str, sleep_ms: u64) -> Result<Answer> {
        let call = CallRequest {
            agent: format!("{STALL}/{}", self.random(STALLS)),
            method: method.to_owned(),
            request: Visit { key: String::new(), sleep_ms }.encode_to_vec().into(),
            idempotency_key,
            timeout_ms: TIMEOUT_MS,
            max_staleness_ms: None,
        };
        let send = || async {
            self.grids[self.any_extension()].clone().call(limited(call.clone(), TIMEOUT_MS)).await
        };
        loop {
            match self.retry(send).await {
                // Before the first deployment, and on a server that can't reach the catalog since.
                Err(CallError::Grid(error))
                    if error.reason == Reason::UnknownType && !self.board.plan.adopts =>
                {
                    sleep(RETRY_PAUSE).await
                }
                answer => {
                    return Ok(Answer::decode(
                        answer.with_context(|| format!("{method} of {}", call.agent))?.response,
                    )?);
                }
            }
        }
    }

    /// Oldest first.
    async fn kept_releases(&self) -> Result<Vec<Release>> {
        let request = ListAppsRequest { app: APP.to_owned() };
        let mut listed = self
            .retry(|| async { self.apps().list_apps(limited(request.clone(), TIMEOUT_MS)).await })
            .await?;
        let mut app = listed.apps.pop().unwrap_or_default();
        app.releases.retain(|release| release.number != app.deploying);
        Ok(app.releases)
    }

    fn opening(&self) -> OpenDeploymentRequest {
        let (app, adopt) = (APP.to_owned(), self.board.plan.adopts);
        OpenDeploymentRequest { app, adopt, actor: actor(), reason: actor(), ..Default::default() }
    }

    fn apps(&self) -> AppsClient<Channel> {
        AppsClient::new(self.any_channel())
    }
}

//! Answers the extension that carries out a deployment.

use super::{
    code::Code,
    hosted_release::{Loaded, Role},
};
use crate::{
    executor::hosted::type_info, region::NodeContext, server::declared::topic_to_wire, type_check::release,
};
use afdg_proto::pb::internal::{
    AdmitReleaseRequest, AdmitReleaseResponse, CheckReleaseRequest, CheckReleaseResponse, GetReleasesRequest,
    GetReleasesResponse,
};
use afdg_region_leader::outline_of;
use afdg_types::{
    GridError, Reason,
    apps::{AppChange, Release},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Longest wait of a request for the routes, and then for its release. Both fit into an attempt of the extension.
const WAIT_MAX: Duration = Duration::from_millis(900);
/// Time limit for the start of a worker that a check needs.
const START_TIMEOUT: Duration = Duration::from_secs(20);

pub async fn admit(
    here: &NodeContext,
    request: AdmitReleaseRequest,
) -> Result<AdmitReleaseResponse, GridError> {
    let AdmitReleaseRequest { manifest, signature, app } = request;
    let (loader, refused) = (&here.hosted.loader, |why| GridError::new(Reason::InvalidRequest, why));
    if manifest.is_empty() {
        return Ok(AdmitReleaseResponse {
            platform: Some(loader.platform().await.map_err(refused)?),
            ..Default::default()
        });
    }
    let candidate =
        loader.admit(&app, manifest, signature, &here.hosted.code().apps).await.map_err(refused)?;
    Ok(AdmitReleaseResponse {
        platform: None,
        change: encode(&AppChange::Open { request_id: 0, candidate })?,
    })
}

pub async fn releases(
    here: &NodeContext,
    request: GetReleasesRequest,
) -> Result<GetReleasesResponse, GridError> {
    let code = await_revision(here, request.revision).await?;
    if let Some(hosted) = code.releases().get(&request.awaited) {
        let settled = async {
            hosted.await_loaded().await;
            if hosted.role() == Role::Current {
                let mut routes = here.routes.clone();
                let _ =
                    routes.wait_for(|routes| code.declared.is_fulfilled(&hosted.release.types, routes)).await;
            }
        };
        let _ = timeout(WAIT_MAX, settled).await;
    }
    let of_app = code.releases().iter().filter(|(_, hosted)| hosted.release.app == request.app);
    Ok(GetReleasesResponse { releases: of_app.map(|(id, hosted)| (*id, hosted.report())).collect() })
}

pub async fn check(
    here: &NodeContext,
    request: CheckReleaseRequest,
) -> Result<CheckReleaseResponse, GridError> {
    let code = await_revision(here, request.revision).await?;
    let app = code.apps.get(&request.app)?;
    if let Some(retired) = app.releases.get(&request.retired) {
        let current = lease(&code, app.current_release()).await?;
        let findings = release::check_retirement(here, current.host.as_ref(), retired).await;
        return Ok(CheckReleaseResponse { findings, ..Default::default() });
    }
    let open = app.deployment.as_ref().filter(|_| request.retired == 0).ok_or_else(changed)?;
    let staged = lease(&code, Some(&open.release)).await?;
    // Its findings are only warnings, so it must not delay the deployment for long.
    let older = lease(&code, app.releases.get(&request.older)).await.ok();
    let older = older.as_ref().map(|older| (older.host.as_ref() as _, request.older));
    let findings =
        release::check_deployment(here, app, staged.host.as_ref(), app.is_rollback(open), older).await;

    let types = staged.host.types();
    let outlines = types.iter().map(|one| (one.name.clone(), outline_of(one))).collect();
    let missing_topics = release::missing_topics(&types, &here.router.routes());
    Ok(CheckReleaseResponse {
        findings,
        change: encode(&AppChange::Activate { deployment: open.id, types: outlines })?,
        types: types.iter().map(|one| type_info(one).into()).collect(),
        missing_topics: missing_topics.iter().map(topic_to_wire).collect(),
    })
}

/// Waits briefly until the node follows the apps of this revision, or of a later one.
pub async fn await_revision(here: &NodeContext, revision: u64) -> Result<Arc<Code>, GridError> {
    let mut codes = here.hosted.watch_code();
    let followed = timeout(WAIT_MAX, codes.wait_for(|code| code.apps.revision >= revision)).await;
    let code = followed.ok().and_then(Result::ok).map(|code| Arc::clone(&code));
    code.ok_or_else(|| GridError::new(Reason::NotReady, "the node has not received the latest routes"))
}

async fn lease(code: &Code, release: Option<&Release>) -> Result<Arc<Loaded>, GridError> {
    let hosted = release.and_then(|release| code.releases().get(&release.id)).ok_or_else(changed)?;
    timeout(START_TIMEOUT, hosted.await_lease(false)).await.ok().flatten().ok_or_else(|| hosted.unavailable())
}

fn changed() -> GridError {
    GridError::new(Reason::NotReady, "the app has changed meanwhile")
}

fn encode(change: &AppChange) -> Result<Bytes, GridError> {
    change.encode().map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

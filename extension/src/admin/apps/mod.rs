//! `afdg.admin.v1.Apps`. The catalog has all state of a deployment, so each of its requests may go to another extension.
//!
//! | module | job |
//! | --- | --- |
//! | `opening`, `advancing` | the steps of a deployment before and after its upload |
//! | `kept` | list and retire releases |
//! | `nodes` | the questions to region nodes |

mod advancing;
mod kept;
mod nodes;
mod opening;

use crate::{
    access::{Access, signed},
    admin::cluster::{reply, time_for},
    who::Who,
};
use afdg_catalog_client::CatalogClient;
use afdg_proto::pb::{
    admin::{
        AdvanceDeploymentRequest, AdvanceDeploymentResponse, DescribeAppRequest, DescribeAppResponse,
        GetPlatformRequest, GetPlatformResponse, ListAppsRequest, ListAppsResponse, OpenDeploymentRequest,
        OpenDeploymentResponse, RemoveAppRequest, RemoveAppResponse, RetireReleaseRequest,
        RetireReleaseResponse, UploadPieceRequest, UploadPieceResponse, apps_server,
    },
    internal::ChangeAppRequest,
};
use afdg_router::Router;
use afdg_types::{
    GridError, Reason,
    apps::{AppChange, Apps, check_app_name},
};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

pub(crate) struct AppsAdmin {
    pub(crate) catalog: CatalogClient,
    pub(crate) router: Router,
    pub(crate) access: Arc<Access>,
}

/// One request about one app, with its deadline.
struct AppRequest<'a> {
    catalog: &'a CatalogClient,
    router: &'a Router,
    app: String,
    until: Instant,
}

#[tonic::async_trait]
impl apps_server::Apps for AppsAdmin {
    async fn list_apps(
        &self,
        request: Request<ListAppsRequest>,
    ) -> Result<Response<ListAppsResponse>, Status> {
        let (who, app) = (Who::of_request(request.extensions()), &request.get_ref().app);
        let checked = self.check(
            &request,
            app,
            if app.is_empty() { |_, _, _| Ok(()) } else { Access::check_know_app },
        )?;
        reply(checked.list(|name| self.access.may_know_app(&who, name)).await)
    }

    async fn describe_app(
        &self,
        request: Request<DescribeAppRequest>,
    ) -> Result<Response<DescribeAppResponse>, Status> {
        reply(self.check(&request, &request.get_ref().app, Access::check_know_app)?.describe().await)
    }

    async fn get_platform(
        &self,
        request: Request<GetPlatformRequest>,
    ) -> Result<Response<GetPlatformResponse>, Status> {
        let checked = self.check(&request, &request.get_ref().app, Access::check_deploy)?;
        reply(checked.platform().await.map(|platform| GetPlatformResponse { platform: Some(platform) }))
    }

    async fn open_deployment(
        &self,
        request: Request<OpenDeploymentRequest>,
    ) -> Result<Response<OpenDeploymentResponse>, Status> {
        let checked = self.check(&request, &request.get_ref().app, Access::check_deploy)?;
        reply(checked.open(signed(request, |request| &mut request.actor)).await)
    }

    async fn upload_piece(
        &self,
        request: Request<UploadPieceRequest>,
    ) -> Result<Response<UploadPieceResponse>, Status> {
        let checked = self.check(&request, &request.get_ref().app, Access::check_deploy)?;
        reply(checked.upload(request.into_inner()).await.map(|()| UploadPieceResponse {}))
    }

    async fn advance_deployment(
        &self,
        request: Request<AdvanceDeploymentRequest>,
    ) -> Result<Response<AdvanceDeploymentResponse>, Status> {
        reply(
            self.check(&request, &request.get_ref().app, Access::check_deploy)?
                .advance(request.get_ref())
                .await,
        )
    }

    async fn retire_release(
        &self,
        request: Request<RetireReleaseRequest>,
    ) -> Result<Response<RetireReleaseResponse>, Status> {
        let checked = self.check(&request, &request.get_ref().app, Access::check_deploy)?;
        reply(checked.retire(signed(request, |request| &mut request.actor)).await)
    }

    async fn remove_app(
        &self,
        request: Request<RemoveAppRequest>,
    ) -> Result<Response<RemoveAppResponse>, Status> {
        let checked = self.check(&request, &request.get_ref().app, Access::check_deploy)?;
        reply(
            checked
                .remove(signed(request, |request| &mut request.actor))
                .await
                .map(|()| RemoveAppResponse {}),
        )
    }
}

impl AppsAdmin {
    /// Returns the request, if `check` allows it.
    fn check<T>(
        &self,
        request: &Request<T>,
        app: &str,
        check: fn(&Access, &Who, &str) -> Result<(), GridError>,
    ) -> Result<AppRequest<'_>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let checked = check(&self.access, &Who::of_request(request.extensions()), app);
        reply(checked.and_then(|()| if app.is_empty() { Ok(()) } else { check_app_name(app) }))?;
        Ok(AppRequest { catalog: &self.catalog, router: &self.router, app: app.to_owned(), until })
    }
}

impl AppRequest<'_> {
    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    async fn read(&self) -> Result<Apps, GridError> {
        self.catalog.read_apps(self.time_left()).await
    }

    /// Returns all apps after the change.
    async fn change(&self, (actor, reason): (&str, &str), change: &AppChange) -> Result<Apps, GridError> {
        let change = change.encode().map_err(|error| GridError::new(Reason::Internal, error.to_string()))?;
        let (actor, reason, app) = (actor.to_owned(), reason.to_owned(), self.app.clone());
        self.catalog
            .change_app(ChangeAppRequest { actor, reason, app, change, types: Vec::new() }, self.time_left())
            .await
    }
}

fn invalid(text: String) -> GridError {
    GridError::new(Reason::InvalidRequest, text)
}

//! `grpc.health.v1`: reports `SERVING` once calls can succeed, until the server begins to stop.
//!
//! Every agent type in the routes is also a service name with the status of the whole server, since some
//! clients check the service that they call. Checks need no credentials, so a name that anonymous callers may not know
//! gets that status whether or not the type exists.

use crate::{
    grpc::{encodings::ENCODINGS, gateway::built_in},
    rules,
};
use afdg_catalog_client::Routes;
use afdg_proto::status::of_grid_error;
use afdg_router::Router;
use afdg_types::{GridError, Reason, access::ANONYMOUS, limits::GRPC_MESSAGE_BYTES_MAX};
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use std::{convert::Infallible, sync::Arc};
use tokio::sync::watch;
use tonic::{Request, Response, Status, body::Body};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server,
};

/// Names for the whole server, for the generic services, and for readiness probes.
const NAMES: [&str; 4] = ["", "afdg.v1.Grid", "afdg.v1.Topics", "readiness"];
/// Name for liveness probes. Serving from the start until the process ends.
const LIVENESS: &str = "liveness";
/// Maximum size of a request, which contains only a name.
const REQUEST_BYTES_MAX: usize = 4 * 1024;

/// The status of the server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Health {
    routes: watch::Receiver<Arc<Routes>>,
    is_open_without_rules: bool,
    stopping: watch::Sender<bool>,
}

impl Health {
    pub(crate) fn new(router: &Router, is_open_without_rules: bool) -> Self {
        Self { routes: router.watch_routes(), is_open_without_rules, stopping: watch::Sender::new(false) }
    }

    pub(crate) fn service(&self) -> HealthService {
        HealthService(self.server())
    }

    pub(crate) fn server(&self) -> health_server::HealthServer<Self> {
        built_in!(health_server::HealthServer::new(self.clone()), REQUEST_BYTES_MAX)
    }

    pub(crate) fn stopping(&self) {
        self.stopping.send_replace(true);
    }

    /// Returns the status of a service, or `None` if there is no such service.
    fn status_of(&self, name: &str) -> Option<ServingStatus> {
        if name == LIVENESS {
            return Some(ServingStatus::Serving);
        }
        let routes = self.routes.borrow();
        // Without the catalog the last routes stay valid, and calls continue with them.
        let serves = routes.ready && !*self.stopping.borrow();
        let is_hidden = !rules::in_force(&routes, self.is_open_without_rules).may_know(ANONYMOUS, name);
        let is_known = is_hidden || NAMES.contains(&name) || routes.types.contains_key(name);
        is_known.then_some(if serves { ServingStatus::Serving } else { ServingStatus::NotServing })
    }
}

/// A client that watches the status of one service.
struct Watching {
    health: Health,
    stopping: watch::Receiver<bool>,
    service: String,
    told: Option<ServingStatus>,
}

impl Watching {
    /// Waits for a status that differs from the previous one. The status is `SERVICE_UNKNOWN` while there is
    /// no such service.
    async fn next(mut self) -> Option<(ServingStatus, Self)> {
        loop {
            let status = self.health.status_of(&self.service).unwrap_or(ServingStatus::ServiceUnknown);
            if self.told.replace(status) != Some(status) {
                return Some((status, self));
            }
            tokio::select! {
                changed = self.health.routes.changed() => changed.ok()?,
                changed = self.stopping.changed() => changed.ok()?,
            }
        }
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let name = request.into_inner().service;
        let status = self.status_of(&name).ok_or_else(|| {
            let shown: String = name.chars().take(80).collect();
            let text = format!("there is no service '{}' here", shown.escape_debug());
            let error = GridError::new(Reason::NotFound, text);
            of_grid_error(&error.with("resource_type", "service").with("resource_name", shown))
        })?;
        Ok(Response::new(response(status)))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let service = request.into_inner().service;
        let (health, stopping) = (self.clone(), self.stopping.subscribe());
        let watching = Watching { health, stopping, service, told: None };
        let statuses = futures::stream::unfold(watching, Watching::next);
        Ok(Response::new(statuses.map(|status| Ok(response(status))).boxed()))
    }
}

/// The gRPC service. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HealthService(health_server::HealthServer<Health>);

impl HealthService {
    pub(crate) fn call(
        &mut self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
        tower::Service::call(&mut self.0, request)
    }
}

//! Health checks with `grpc.health.v1`. A node is alive from its start, and ready while each of its replicas
//! leads or follows a leader.

use super::{metrics::Measured, rollout::Rollout};
use crate::{
    RegionNodeConfig,
    executor::action_services::ActionServices,
    region::{NodeContext, regions::Regions},
    server::{self, RegionNodeError},
};
use afdg_replication::ReplicaHost;
use afdg_router::Router;
use afdg_runtime::{Audience, Http2Limits, OnEnd, Tasks, close_silent, probe_routes};
use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{MissedTickBehavior, interval};
use tonic_health::{
    ServingStatus,
    pb::health_server::{Health as HealthCheck, HealthServer},
    server::HealthReporter,
};

/// Service names that report readiness. The empty name stands for the whole server.
const READINESS: [&str; 2] = ["", "readiness"];
/// Service name that reports liveness.
const LIVENESS: &str = "liveness";
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The node's health service, and its port for health checks and metrics.
pub struct Health<S> {
    pub service: HealthServer<S>,
    /// `None` if no separate port is configured.
    pub address: Option<SocketAddr>,
    replica_host: Arc<OnceLock<ReplicaHost>>,
    router: Arc<OnceLock<Router>>,
    actions: Arc<OnceLock<Arc<ActionServices>>>,
}

/// Serves health checks and metrics on the port for them. Called before the node's data is opened, which takes long if there
/// is much of it. Kubernetes would restart a node without this port.
pub async fn start(
    config: &RegionNodeConfig,
    tasks: &Tasks,
    measured: Measured,
    rollout: Arc<Rollout>,
) -> Result<Health<impl HealthCheck>, RegionNodeError> {
    let (reporter, service) = tonic_health::server::health_reporter();
    begin(&reporter).await;
    tasks.spawn("health", OnEnd::StopServer, follow(reporter, measured.regions.clone(), rollout));
    let actions = Arc::clone(&measured.actions);
    let (replica_host, node_router) = (Arc::clone(&measured.replica_host), Arc::clone(&measured.router));
    let address = match &config.health_listen {
        None => None,
        Some(address) => {
            let (listener, bound) = server::listen(&measured.world, address, Audience::Probes).await?;
            let token = measured.world.metrics_token.clone();
            let routes = probe_routes(service.clone(), measured.measure(), token);
            // Prometheus uses HTTP/1.1.
            let router = Http2Limits::PEERS.server().accept_http1(true).add_routes(routes);
            server::serve(tasks, "serve-health", router, close_silent(listener));
            Some(bound)
        }
    };
    Ok(Health { service, address, replica_host, router: node_router, actions })
}

impl<S> Health<S> {
    /// Provides the routes, from which the metrics take the names of topics.
    pub fn set_context(&self, here: &NodeContext) {
        self.router.get_or_init(|| Router::clone(&here.router));
        self.actions.get_or_init(|| Arc::clone(&here.actions));
    }

    /// The node's data is open, so the metrics can include it.
    pub fn opened(&self, replica_host: &ReplicaHost) {
        // Called once.
        let _ = self.replica_host.set(replica_host.clone());
    }
}

/// Reports the node as alive and not yet ready.
async fn begin(reporter: &HealthReporter) {
    reporter.set_service_status(LIVENESS, ServingStatus::Serving).await;
    set(reporter, false).await;
}

/// Reports the node as ready while all its replicas run, and each has confirmed its leadership or follows a
/// leader closely.
///
/// A rolling update must wait until a restarted node is ready. Otherwise a region could lose its quorum when
/// the next node stops, or an app its last workers. It must also end at a node whose new code is broken.
async fn follow(reporter: HealthReporter, regions: Regions, rollout: Arc<Rollout>) {
    let mut look = interval(LOOK_EVERY);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut was_ready, mut has_started) = (false, false);
    loop {
        look.tick().await;
        has_started = has_started || (regions.are_ready() && !rollout.is_starting_releases());
        let is_ready = has_started && regions.are_ready() && !rollout.is_held();
        if is_ready != was_ready {
            was_ready = is_ready;
            set(&reporter, is_ready).await;
        }
    }
}

async fn set(reporter: &HealthReporter, is_ready: bool) {
    let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
    for service in READINESS {
        reporter.set_service_status(service, status).await;
    }
}

//! The life of a region node: config, start, serve, drain.

#![expect(clippy::result_large_err, reason = "a server fails at most once, and its error type is public")]

mod catalog_copy;
mod data_folder;
pub mod declared;
mod enrollment;
pub mod health;
mod heartbeats;
pub mod metrics;
pub mod node_file;
mod rollout;
pub mod service;

use crate::{
    apps::{self, NoLoader, ReleaseLoader},
    config::{AdvertisedError, RegionNodeConfig},
    executor::{action_services::ActionServices, crashes, hosted::Hosted},
    expiry,
    purge::Purges,
    region::{
        NodeContext, handover,
        regions::{self, CatalogHeard, Regions},
    },
    server::{
        declared::Declared,
        metrics::{HostMetrics, HostWorkers, Measured},
        service::RegionService,
    },
    store::storage::Storage,
    topics::subscriptions::{self, ActiveReaders},
    transfer::{shift, snapshots::Snapshots},
    type_check,
};
use afdg_agent::host::AgentHost;
use afdg_catalog_client::{InvalidAddresses, RoutesReporter};
use afdg_proto::{
    pb::internal::{
        catalog_copies_server::CatalogCopiesServer,
        region_node_server::RegionNodeServer as RegionNodeEndpoint,
    },
    peer_auth::PeersOnly,
};
use afdg_region_client::RegionClients;
use afdg_region_leader::NodeLoad;
use afdg_replication::{DiskSpace, HostConfig, IdentityError, ReplicaHost, StartError};
use afdg_router::Router;
use afdg_runtime::{Audience, ClusterClock, FolderLock, Http2Limits, Listener, OnEnd, Tasks, World};
use afdg_types::{GridError, NodeId, RegionId, Role, limits::FRAME_BYTES_MAX};
use catalog_copy::CatalogCopy;
use data_folder::DataFolder;
use enrollment::Enrollment;
use futures::future::BoxFuture;
use heartbeats::{OldData, Reporter};
use rollout::Rollout;
use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Router as Services;

/// Timeout for transferring leadership before a stop.
const TRANSFER_LIMIT: Duration = Duration::from_secs(5);
/// Timeout for ending the background tasks.
const TASKS_LIMIT: Duration = Duration::from_secs(5);

/// An error that prevents a region node from starting.
#[derive(Debug, thiserror::Error)]
pub enum RegionNodeError {
    #[error("can't listen on {address}: {error}")]
    Listen { address: String, error: io::Error },
    #[error(transparent)]
    Advertised(#[from] AdvertisedError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("the data folder can't be used: {0}")]
    Folder(io::Error),
    #[error(transparent)]
    Catalog(#[from] InvalidAddresses),
    #[error("the catalog does not take this node: {0}")]
    Register(GridError),
    #[error(transparent)]
    Replication(#[from] StartError),
    #[error(transparent)]
    OldData(#[from] OldData),
    #[error(transparent)]
    Incompatible(#[from] type_check::Incompatible),
}

/// A running region node.
pub struct RunningRegionNode {
    pub node: NodeId,
    pub local_address: SocketAddr,
    pub health_address: Option<SocketAddr>,
    node_context: NodeContext,
    regions: Regions,
    replica_host: ReplicaHost,
    rollout: Arc<Rollout>,
    /// Closes the connections of other servers.
    cut: CancellationToken,
    _folder: Arc<dyn FolderLock>,
}

impl RunningRegionNode {
    /// Waits until the node can't continue, and returns the reason.
    pub async fn failed(&self) -> String {
        self.node_context.tasks.failed().await
    }

    /// Returns the regions that this node leads at the moment.
    pub fn leads(&self) -> Vec<RegionId> {
        let all = self.regions.all();
        all.into_iter().filter(|(_, handle)| handle.status().lead.is_mine).map(|(region, _)| region).collect()
    }

    /// Waits at most `limit` until the catalog confirms that all regions keep their majority without this node.
    pub(crate) async fn await_permission_to_stop(&self, limit: Duration) {
        self.rollout.await_permission(limit).await;
    }

    /// Transfers leadership of the node's regions to other replicas, then stops the node. The node stays a
    /// member of its regions, because it may start again.
    pub fn drain(self) -> BoxFuture<'static, ()> {
        // Boxed, so that programs which start a server don't compile its code again.
        Box::pin(async move {
            self.rollout.begin_stop();
            regions::finish_actions(&self.regions, &self.node_context).await;
            regions::give_up_leads(&self.regions, &self.node_context, Instant::now() + TRANSFER_LIMIT).await;
            self.stop().await;
        })
    }

    /// Stops the node without transferring leadership. The regions that it leads are unavailable until other
    /// replicas have elected a leader.
    ///
    /// Use this if no other node can take over because all of them stop, or to imitate a failure. Otherwise
    /// use [`Self::drain`].
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            for (_, handle) in self.regions.all() {
                handle.replica.shutdown().await;
            }
            if !self.node_context.tasks.drain(TASKS_LIMIT).await {
                tracing::warn!("some tasks did not end in time");
            }
            self.regions.clear();
            self.replica_host.close().await;
        })
    }

    /// Like [`Self::stop`], without the grace period for requests in flight. Other servers repeat them, as after a failure.
    pub fn stop_at_once(self) -> BoxFuture<'static, ()> {
        self.cut.cancel();
        self.stop()
    }
}

/// Starts region nodes.
pub struct RegionNodeServer;

impl RegionNodeServer {
    /// Starts a node that runs the agents of `host`.
    ///
    /// Returns once the node serves requests. A new node must register with the catalog first. A node that
    /// has registered before also starts while the catalog can't be reached.
    pub fn start(
        config: RegionNodeConfig,
        world: World,
        host: Arc<dyn AgentHost>,
    ) -> BoxFuture<'static, Result<RunningRegionNode, RegionNodeError>> {
        Self::start_with_apps(config, world, host, Arc::new(NoLoader))
    }

    /// Like [`Self::start`], for a node that also runs the releases of apps.
    #[doc(hidden)] // For the simulator.
    pub fn start_with_apps(
        config: RegionNodeConfig,
        world: World,
        host: Arc<dyn AgentHost>,
        loader: Arc<dyn ReleaseLoader>,
    ) -> BoxFuture<'static, Result<RunningRegionNode, RegionNodeError>> {
        Self::start_measured(config, world, (host, loader), (Arc::new(|_| ()), Arc::new(|| (0, 0))))
    }

    /// Like [`Self::start`], for a host that has metrics of its own.
    pub(crate) fn start_measured(
        config: RegionNodeConfig,
        world: World,
        code: (Arc<dyn AgentHost>, Arc<dyn ReleaseLoader>),
        of_host: (HostMetrics, HostWorkers),
    ) -> BoxFuture<'static, Result<RunningRegionNode, RegionNodeError>> {
        Box::pin(async move {
            let tasks = Tasks::new();
            let started = start(config, world, code, of_host, &tasks).await;
            if started.is_err() {
                tasks.drain(TASKS_LIMIT).await;
            }
            started
        })
    }
}

async fn start(
    config: RegionNodeConfig,
    world: World,
    (host, loader): (Arc<dyn AgentHost>, Arc<dyn ReleaseLoader>),
    (host_metrics, workers): (HostMetrics, HostWorkers),
    tasks: &Tasks,
) -> Result<RunningRegionNode, RegionNodeError> {
    let declared =
        Declared::of(&host.types()).map_err(|error| type_check::Incompatible::of_declaration(&error))?;
    let mut folder = DataFolder::open(&config, &world).await?;
    let (listener, local_address) = listen(&world, &config.listen, Audience::Servers).await?;
    let address = config.advertised(local_address)?;
    let clock = ClusterClock::new(Arc::clone(&world.clock));
    let world = World { clock: clock.clone(), ..world };
    let enrollment =
        Enrollment::register(&config, &world, tasks, host.as_ref(), address, &mut folder).await?;
    let (node, hosted) = (enrollment.node(), Hosted::new(host, declared, loader, &world));

    enrollment.catalog().report_reloads(tasks, Role::RegionNode, &config.name, &world.reloads);
    let storage = Storage::start(&config, &world, tasks);
    let purges = Purges::open(&world, config.folder.clone()).await;
    let measured = Measured::new(&world, &storage, purges.clone(), host_metrics);
    let Measured { regions, hops, readers, .. } = measured.clone();
    let rollout = Arc::new(Rollout::new(config.revision.clone(), &hosted));
    let health = health::start(&config, tasks, measured, Arc::clone(&rollout)).await?;
    let host_config =
        host_config(&config, node, folder.node_file().incarnation(), storage.disk_space.clone());
    let replica_host = ReplicaHost::open(&world, tasks, host_config).await?;
    health.opened(&replica_host);
    let reporter = Reporter {
        regions: regions.clone(),
        replica_host: replica_host.clone(),
        versions: Arc::clone(&hosted.versions),
        accept_older_data: config.accept_older_data,
        rollout: Arc::clone(&rollout),
        workers,
        recent_schemas: enrollment.recent_schemas().to_vec(),
    };
    reporter.check_data(&enrollment).await?;

    let routes = enrollment.catalog().watch_routes(tasks, &config.name, &clock);
    let (instance, name) = (world.entropy.random_u64(), config.name.clone());
    enrollment.catalog().report_routes(
        tasks,
        RoutesReporter { instance, name, extension_port: None },
        routes.clone(),
    );
    let following = regions::follow_addresses(routes.clone(), replica_host.addresses().clone());
    tasks.spawn("follow addresses", OnEnd::StopServer, following);
    let clients = RegionClients::new(Arc::clone(&world.net), config.peer_token.clone(), tasks.clone());
    let gate = crashes::start(&config, &world, tasks, node, enrollment.catalog().clone(), routes.clone());
    let router = Arc::new(Router::new(routes.clone(), clients, &world));
    let here = NodeContext {
        actions: ActionServices::start(&router, regions.watches(), tasks),
        node,
        gate,
        router,
        routes,
        world,
        tasks: tasks.clone(),
        started: Instant::now(),
        hosted,
        storage,
        load: NodeLoad::default(),
        hops,
        fail_points: config.fail_points,
    };
    health.set_context(&here);
    apps::follow::start(&here, &regions, &config.folder).await;
    let copies = keep_catalog_copy(&config, &here, &enrollment);
    let (catalog, heard) = (enrollment.catalog().clone(), CatalogHeard::default());
    let snapshots = Snapshots::default();
    tasks.spawn("expire snapshots", OnEnd::StopServer, snapshots.clone().expire());
    let reconciling = regions::reconcile(
        regions.clone(),
        replica_host.clone(),
        here.clone(),
        heard.clone(),
        snapshots.clone(),
    );
    tasks.spawn("reconcile-regions", OnEnd::StopServer, reconciling);
    let reporting = reporter.run(enrollment, heard, clock, here.world.memory_bytes);
    tasks.spawn("heartbeat", OnEnd::StopServer, reporting);
    spawn_duties(&here, &regions, &snapshots, &readers);
    let declaring = declared::declare(here.clone(), regions.clone(), catalog, config.name.clone());
    tasks.spawn("declare", OnEnd::PanicStopsServer, declaring);
    let purging = purges.clone().run(replica_host.clone(), config.checkpoints.purge_every_ms);
    tasks.spawn("purge files", OnEnd::StopServer, purging);

    let service = RegionService::new(regions.clone(), here.clone(), snapshots, readers, purges);
    let services =
        services(&config, &here, service, &replica_host).add_service(health.service).add_service(copies);
    let cut = serve(tasks, "serve", services, listener);
    if config.fail_points.any() {
        tracing::warn!(fail_points = ?config.fail_points, "this node ends at fail points, for a test");
    }
    tracing::info!(name = config.name, %node, address = %local_address, "the region node runs");
    Ok(RunningRegionNode {
        node,
        local_address,
        health_address: health.address,
        node_context: here,
        regions,
        replica_host,
        rollout,
        cut,
        _folder: folder.lock(),
    })
}

/// Spawns the tasks that work for the regions which this node leads.
fn spawn_duties(here: &NodeContext, regions: &Regions, snapshots: &Snapshots, readers: &Arc<ActiveReaders>) {
    let shifting = shift::attend(regions.clone(), here.clone(), snapshots.clone());
    here.tasks.spawn("shift slots", OnEnd::StopServer, shifting);
    let following = handover::follow_versions(regions.clone(), here.clone());
    here.tasks.spawn("follow versions", OnEnd::StopServer, following);
    let reading = subscriptions::attend(regions.clone(), here.clone(), Arc::clone(readers));
    here.tasks.spawn("run subscriptions", OnEnd::StopServer, reading);
    here.tasks.spawn("expire agents", OnEnd::StopServer, expiry::sweep_all(regions.clone(), here.clone()));
    let collecting = apps::garbage::collect(regions.clone(), here.clone());
    here.tasks.spawn("delete unused layers", OnEnd::StopServer, collecting);
}

/// Returns the services for other servers.
fn services(
    config: &RegionNodeConfig,
    here: &NodeContext,
    service: RegionService,
    replica_host: &ReplicaHost,
) -> Services {
    let endpoint = RegionNodeEndpoint::new(service)
        .max_decoding_message_size(FRAME_BYTES_MAX)
        .max_encoding_message_size(FRAME_BYTES_MAX);
    let endpoint =
        PeersOnly::new(endpoint, Role::RegionNode, config.peer_token.clone(), here.world.refusals.of_peers());
    Http2Limits::PEERS.server().add_service(endpoint).add_service(replica_host.peer_endpoint())
}

/// Spawns the task that stores copies of the catalog, and returns the service that reads them.
fn keep_catalog_copy(
    config: &RegionNodeConfig,
    here: &NodeContext,
    enrollment: &Enrollment,
) -> PeersOnly<CatalogCopiesServer<CatalogCopy>> {
    let copy =
        CatalogCopy::new(Arc::clone(&here.world.disk), &config.folder, enrollment.registered().clone());
    let keeping =
        copy.clone().keep_current(enrollment.catalog().clone(), here.routes.clone(), here.tasks.draining());
    here.tasks.spawn_until_done("copy the catalog", OnEnd::PanicStopsServer, keeping);
    let (service, token) = (CatalogCopiesServer::new(copy), config.peer_token.clone());
    PeersOnly::new(service, Role::RegionNode, token, here.world.refusals.of_peers())
}

fn host_config(
    config: &RegionNodeConfig,
    node: NodeId,
    incarnation: &str,
    disk_space: DiskSpace,
) -> HostConfig {
    HostConfig {
        folder: config.folder.clone(),
        server_id: node.0,
        data_name: incarnation.to_owned(),
        configured_addresses: BTreeMap::new(),
        peer_token: config.peer_token.clone(),
        role: Role::RegionNode,
        timing: config.timing,
        checkpoints: config.checkpoints,
        disk_space,
        substitutes: config.substitutes.clone(),
    }
}

/// Binds `address`. Also returns the local address, in which port 0 is replaced.
pub(crate) async fn listen(
    world: &World,
    address: &str,
    audience: Audience,
) -> Result<(Box<dyn Listener>, SocketAddr), RegionNodeError> {
    let failed = |error| RegionNodeError::Listen { address: address.to_owned(), error };
    let listener = world.net.bind(address, audience).await.map_err(failed)?;
    let local_address = listener.local_address().map_err(failed)?;
    Ok((listener, local_address))
}

/// Serves until the drain. Returns a token that closes all connections.
pub(crate) fn serve(
    tasks: &Tasks,
    name: &'static str,
    router: Services,
    listener: Box<dyn Listener>,
) -> CancellationToken {
    let cut = CancellationToken::new();
    let serving = afdg_runtime::serve_until_cut(router, listener, tasks.draining(), cut.clone());
    let failing = tasks.clone();
    tasks.spawn_until_done(name, OnEnd::StopServer, async move {
        if let Err(why) = serving.await {
            failing.fail(format!("serving ended: {why}"));
        }
    });
    cut
}

//! The life of a catalog server: start, run, drain.

#![expect(clippy::result_large_err, reason = "a server fails at most once, and its error type is public")]

use crate::{
    announce::Announcer,
    applied_routes::AppliedRoutes,
    audit_lines::log_new_records,
    bulk_commands::BulkCommands,
    claims::Claims,
    config::{CatalogConfig, ConfigError},
    confirmation::Confirmation,
    hints::HintTable,
    initialize::initialize,
    log::CatalogLog,
    metrics,
    reach::{ConnectBack, data_of},
    rebuild::Rebuilder,
    reconcile::{Patience, Reconciler},
    relay::Relay,
    services::{ClusterService, CopiesService, Core, NodesService},
    shared_machine::{NoObserver, SharedMachine},
    soft::Soft,
    table::{Published, publish},
    time::TimeKeeper,
};
use afdg_catalog_machine::CatalogState;
use afdg_proto::{
    pb::{
        admin::cluster_server::ClusterServer,
        internal::{catalog_copies_server::CatalogCopiesServer, catalog_server},
    },
    peer_auth::PeersOnly,
};
use afdg_replication::{
    Addresses, CheckpointPolicy, DiskSpace, HostConfig, Identity, IdentityError, Replica, ReplicaHost,
    StartError, format_0,
};
use afdg_runtime::{
    Audience, ClusterClock, FolderLock, Http2Limits, Listener, Measure, OnEnd, Tasks, World, serve,
};
use afdg_types::{Role, limits::FRAME_BYTES_MAX};
use futures::future::BoxFuture;
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

const ROLE: &str = "catalog";
/// Raft group of the catalog. Regions use the groups from 1 on.
const GROUP: u64 = 0;
/// Timeout for transferring leadership before a stop.
const TRANSFER_LIMIT: Duration = Duration::from_secs(2);
/// Timeout for stopping the replica.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// An error that prevents a catalog server from starting.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the data folder can't be used: {0}")]
    Identity(#[from] IdentityError),
    #[error("can't listen on {address}: {error}")]
    Listen { address: String, error: std::io::Error },
    #[error("replication: {0}")]
    Replication(#[from] StartError),
}

/// Starts catalog servers.
pub struct CatalogServer;

/// For tasks that end only after the replica has. The replica stops the server itself, with an error that names the cause.
const ENDS_WITH_REPLICA: OnEnd = OnEnd::PanicStopsServer;

/// A running catalog server. Its tasks continue if it is dropped without [`Running::drain`].
pub struct Running {
    pub local_address: SocketAddr,
    tasks: Tasks,
    replica: Replica<SharedMachine>,
    host: ReplicaHost,
    state: watch::Receiver<Arc<CatalogState>>,
    confirmation: Confirmation,
    world: World,
    drain_limit: Duration,
    _folder: Arc<dyn FolderLock>,
}

impl CatalogServer {
    /// Starts a server on `config.listen`.
    pub async fn start(config: CatalogConfig, world: World) -> Result<Running, HostError> {
        config.check()?;
        let listener = world
            .net
            .bind(&config.listen, Audience::Servers)
            .await
            .map_err(|error| HostError::Listen { address: config.listen.clone(), error })?;
        Self::start_on(config, world, listener).await
    }

    /// Starts a server on a socket that is already listening. This lets a test learn the addresses of all
    /// servers before it starts the first one.
    pub fn start_on(
        config: CatalogConfig,
        world: World,
        listener: Box<dyn Listener>,
    ) -> BoxFuture<'static, Result<Running, HostError>> {
        // Boxed, so that programs which start a server don't compile its code again.
        Box::pin(async move {
            config.check()?;
            let local_address = listener
                .local_address()
                .map_err(|error| HostError::Listen { address: config.listen.clone(), error })?;
            let is_readable = |command: &[u8]| afdg_catalog_machine::Command::decode(command).is_ok();
            format_0::refuse(&*world.disk, &config.folder, is_readable).await.map_err(IdentityError::from)?;
            let mut identity =
                Identity::open(&*world.disk, &config.folder, ROLE, &config.id.to_string()).await?;

            let tasks = Tasks::new();
            let started = Self::start_replica(&config, &world, &tasks, &mut identity).await;
            let (host, replica, state) = match started {
                Ok(parts) => parts,
                Err(error) => {
                    // Tasks that have already started must not continue without their server.
                    tasks.drain(SHUTDOWN_LIMIT).await;
                    return Err(error);
                }
            };
            let folder = identity.lock();
            let clock = ClusterClock::new(Arc::clone(&world.clock));
            let world = World { clock: clock.clone(), ..world };
            let confirmation = Confirmation::default();
            let server = Assembly { config, world, clock, tasks, replica, state, confirmation };
            server.spawn(host.clone(), identity, listener);
            let Assembly { config, tasks, replica, state, confirmation, world, .. } = server;
            tracing::info!(id = config.id, address = %local_address, "the catalog server runs");
            let drain_limit = Duration::from_millis(config.drain_ms_max);
            Ok(Running {
                local_address,
                tasks,
                replica,
                host,
                state,
                confirmation,
                world,
                drain_limit,
                _folder: folder,
            })
        })
    }

    /// Starts this server's replica of the catalog. If the server has lost its rows, fetches them from
    /// another server first.
    async fn start_replica(
        config: &CatalogConfig,
        world: &World,
        tasks: &Tasks,
        identity: &mut Identity,
    ) -> Result<(ReplicaHost, Replica<SharedMachine>, watch::Receiver<Arc<CatalogState>>), HostError> {
        let disk_space = DiskSpace::new(None);
        let watched = disk_space.clone().watch(Arc::clone(&world.disk), config.folder.clone());
        tasks.spawn("watch-disk-space", OnEnd::Finish, watched);
        let host_config = HostConfig {
            folder: config.folder.clone(),
            server_id: config.id,
            data_name: data_of(config.id),
            configured_addresses: config.servers.clone(),
            peer_token: config.peer_token.clone(),
            role: Role::Catalog,
            timing: config.timing,
            checkpoints: CheckpointPolicy::default(),
            disk_space: disk_space.clone(),
            substitutes: config.substitutes.clone(),
        };
        let host = ReplicaHost::open(world, tasks, host_config).await?;
        let (machine, state) = SharedMachine::new(config.substitutes.format_version);
        let mut peers: BTreeSet<u64> = config.servers.keys().copied().collect();
        peers.remove(&config.id);
        if !peers.is_empty() && host.lacks_rows(GROUP)? {
            host.fetch_rows(GROUP, || peers.clone()).await?;
        }
        let replica = Replica::start(&host, GROUP, machine, Box::new(NoObserver)).await?;
        let cluster = state.borrow().cluster.as_ref().map(|cluster| cluster.id.clone());
        if let Some(cluster) = cluster {
            identity.join_cluster(&*world.disk, &cluster).await?;
        }
        Ok((host, replica, state))
    }
}

/// The parts from which the server's tasks are created.
struct Assembly {
    config: CatalogConfig,
    world: World,
    clock: Arc<ClusterClock>,
    tasks: Tasks,
    replica: Replica<SharedMachine>,
    state: watch::Receiver<Arc<CatalogState>>,
    confirmation: Confirmation,
}

impl Assembly {
    fn spawn(&self, host: ReplicaHost, identity: Identity, listener: Box<dyn Listener>) {
        let Self { config, world, clock, tasks, replica, state, confirmation } = self;
        let addresses = host.addresses().clone();
        let servers: BTreeSet<u64> = config.servers.keys().copied().chain([config.id]).collect();
        let own_address = config.own_address().to_owned();
        let instance = world.entropy.random_u64().max(1);
        let log: Arc<dyn CatalogLog> = Arc::new(replica.clone());
        let (soft, hints) = (Arc::new(Soft::default()), Arc::new(HintTable::new()));
        let core = Arc::new(Core {
            log: Arc::clone(&log),
            state: state.clone(),
            soft: Arc::clone(&soft),
            hints: Arc::clone(&hints),
            confirmation: confirmation.clone(),
            applied_routes: AppliedRoutes::default(),
            bulk_commands: BulkCommands::default(),
            claims: Claims::new(),
            id: config.id,
            instance,
            address: own_address.clone(),
            first_servers: servers.clone(),
            addresses: addresses.clone(),
            world: world.clone(),
            clock: Arc::clone(clock),
            disk_space: host.disk_space().clone(),
            peer_token: config.peer_token.clone(),
            lease: Duration::from_millis(config.lease_ms),
            format_version: config.substitutes.format_version,
        });
        tasks.spawn("confirm", ENDS_WITH_REPLICA, confirmation.clone().renew(Arc::clone(&log)));
        tasks.spawn("log audit records", ENDS_WITH_REPLICA, log_new_records(state.clone()));
        let (published, receiver) = watch::channel(Arc::new(Published::default()));
        tasks.spawn(
            "publish routes",
            ENDS_WITH_REPLICA,
            publish(state.clone(), Arc::clone(&hints), published),
        );
        self.spawn_serving(core, receiver, &host, listener);

        let reconciler = Reconciler {
            log: Arc::clone(&log),
            state: state.clone(),
            soft: Arc::clone(&soft),
            world: world.clone(),
            own: (config.id, own_address.clone()),
            time: TimeKeeper::new(Arc::clone(clock), servers.len()),
            first_servers: servers.clone(),
            bootstrap: config.bootstrap,
            access: config.access.clone(),
            format_version: config.substitutes.format_version,
            patience: Patience {
                lease: Duration::from_millis(config.lease_ms),
                dead_after: Duration::from_millis(config.dead_after_ms),
            },
        };
        let rebuilding = self.rebuild();
        tasks.spawn("reconcile", ENDS_WITH_REPLICA, async move {
            // First, because the reconciler would form a new cluster.
            rebuilding.await;
            reconciler.run().await;
        });
        let connect_back = ConnectBack {
            soft,
            state: state.clone(),
            net: Arc::clone(&world.net),
            token: config.peer_token.clone(),
        };
        tasks.spawn("connect back", OnEnd::StopServer, connect_back.run());
        let announcer = Announcer {
            id: config.id,
            instance,
            address: own_address,
            confirmation: confirmation.clone(),
            tasks: tasks.clone(),
            named: watch::Sender::new(servers),
            obstacles: Default::default(),
            format_version: config.substitutes.format_version,
            addresses: addresses.clone(),
            state: state.clone(),
            log: Arc::clone(&log),
            clock: Arc::clone(clock),
            disk_space: host.disk_space().clone(),
            reloads: world.reloads.clone(),
            net: Arc::clone(&world.net),
            token: config.peer_token.clone(),
        };
        tasks.spawn("announce", ENDS_WITH_REPLICA, announcer.run());
        tasks.spawn(
            "follow addresses",
            ENDS_WITH_REPLICA,
            follow_addresses(state.clone(), addresses.clone()),
        );
        let relay = Relay {
            log,
            addresses,
            net: Arc::clone(&world.net),
            token: config.peer_token.clone(),
            hints,
            name: format!("catalog {}", config.id),
        };
        tasks.spawn("relay hints", ENDS_WITH_REPLICA, relay.run());
        let store_cluster_id = store_cluster_id(identity, state.clone(), world.clone(), tasks.clone());
        tasks.spawn("store cluster id", OnEnd::Finish, store_cluster_id);
        let initialize = initialize(replica.clone(), config.clone(), world.clone(), tasks.clone());
        tasks.spawn("initialize", OnEnd::Finish, initialize);
    }

    /// Returns a future that ends when the configuration asks for no rebuild, or the catalog has data.
    fn rebuild(&self) -> BoxFuture<'static, ()> {
        let Some(config) = self.config.rebuild.clone() else { return Box::pin(async {}) };
        let (world, token) = (self.world.clone(), self.config.peer_token.clone());
        let rebuilder = Rebuilder { config, log: Arc::new(self.replica.clone()), world, token };
        Box::pin(rebuilder.run(self.state.clone()))
    }

    fn spawn_serving(
        &self,
        core: Arc<Core>,
        published: watch::Receiver<Arc<Published>>,
        host: &ReplicaHost,
        listener: Box<dyn Listener>,
    ) {
        let token = &self.config.peer_token;
        let reloads = PeersOnly::new(
            core.soft.reloads.service(),
            Role::Catalog,
            token.clone(),
            self.world.refusals.of_peers(),
        );
        let draining = self.tasks.draining();
        let nodes = NodesService::new(Arc::clone(&core), published, draining.clone());
        let nodes = catalog_server::CatalogServer::new(nodes)
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX);
        let copies = CatalogCopiesServer::new(CopiesService(Arc::clone(&core)));
        let cluster = ClusterServer::new(ClusterService::new(core))
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX);
        let router = Http2Limits::PEERS
            .server()
            .add_service(reloads)
            .add_service(host.peer_endpoint())
            .add_service(PeersOnly::new(copies, Role::Catalog, token.clone(), self.world.refusals.of_peers()))
            .add_service(PeersOnly::new(nodes, Role::Catalog, token.clone(), self.world.refusals.of_peers()))
            .add_service(PeersOnly::new(
                cluster,
                Role::Catalog,
                token.clone(),
                self.world.refusals.of_peers(),
            ));
        let tasks = self.tasks.clone();
        self.tasks.spawn_until_done("serve", OnEnd::StopServer, async move {
            if let Err(why) = serve(router, listener, draining).await {
                tasks.fail(format!("the catalog can't serve: {why}"));
            }
        });
    }
}

/// Keeps `addresses` up to date with the catalog servers' addresses in the replicated state.
async fn follow_addresses(mut state: watch::Receiver<Arc<CatalogState>>, addresses: Addresses) {
    loop {
        let now = Arc::clone(&state.borrow_and_update());
        if let Err(error) = addresses.follow(now.epoch.0, now.servers.clone()).await {
            tracing::warn!(%error, "the catalog servers' addresses can't be stored for the next start");
        }
        if state.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until the cluster is formed, then stores its id in the data folder. Stops the server if the folder
/// belongs to another cluster or can't be written.
async fn store_cluster_id(
    mut identity: Identity,
    mut state: watch::Receiver<Arc<CatalogState>>,
    world: World,
    tasks: Tasks,
) {
    let Ok(formed) = state.wait_for(|state| state.cluster.is_some()).await.map(|state| Arc::clone(&state))
    else {
        return;
    };
    let Some(cluster) = &formed.cluster else { return };
    if let Err(error) = identity.join_cluster(&*world.disk, &cluster.id).await {
        tasks.fail(format!("the cluster's id can't be stored in the data folder: {error}"));
    }
}

impl Running {
    /// Waits until the server can't continue, and returns the reason.
    pub async fn failed(&self) -> String {
        self.tasks.failed().await
    }

    /// Returns a function that tells whether this server is ready: it leads the catalog or follows the leader
    /// without a large lag, and a quorum has confirmed that leader.
    pub fn readiness(&self) -> impl Fn() -> bool + Send + 'static {
        let (replica, confirmation) = (self.replica.clone(), self.confirmation.clone());
        move || replica.is_of_use() && confirmation.is_recent()
    }

    /// Returns a function that measures this server for Prometheus.
    pub fn measure(&self) -> Measure {
        let replica = self.replica.clone();
        let leads = move || replica.leads_for_sure();
        metrics::measure(self.host.clone(), self.state.clone(), self.world.clone(), leads)
    }

    /// Transfers leadership and stops the server. Returns `true` if all tasks ended in time. The server stays
    /// a member of the Raft group, because it may start again.
    pub fn drain(self) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            if timeout(TRANSFER_LIMIT, self.transfer_lead()).await.is_err() {
                tracing::debug!("leadership of the catalog was not transferred in time");
            }
            if timeout(SHUTDOWN_LIMIT, self.replica.shutdown()).await.is_err() {
                tracing::warn!("the catalog's replica did not stop in time");
            }
            let ended = self.tasks.drain(self.drain_limit).await;
            // Close the log before the folder is unlocked: an open log still writes to the folder later.
            self.host.close().await;
            ended
        })
    }

    /// Transfers leadership to a follower that is in step. Does nothing if this server does not lead, or if
    /// no follower is in step.
    async fn transfer_lead(&self) {
        let mut lead = self.replica.lead();
        if !lead.borrow_and_update().is_mine {
            return;
        }
        let Some(to) = self.replica.followers_in_step().into_iter().next() else { return };
        if let Err(error) = self.replica.transfer_leader(to).await {
            return tracing::debug!(%error, "leadership of the catalog was not transferred");
        }
        // An error means that the replica has stopped, so it does not lead either.
        let _ = lead.wait_for(|lead| !lead.is_mine).await;
    }
}

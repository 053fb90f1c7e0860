//! The life of a region node: config, start, serve, drain.

use crate::{
    cache::RowCache,
    config::{AdvertisedError, RegionNodeConfig},
    disk_space,
    executor::threads::HandlerThreads,
    handover, health, hosted,
    node_file::NodeFile,
    region::NodeContext,
    regions::{self, CatalogHeard, Orders, Regions},
    replica::RegionReplica,
    scatter::Scatters,
    search,
    service::RegionService,
    snapshots::Snapshots,
    system_types::WithSystemTypes,
    type_check,
};
use afdg_agent::host::AgentHost;
use afdg_catalog_client::{
    CatalogClient, FollowerReport, Heartbeat, InvalidAddresses, NodeReport, Registration, ReplicaReport,
};
use afdg_proto::{
    pb::internal::region_node_server::RegionNodeServer as RegionNodeEndpoint, peer_auth::PeersOnly,
};
use afdg_region_client::RegionClients;
use afdg_region_leader::{NodeLoad, Program};
use afdg_replication::{DiskSpace, Follower, HostConfig, Identity, IdentityError, ReplicaHost, StartError};
use afdg_router::Router;
use afdg_runtime::{Audience, ClusterClock, FolderLock, Http2Limits, Listener, OnEnd, Tasks, World};
use afdg_types::{GridError, NodeId, ProgramVersions, RegionId, Role, Term, limits::FRAME_BYTES_MAX};
use futures::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tonic::transport::server::Router as Services;

/// Timeout for the first registration of a new node with the catalog.
const REGISTER_WITHIN: Duration = Duration::from_secs(60);
/// Interval of heartbeats to the catalog. The timeout of a heartbeat is twice as long.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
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

/// The node's data folder is an old copy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node's log has {found} records, and the catalog has heard of {known}: the data folder is an old copy, or the \
     disk has lost writes. Start the node with its newest data, or with an empty folder as a new node. If no newer data \
     is left anywhere, start it with the setting 'accept_older_data'"
)]
pub struct OldData {
    found: u64,
    known: u64,
}

/// A running region node.
pub struct RunningRegionNode {
    pub node: NodeId,
    pub local_address: SocketAddr,
    pub health_address: Option<SocketAddr>,
    node_context: NodeContext,
    regions: Regions,
    replica_host: ReplicaHost,
    tasks: Tasks,
    _folder: Arc<dyn FolderLock>,
}

impl RunningRegionNode {
    /// Waits until the node can't continue, and returns the reason.
    pub async fn failed(&self) -> String {
        self.tasks.failed().await
    }

    /// Returns the regions that this node leads at the moment.
    pub fn leads(&self) -> Vec<RegionId> {
        let all = self.regions.all();
        all.into_iter().filter(|(_, handle)| handle.status().lead.is_mine).map(|(region, _)| region).collect()
    }

    /// Transfers leadership of the node's regions to other replicas, then stops the node. The node stays a
    /// member of its regions, because it may start again.
    pub fn drain(self) -> BoxFuture<'static, ()> {
        // Boxed, so that programs which start a server don't compile its code again.
        Box::pin(async move {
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
            if !self.tasks.drain(TASKS_LIMIT).await {
                tracing::warn!("some tasks did not end in time");
            }
            self.regions.clear();
            self.replica_host.close().await;
        })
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
        Box::pin(async move {
            let tasks = Tasks::new();
            let started = start(config, world, host, &tasks).await;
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
    host: Arc<dyn AgentHost>,
    tasks: &Tasks,
) -> Result<RunningRegionNode, RegionNodeError> {
    let disk = Arc::clone(&world.disk);
    let mut identity = Identity::open(disk.as_ref(), &config.folder, "region-node", &config.name).await?;
    let opened = NodeFile::open(disk.as_ref(), world.entropy.as_ref(), &config.folder).await;
    let mut node_file = opened.map_err(RegionNodeError::Folder)?;
    let listener =
        world.net.bind(&config.listen, Audience::Servers).await.map_err(listen_error(&config.listen))?;
    let local_address = listener.local_address().map_err(listen_error(&config.listen))?;
    let address = config.advertised(local_address)?;
    let clock = ClusterClock::new(Arc::clone(&world.clock));
    let world = World { clock: clock.clone(), ..world };

    let catalog =
        CatalogClient::new(Arc::clone(&world.net), config.catalog.clone(), config.peer_token.clone())?;
    // Before the registration, which replaces the grid's descriptors.
    type_check::at_startup(&config, &world, tasks, &catalog, host.as_ref()).await?;
    let types = host.types();
    let versions = Arc::new(hosted::versions(&types));
    let registration = Registration {
        name: config.name.clone(),
        incarnation: node_file.incarnation().to_owned(),
        address,
        zone: config.zone.clone(),
        types: hosted::newest(&types).into_values().map(hosted::type_info).collect(),
        format_version: config.substitutes.format_version,
        known_as: node_file.known_as(),
    };
    let (registered, is_registered) = register(&catalog, registration.clone(), node_file.known_as()).await?;
    identity.join_cluster(disk.as_ref(), &registered.cluster).await?;
    node_file.registered(disk.as_ref(), &registered).await.map_err(RegionNodeError::Folder)?;

    let disk_space = DiskSpace::new(config.disk_reserve_bytes);
    let watched = disk_space.clone().watch(disk, config.folder.clone());
    tasks.spawn("watch-disk-space", OnEnd::Finish, watched);
    let regions = Regions::default();
    let cache = Arc::new(RowCache::new(config.cache_bytes));
    let hops = Arc::default();
    let health = health::start(&config, &world, tasks, &regions, (&disk_space, &cache, &hops)).await?;
    let host_config = host_config(&config, registered.node, node_file.incarnation(), disk_space.clone());
    let replica_host = ReplicaHost::open(&world, tasks, host_config).await?;
    health.opened(&replica_host);
    let accept_older_data = config.accept_older_data;
    if accept_older_data {
        tracing::warn!(
            "'accept_older_data' is set: an old copy of this node's data would not be noticed. Remove the setting"
        );
    }
    if is_registered {
        check_data(&catalog, registered.node, &replica_host, &disk_space, &versions, accept_older_data)
            .await?;
    }
    let routes = catalog.watch_routes(tasks, &config.name, &clock);
    let following = regions::follow_addresses(routes.clone(), replica_host.addresses().clone());
    tasks.spawn("follow addresses", OnEnd::StopServer, following);
    let clients = RegionClients::new(Arc::clone(&world.net), config.peer_token.clone(), tasks.clone());
    let host = Arc::new(WithSystemTypes::new(host));
    let types = host.types();
    let node_context = NodeContext {
        node: registered.node,
        router: Arc::new(Router::new(routes.clone(), clients, &world)),
        world: world.clone(),
        host,
        started: Instant::now(),
        program: Arc::new(Program::new(&types)),
        versions: Arc::clone(&versions),
        format_version: config.substitutes.format_version,
        routes,
        cache,
        load: NodeLoad::default(),
        readers: Arc::default(),
        hops,
        fail_points: config.fail_points,
        handler_threads: HandlerThreads::new(
            Arc::clone(&world.serving),
            types.iter().map(|hosted| hosted.name.as_str()),
        ),
        tasks: tasks.clone(),
        disk_space: disk_space.clone(),
    };
    health.set_router(&node_context.router);
    let heard = CatalogHeard::default();
    tasks.spawn(
        "reconcile-regions",
        OnEnd::StopServer,
        regions::reconcile(regions.clone(), replica_host.clone(), node_context.clone(), heard.clone()),
    );
    tasks.spawn(
        "heartbeat",
        OnEnd::StopServer,
        heartbeat(
            catalog,
            regions.clone(),
            replica_host.clone(),
            registered.node,
            (heard, clock, disk_space.clone(), world.memory_bytes),
            accept_older_data,
            (registration, versions, is_registered),
        ),
    );

    let following = handover::follow_versions(regions.clone(), node_context.clone());
    tasks.spawn("follow versions", OnEnd::StopServer, following);
    let snapshots = Snapshots::default();
    tasks.spawn("expire snapshots", OnEnd::StopServer, snapshots.clone().expire());
    let endpoint = RegionNodeEndpoint::new(RegionService {
        regions: regions.clone(),
        node_context: node_context.clone(),
        snapshots,
        scatters: Scatters::default(),
        searches: Arc::new(tokio::sync::Semaphore::new(search::PAGES_AT_ONCE)),
    })
    .max_decoding_message_size(FRAME_BYTES_MAX)
    .max_encoding_message_size(FRAME_BYTES_MAX);
    let endpoint =
        PeersOnly::new(endpoint, Role::RegionNode, config.peer_token.clone(), world.refusals.of_peers());
    let router = Http2Limits::PEERS
        .server()
        .add_service(endpoint)
        .add_service(replica_host.peer_endpoint())
        .add_service(health.service);
    serve(tasks, "serve", router, listener);
    if config.fail_points.any() {
        tracing::warn!(fail_points = ?config.fail_points, "this node ends at fail points, for a test");
    }
    tracing::info!(name = config.name, node = %registered.node, address = %local_address, "the region node runs");
    Ok(RunningRegionNode {
        node: registered.node,
        local_address,
        health_address: health.address,
        node_context,
        regions,
        replica_host,
        tasks: tasks.clone(),
        _folder: identity.lock(),
    })
}

/// Registers the node with the catalog.
///
/// A node that has registered before starts even if the catalog can't be reached, because its replicas may be
/// needed to elect leaders. In that case, the registration is returned too, and must be repeated later.
async fn register(
    catalog: &CatalogClient,
    registration: Registration,
    known_as: Option<afdg_catalog_client::Registered>,
) -> Result<(afdg_catalog_client::Registered, bool), RegionNodeError> {
    const KNOWN_REGISTER_WITHIN: Duration = Duration::from_secs(5);
    let within = if known_as.is_some() { KNOWN_REGISTER_WITHIN } else { REGISTER_WITHIN };
    match (catalog.register(registration, within).await, known_as) {
        (Ok(registered), _) => Ok((registered, true)),
        (Err(error), Some(known)) if error.retry() != afdg_types::Retry::Never => {
            tracing::warn!(%error, "the catalog can't be reached: starting as the node that the data folder says");
            Ok((known, false))
        }
        (Err(error), _) => Err(RegionNodeError::Register(error)),
    }
}

/// Sends the first heartbeat, and returns an error if the catalog knows of a longer log of this node.
///
/// Called before any replica starts, because a replica with old data must not vote. If the catalog can't be
/// reached, the node starts without this check, and the next successful heartbeat performs it.
async fn check_data(
    catalog: &CatalogClient,
    node: NodeId,
    replica_host: &ReplicaHost,
    disk_space: &DiskSpace,
    versions: &Arc<ProgramVersions>,
    accept_older_data: bool,
) -> Result<(), OldData> {
    let report = NodeReport {
        node,
        replicas: replica_reports(&Regions::default(), replica_host),
        wal_bytes: replica_host.wal_bytes(),
        memory_bytes: 0,
        clock_ahead_ms: 0,
        versions: Arc::clone(versions),
        disk: disk_space::report(disk_space),
        log_records: replica_host.log_records(),
        accept_older_data,
    };
    let found = report.log_records;
    match catalog.heartbeat(report, HEARTBEAT_EVERY * 2).await {
        Ok(answer) => compare_logs(found, answer),
        Err(error) => {
            tracing::debug!(%error, "the first heartbeat did not get through");
            Ok(())
        }
    }
}

fn compare_logs(found: u64, Heartbeat { log_records: known, .. }: Heartbeat) -> Result<(), OldData> {
    if found < known { Err(OldData { found, known }) } else { Ok(()) }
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

pub(crate) fn listen_error(address: &str) -> impl FnOnce(io::Error) -> RegionNodeError + use<> {
    let address = address.to_owned();
    move |error| RegionNodeError::Listen { address, error }
}

pub(crate) fn serve(tasks: &Tasks, name: &'static str, router: Services, listener: Box<dyn Listener>) {
    let serving = afdg_runtime::serve(router, listener, tasks.draining());
    let failing = tasks.clone();
    tasks.spawn_until_done(name, OnEnd::StopServer, async move {
        if let Err(why) = serving.await {
            failing.fail(format!("serving ended: {why}"));
        }
    });
}

fn follower(follower: Follower) -> FollowerReport {
    let Follower { server, lag_entries, silent, problem, is_copying, copy_problem, .. } = follower;
    FollowerReport { node: NodeId(server), lag_entries, silent, problem, is_copying, copy_problem }
}

/// Returns the members that vote if this replica leads and no change of members is in progress.
fn voters(replica: &RegionReplica) -> Vec<NodeId> {
    let members = replica.membership();
    let is_known = members.is_settled() && replica.leads_for_sure();
    members.voters.into_iter().map(NodeId).filter(|_| is_known).collect()
}

/// Reports all replicas of which this node has data. Those that the catalog has given to other nodes have to be deleted.
fn replica_reports(regions: &Regions, replica_host: &ReplicaHost) -> Vec<ReplicaReport> {
    // Read before the started ones, so that no replica is missed while it starts.
    let stored = replica_host.stored_groups();
    let started = regions.all();
    let mut not_started: BTreeSet<RegionId> =
        stored.into_iter().map(RegionId).chain(regions.fetching()).collect();
    let mut reports = Vec::with_capacity(started.len());
    for (region, handle) in started {
        not_started.remove(&region);
        let status = handle.status();
        reports.push(ReplicaReport {
            region,
            term: Term(status.lead.term),
            leads: handle.replica.leads_for_sure(),
            applied_index: handle.replica.applied().index,
            agents_active: status.agents_active,
            followers: handle.replica.followers().into_iter().map(follower).collect(),
            voters: voters(&handle.replica),
        });
    }
    reports.extend(not_started.into_iter().map(|region| ReplicaReport {
        region,
        term: Term(0),
        leads: false,
        applied_index: 0,
        agents_active: 0,
        followers: Vec::new(),
        voters: Vec::new(),
    }));
    reports
}

async fn heartbeat(
    catalog: CatalogClient,
    regions: Regions,
    replica_host: ReplicaHost,
    node: NodeId,
    (heard, clock, disk_space, memory_bytes): (CatalogHeard, Arc<ClusterClock>, DiskSpace, fn() -> u64),
    accept_older_data: bool,
    (registration, versions, mut is_registered): (Registration, Arc<ProgramVersions>, bool),
) {
    // So that a refusal is logged once, not with every heartbeat.
    let mut is_refused = false;
    let mut due = tokio::time::interval(HEARTBEAT_EVERY);
    due.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        due.tick().await;
        // If the node started without the catalog, that may still have its previous address and agent types.
        if !is_registered {
            match catalog.register(registration.clone(), HEARTBEAT_EVERY * 2).await {
                Ok(_) => is_registered = true,
                Err(error) if error.retry() == afdg_types::Retry::Never => {
                    replica_host.tasks().fail(format!("the catalog does not take this node: {error}"));
                    return;
                }
                Err(error) => {
                    tracing::debug!(%error, "the node could not register yet");
                    continue;
                }
            }
        }
        let report = NodeReport {
            node,
            replicas: replica_reports(&regions, &replica_host),
            wal_bytes: replica_host.wal_bytes(),
            memory_bytes: memory_bytes(),
            clock_ahead_ms: clock.ahead_ms().unwrap_or(0),
            versions: Arc::clone(&versions),
            disk: disk_space::report(&disk_space),
            log_records: replica_host.log_records(),
            accept_older_data,
        };
        let log_records = report.log_records;
        match catalog.heartbeat(report, HEARTBEAT_EVERY * 2).await {
            Ok(answer) if answer.register_again => is_registered = false,
            Ok(answer) => {
                heard.note();
                is_refused = false;
                regions.note_orders(Orders {
                    removed: answer.removed_regions.clone(),
                    epoch: answer.epoch,
                    replaces_lost: answer.replaces_lost,
                });
                if let Err(why) = compare_logs(log_records, answer) {
                    return replica_host.tasks().fail(why.to_string());
                }
            }
            Err(error) if error.retry() == afdg_types::Retry::Never && !is_refused => {
                is_refused = true;
                tracing::error!(%error, "the catalog refuses this node, which goes on with the routes that it has");
            }
            Err(error) => tracing::debug!(%error, "a heartbeat did not get through"),
        }
    }
}

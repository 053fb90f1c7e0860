//! Catalog servers in one process, on loopback.

#![allow(clippy::unwrap_used)] // clippy's exception for tests does not cover helpers

#[path = "cluster/joining.rs"]
mod joining;
#[path = "cluster/minorities.rs"]
mod minorities;

use afdg_catalog::{Bootstrap, CatalogConfig, CatalogServer, HostError, Running};
use afdg_catalog_client::{
    CatalogClient, MethodInfo, NodeReport, Registered, Registration, ReplicaReport, Routes, TypeInfo,
};
use afdg_proto::{pb::admin, peer_auth::PeerToken};
use afdg_replication::{HostConfig, IdentityError, ReplicaHost, Timing};
use afdg_runtime::{Audience, ClusterClock, Http2Limits, Listener, OnEnd, Tasks, World, serve};
use afdg_test_waiting::{ensure, eventually};
use afdg_types::{NodeId, Reason, RegionId, Role, Slot, Term};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// Generous: tests wait for a condition, never for a time.
const WITHIN: Duration = Duration::from_secs(30);
const LEASE_MS: u64 = 600;

fn token() -> PeerToken {
    PeerToken::new("s3cret").unwrap()
}

fn config(id: u64, folder: &Path, servers: &BTreeMap<u64, String>) -> CatalogConfig {
    CatalogConfig {
        id,
        folder: folder.join(format!("catalog-{id}")),
        listen: servers[&id].clone(),
        servers: servers.clone(),
        advertise: None,
        peer_token: token(),
        bootstrap: Bootstrap { regions: 4, replicas: 3, nodes: 3 },
        access: Default::default(),
        rebuild: None,
        lease_ms: LEASE_MS,
        dead_after_ms: 2_000,
        timing: Timing::default(),
        form_after_ms: 0,
        drain_ms_max: 10_000,
        substitutes: Default::default(),
    }
}

struct Catalog {
    folder: tempfile::TempDir,
    servers: BTreeMap<u64, String>,
    running: BTreeMap<u64, Running>,
    tasks: Tasks,
    /// The servers at the nodes' announced addresses.
    listening: Tasks,
}

impl Catalog {
    async fn start(size: u64) -> Self {
        Self::start_in(size, |_, _| World::real()).await
    }

    /// Starts each server in the world that `world_of` returns for its id and all addresses.
    async fn start_in(size: u64, world_of: impl Fn(u64, &BTreeMap<u64, String>) -> World) -> Self {
        let world = World::real();
        let mut listeners: BTreeMap<u64, Box<dyn Listener>> = BTreeMap::new();
        for id in 1..=size {
            let address = afdg_test_waiting::reserved_address().unwrap();
            listeners.insert(id, world.net.bind(&address, Audience::Servers).await.unwrap());
        }
        let address = |listener: &dyn Listener| listener.local_address().unwrap().to_string();
        let servers: BTreeMap<u64, String> = listeners.iter().map(|(id, l)| (*id, address(&**l))).collect();
        let folder = tempfile::tempdir().unwrap();
        let mut running = BTreeMap::new();
        for (id, listener) in listeners {
            let config = config(id, folder.path(), &servers);
            running
                .insert(id, CatalogServer::start_on(config, world_of(id, &servers), listener).await.unwrap());
        }
        Self { folder, servers, running, tasks: Tasks::new(), listening: Tasks::new() }
    }

    async fn restart(&mut self, id: u64) {
        let config = config(id, self.folder.path(), &self.servers);
        let started = Instant::now();
        // The port of a connection that was just closed may be held for a moment.
        let running = loop {
            match CatalogServer::start(config.clone(), World::real()).await {
                Ok(running) => break running,
                Err(HostError::Listen { .. }) if started.elapsed() < WITHIN => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                Err(error) => panic!("{error}"),
            }
        };
        self.running.insert(id, running);
    }

    async fn stop(&mut self, id: u64) {
        assert!(self.running.remove(&id).unwrap().drain().await, "the drain of {id} took too long");
    }

    fn client(&self) -> CatalogClient {
        CatalogClient::new(World::real().net, self.servers.values().cloned().collect(), token()).unwrap()
    }

    /// Starts a server that identifies itself as the node `name`, and returns the node's registration.
    async fn registration(&self, name: &str) -> Registration {
        let incarnation = format!("i-{name}");
        let listener = World::real().net.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let config = HostConfig {
            folder: self.folder.path().join(format!("node-{name}-{address}")),
            server_id: 0,
            data_name: incarnation.clone(),
            configured_addresses: BTreeMap::new(),
            peer_token: token(),
            role: Role::RegionNode,
            timing: Timing::default(),
            checkpoints: Default::default(),
            disk_space: Default::default(),
            substitutes: Default::default(),
        };
        let host = ReplicaHost::open(&World::real(), &self.listening, config).await.unwrap();
        let router = Http2Limits::PEERS.server().add_service(host.peer_endpoint());
        let serving = serve(router, listener, self.listening.draining());
        self.listening.spawn_until_done("serve", OnEnd::Finish, async move { serving.await.unwrap() });
        Registration { incarnation, address, ..registration(name) }
    }

    /// Returns the routes that server `id` publishes.
    fn routes_of(&self, id: u64) -> watch::Receiver<Arc<Routes>> {
        let addresses = vec![self.servers[&id].clone()];
        let client = CatalogClient::new(World::real().net, addresses, token()).unwrap();
        client.watch_routes(&self.tasks, "test", &ClusterClock::new(World::real().clock))
    }

    /// Waits until the catalog servers meet a condition, as the leader reports them.
    async fn until(&self, what: &str, holds: impl Fn(&[admin::CatalogServer]) -> bool) {
        let client = self.client();
        eventually(async || {
            let status = client.status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
            ensure!(holds(&status.catalog), "never: {what}; {status:?}");
            Ok(())
        })
        .await
        .unwrap();
    }

    /// Waits until the catalog has this number of members, which all respond and have all entries.
    async fn until_members(&self, number: usize) {
        self.until(&format!("{number} members"), |servers| {
            let newest = servers.iter().map(|server| server.applied_index).max();
            let is_member = |server: &&admin::CatalogServer| {
                matches!(&*server.state, "leader" | "follower") && Some(server.applied_index) == newest
            };
            servers.iter().filter(is_member).count() == number
        })
        .await;
    }

    async fn leader(&self) -> u64 {
        let status = self.client().status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
        status.catalog.iter().find(|server| server.leader).unwrap().id
    }

    async fn end(mut self) {
        let ids: Vec<u64> = self.running.keys().copied().collect();
        for id in ids {
            self.stop(id).await;
        }
        assert!(self.tasks.drain(WITHIN).await);
        assert!(self.listening.drain(WITHIN).await);
    }
}

async fn wait_for(
    routes: &mut watch::Receiver<Arc<Routes>>,
    what: &str,
    holds: impl FnMut(&Arc<Routes>) -> bool,
) -> Arc<Routes> {
    let found = tokio::time::timeout(WITHIN, routes.wait_for(holds)).await;
    if let Ok(found) = found {
        return Arc::clone(&found.unwrap());
    }
    drop(found);
    let last = Arc::clone(&routes.borrow());
    panic!("never: {what}; last epoch {}, nodes {:?}, regions {:?}", last.epoch, last.nodes, last.regions)
}

fn registration(name: &str) -> Registration {
    let method =
        MethodInfo { read_only: true, key_field: Some(1), request: "Q".to_owned(), response: "R".to_owned() };
    let agent_type = TypeInfo {
        name: "bank.v1.Account".to_owned(),
        descriptors: Bytes::from_static(b"descriptors"),
        methods: [("GetBalance".to_owned(), method)].into(),
        limits: Default::default(),
    };
    Registration {
        name: name.to_owned(),
        incarnation: format!("i-{name}"),
        address: format!("{name}:7000"),
        zone: format!("zone-{name}"),
        types: vec![agent_type],
        known_as: None,
        format_version: afdg_types::limits::FORMAT_VERSION,
    }
}

/// Returns a report in which the node leads every region that prefers it.
fn report(node: NodeId, routes: &Routes) -> NodeReport {
    let replicas = routes.regions.values().filter(|region| region.replicas.contains(&node));
    let replicas = replicas.map(|region| ReplicaReport {
        region: region.id,
        term: Term(1),
        leads: region.replicas[0] == node,
        applied_index: 5,
        agents_active: 1,
        ..ReplicaReport::default()
    });
    let disk = Default::default();
    let replicas = replicas.collect();
    let (log_records, accept_older_data) = (1, false);
    NodeReport {
        node,
        registered_ms: 0,
        replicas,
        wal_bytes: 9,
        regions_filling_log: Vec::new(),
        memory_bytes: 0,
        clock_ahead_ms: 0,
        disk,
        log_records,
        accept_older_data,
        versions: Default::default(),
        process: Default::default(),
    }
}

/// Sends heartbeats for a node until the returned handle is aborted.
fn keep_alive(
    catalog: &Catalog,
    node: NodeId,
    routes: watch::Receiver<Arc<Routes>>,
) -> tokio::task::AbortHandle {
    let client = catalog.client();
    let task = tokio::spawn(async move {
        loop {
            let report = report(node, &routes.borrow());
            let _ = client.heartbeat(report, Duration::from_secs(5)).await;
            tokio::time::sleep(Duration::from_millis(LEASE_MS / 6)).await;
        }
    });
    task.abort_handle()
}

async fn three_nodes(
    catalog: &Catalog,
) -> (BTreeMap<NodeId, tokio::task::AbortHandle>, watch::Receiver<Arc<Routes>>) {
    let client = catalog.client();
    let mut routes = client.watch_routes(&catalog.tasks, "nodes", &ClusterClock::new(World::real().clock));
    let mut nodes = BTreeMap::new();
    for name in ["a", "b", "c"] {
        let registered = client.register(catalog.registration(name).await, WITHIN).await.unwrap().identity;
        nodes.insert(registered.node, keep_alive(catalog, registered.node, routes.clone()));
    }
    wait_for(&mut routes, "ready", |routes| routes.ready).await;
    (nodes, routes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_form_a_cluster_and_tell_the_same_routes() {
    let catalog = Catalog::start(3).await;
    let (nodes, mut routes) = three_nodes(&catalog).await;
    assert_eq!(nodes.keys().map(|node| node.0).collect::<Vec<_>>(), [1, 2, 3]);
    let held = wait_for(&mut routes, "leaders", |r| r.regions.values().all(|r| r.leader.is_some())).await;
    for slot in [0, 4_095, 4_096, 16_383] {
        let region = held.region_of(Slot(slot)).unwrap();
        assert_eq!((region.replicas.len(), region.creating), (3, false));
        assert_eq!(region.leader, Some(region.replicas[0]));
    }
    assert!(held.types["bank.v1.Account"].methods["GetBalance"].read_only);
    for id in 1..=3 {
        let mut theirs = catalog.routes_of(id);
        let same = |theirs: &Arc<Routes>| {
            theirs.epoch == held.epoch && theirs.regions == held.regions && theirs.types == held.types
        };
        wait_for(&mut theirs, &format!("server {id} knows what the leader knows"), same).await;
    }
    let client = catalog.client();
    let status = client.status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
    assert_eq!((status.nodes_live, status.regions, status.regions_with_leader), (3, 4, 4));
    assert_eq!((status.regions_under_replicated, status.types), (0, 1));
    assert_eq!(Some(&status.cluster_id), held.cluster_id.as_ref().map(|id| &id.0));
    let types = client.types(admin::ListTypesRequest::default(), WITHIN).await.unwrap().types;
    assert_eq!((types[0].name.as_str(), types[0].version.len()), ("bank.v1.Account", 32));
    // The data of this node belongs to another cluster and to another node.
    let mut stranger = registration("d");
    stranger.known_as = Some(Registered { cluster: afdg_types::ClusterId("x".to_owned()), node: NodeId(1) });
    assert_eq!(client.register(stranger, WITHIN).await.unwrap_err().reason, Reason::WrongCluster);
    let transfer = admin::TransferLeaderRequest {
        region: 1,
        to_node: 2,
        actor: "ann".to_owned(),
        reason: "a test".to_owned(),
    };
    // The nodes are gone, so the transfer fails. It is still recorded, exactly once.
    assert!(catalog.listening.drain(WITHIN).await);
    let failed = client.transfer_leader(transfer, WITHIN).await.unwrap_err();
    assert_eq!(failed.reason, Reason::Unreachable);
    let audit = client
        .audit(admin::ListAuditRequest { limit: 9, ..Default::default() }, WITHIN)
        .await
        .unwrap()
        .records;
    assert_eq!(audit.len(), 1);
    assert_eq!((audit[0].actor.as_str(), audit[0].reason.as_str()), ("ann", "a test"));
    catalog.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_is_suspected_then_dead_and_comes_back() {
    let catalog = Catalog::start(1).await;
    let (nodes, mut routes) = three_nodes(&catalog).await;
    let client = catalog.client();
    nodes[&NodeId(2)].abort();
    wait_for(&mut routes, "suspect", |routes| !routes.nodes[&NodeId(2)].live).await;
    let state = async || {
        let nodes = client.nodes(admin::ListNodesRequest {}, WITHIN).await.unwrap().nodes;
        nodes.into_iter().map(|node| (node.id, node.state)).collect::<BTreeMap<_, _>>()
    };
    let started = Instant::now();
    while state().await[&2] != "dead" {
        assert!(started.elapsed() < WITHIN, "never dead");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let states = state().await;
    assert_eq!((states[&1].as_str(), states[&3].as_str()), ("live", "live"));
    keep_alive(&catalog, NodeId(2), routes.clone());
    wait_for(&mut routes, "back", |routes| routes.nodes[&NodeId(2)].live).await;
    catalog.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_catalog_outlives_its_leader_and_suspects_nobody_for_it() {
    let mut catalog = Catalog::start(3).await;
    let (_nodes, mut routes) = three_nodes(&catalog).await;
    let before = wait_for(&mut routes, "leaders", |r| r.regions.values().all(|r| r.leader.is_some())).await;
    let leader = catalog.leader().await;
    catalog.stop(leader).await;
    let next = catalog.leader().await;
    assert_ne!(next, leader);
    let client = catalog.client();
    let registered = client.register(catalog.registration("d").await, WITHIN).await.unwrap().identity;
    assert_eq!(registered.node, NodeId(4));
    let node = keep_alive(&catalog, registered.node, routes.clone());
    let is_live = |r: &Arc<Routes>| r.nodes.get(&NodeId(4)).is_some_and(|node| node.live);
    let after = wait_for(&mut routes, "the new node", is_live).await;
    assert!(after.nodes.values().all(|node| node.live), "{:?}", after.nodes);
    assert_eq!(after.leader_hint(RegionId(1)), before.leader_hint(RegionId(1)));
    catalog.restart(leader).await;
    let mut theirs = catalog.routes_of(leader);
    wait_for(&mut theirs, "the stopped server has caught up", |r| r.nodes.contains_key(&NodeId(4))).await;
    node.abort();
    catalog.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_catalog_comes_back_with_all_it_knew() {
    let mut catalog = Catalog::start(3).await;
    let (nodes, mut routes) = three_nodes(&catalog).await;
    let before = wait_for(&mut routes, "leaders", |r| r.regions.values().all(|r| r.leader.is_some())).await;
    nodes.values().for_each(tokio::task::AbortHandle::abort);
    for id in 1..=3 {
        catalog.stop(id).await;
    }
    assert_eq!(routes.borrow().regions, before.regions, "the last routes stay in use");
    for id in 1..=3 {
        catalog.restart(id).await;
    }
    let client = catalog.client();
    let status = client.status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
    assert_eq!(Some(&status.cluster_id), before.cluster_id.as_ref().map(|id| &id.0));
    assert_eq!((status.nodes_known, status.regions, status.types), (3, 4, 1));
    let again = catalog.registration("b").await;
    assert_eq!(client.register(again, WITHIN).await.unwrap().identity.node, NodeId(2));
    wait_for(&mut routes, "newer routes", |r| r.epoch > before.epoch && r.nodes[&NodeId(2)].live).await;
    catalog.end().await;
}

/// The other servers' configurations still contain the old addresses of the moved servers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_that_listen_elsewhere_are_followed() {
    let mut catalog = Catalog::start(3).await;
    three_nodes(&catalog).await;
    let watcher = catalog.client();
    let mut routes = watcher.watch_routes(&catalog.tasks, "test", &ClusterClock::new(World::real().clock));
    for moved in [1, 2] {
        catalog.stop(moved).await;
        let listener = World::real().net.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        // Only the configuration of the moved server changes, and only its own entry.
        let config = config(moved, catalog.folder.path(), &catalog.servers);
        let servers = [(moved, address.clone())].into_iter();
        let servers = catalog.servers.clone().into_iter().chain(servers).collect();
        let config = CatalogConfig { servers, ..config };
        let running = CatalogServer::start_on(config, World::real(), listener).await.unwrap();
        catalog.running.insert(moved, running);
        let is_there = |server: &admin::CatalogServer| {
            server.id == moved && server.address == address && server.state != "silent"
        };
        catalog.until("the server is at its new address", |servers| servers.iter().any(is_there)).await;
    }
    // Without server 3, the two moved servers are the quorum, and clients of the catalog still find them.
    catalog.stop(3).await;
    let added = watcher.register(catalog.registration("d").await, WITHIN).await.unwrap().identity;
    wait_for(&mut routes, "the new node", |routes| routes.nodes.contains_key(&added.node)).await;
    catalog.end().await;
}

/// The log of the catalog begins when its first server was the only one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_server_of_a_grown_catalog_may_lose_its_disk() {
    let mut catalog = Catalog::start(1).await;
    let (_nodes, mut routes) = three_nodes(&catalog).await;
    for id in [2, 3] {
        let listener = World::real().net.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let first = config(1, catalog.folder.path(), &catalog.servers);
        let servers = [(1, catalog.servers[&1].clone())].into();
        let folder = catalog.folder.path().join(format!("catalog-{id}"));
        let joining = CatalogConfig { id, folder, advertise: Some(address.clone()), servers, ..first };
        let running = CatalogServer::start_on(joining, World::real(), listener).await.unwrap();
        catalog.running.insert(id, running);
        catalog.servers.insert(id, address);
        catalog.until_members(catalog.servers.len()).await;
    }
    let before = catalog.client().status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
    let alone = BTreeMap::from([(1, catalog.servers[&1].clone())]);
    for servers in [catalog.servers.clone(), alone] {
        catalog.stop(1).await;
        std::fs::remove_dir_all(catalog.folder.path().join("catalog-1")).unwrap();
        let empty = config(1, catalog.folder.path(), &catalog.servers);
        let empty = CatalogConfig { servers, form_after_ms: 30_000, ..empty };
        catalog.running.insert(1, CatalogServer::start(empty, World::real()).await.unwrap());
        catalog.until_members(3).await;
        let status = catalog.client().status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
        assert_eq!((status.cluster_id, status.regions), (before.cluster_id.clone(), before.regions));
    }

    catalog.stop(3).await;
    let remove = |server| admin::RemoveCatalogServerRequest {
        server,
        actor: "ann".to_owned(),
        reason: "why".to_owned(),
    };
    // Until the catalog notices that server 3 is silent, it would agree.
    let is_silent = |server: &admin::CatalogServer| server.id == 3 && server.state == "silent";
    catalog.until("server 3 is silent", |servers| servers.iter().any(is_silent)).await;
    let refused = catalog.client().remove_catalog_server(remove(2), WITHIN).await.unwrap_err();
    assert!(refused.message.contains("server 3 does not respond"), "{refused}");
    catalog.client().remove_catalog_server(remove(3), WITHIN).await.unwrap();
    let added = catalog.client().register(catalog.registration("e").await, WITHIN).await.unwrap().identity;
    wait_for(&mut routes, "the new node", |routes| routes.nodes.contains_key(&added.node)).await;
    catalog.end().await;
}

/// Servers without data don't stand for election, so the one with data leads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_catalog_that_has_lost_most_disks_continues_with_the_last_one() {
    let mut catalog = Catalog::start(3).await;
    three_nodes(&catalog).await;
    let before = catalog.client().status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
    let survivor = if catalog.leader().await == 2 { 3 } else { 2 };
    let lost: Vec<u64> = (1..=3).filter(|id| *id != survivor).collect();
    for id in &lost {
        catalog.stop(*id).await;
        std::fs::remove_dir_all(catalog.folder.path().join(format!("catalog-{id}"))).unwrap();
    }
    for id in lost {
        catalog.restart(id).await;
    }
    let is_here = |server: &admin::CatalogServer| server.state != "silent" && server.applied_index > 0;
    catalog
        .until("all servers have the data", |servers| servers.iter().filter(|s| is_here(s)).count() == 3)
        .await;
    let status = catalog.client().status(admin::GetStatusRequest {}, WITHIN).await.unwrap();
    assert_eq!((status.cluster_id, status.nodes_known), (before.cluster_id, before.nodes_known));
    catalog.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_does_not_start_on_anothers_data() {
    let mut catalog = Catalog::start(1).await;
    catalog.stop(1).await;
    let servers: BTreeMap<u64, String> = (1..=3).map(|id| (id, "127.0.0.1:7100".to_owned())).collect();
    let mut other = config(2, catalog.folder.path(), &servers);
    other.listen = "127.0.0.1:0".to_owned();
    other.folder = catalog.folder.path().join("catalog-1");
    let refused = CatalogServer::start(other, World::real()).await.err().unwrap();
    assert!(matches!(refused, HostError::Identity(IdentityError::OtherServer { .. })), "{refused}");
    let mut wrong = config(1, catalog.folder.path(), &servers);
    wrong.listen = "127.0.0.1:0".to_owned();
    wrong.bootstrap.replicas = 2;
    let refused = CatalogServer::start(wrong, World::real()).await.err().unwrap();
    assert_eq!(
        refused.to_string(),
        "the catalog's configuration is wrong: bootstrap.replicas must be 1, 3 or 5; got 2"
    );
    catalog.end().await;
}

//! Tests of leader discovery and of route updates, with mock catalog servers.

#![allow(clippy::unwrap_used)] // clippy's exception for tests does not cover helpers

use afdg_catalog_client::{Accepted, CatalogClient, NodeReport, Registration};
use afdg_proto::{
    pb::internal::{
        AnnounceRequest, AnnounceResponse, CatalogAddress, ChangeAppRequest, ChangeAppResponse,
        ChangeDefinitionsRequest, ChangeDefinitionsResponse, ChangeTopicsRequest, ChangeTopicsResponse,
        DeclareRequest, DeclareResponse, HeartbeatRequest, HeartbeatResponse, NoteCrashRequest,
        NoteCrashResponse, ReadAppsRequest, ReadAppsResponse, ReadClockRequest, ReadClockResponse,
        ReadTopicsRequest, ReadTopicsResponse, RecordActionRequest, RecordActionResponse,
        RegisterNodeRequest, RegisterNodeResponse, ReportRoutesRequest, ReportRoutesResponse,
        RestoreAppsRequest, RestoreAppsResponse, RoutingTable, WatchRequest,
        catalog_server::{Catalog, CatalogServer},
    },
    peer_auth::{PeerToken, PeersOnly},
    status::of_grid_error,
};
use afdg_runtime::{Audience, Clock, ClusterClock, Http2Limits, Incoming, Tasks, World};
use afdg_types::{GridError, NodeId, Reason, Role};
use futures::Stream;
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// Generous: tests wait for a condition, never for a time.
const WITHIN: Duration = Duration::from_secs(20);

/// A mock catalog server.
#[derive(Clone)]
struct Part {
    /// The error with which the server refuses requests. `None` if it leads.
    refusal: Arc<Mutex<Option<GridError>>>,
    requests: Arc<AtomicUsize>,
    table: watch::Sender<RoutingTable>,
}

impl Part {
    fn new(refusal: Option<GridError>) -> Self {
        Self {
            refusal: Arc::new(Mutex::new(refusal)),
            requests: Arc::default(),
            table: watch::Sender::new(table("c", 1)),
        }
    }

    fn answer<T>(&self, response: T) -> Result<Response<T>, Status> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        match &*self.refusal.lock() {
            None => Ok(Response::new(response)),
            Some(error) => Err(of_grid_error(error)),
        }
    }

    fn refuse(&self, refusal: Option<GridError>) {
        *self.refusal.lock() = refusal;
    }
}

#[tonic::async_trait]
impl Catalog for Part {
    async fn register_node(
        &self,
        _: Request<RegisterNodeRequest>,
    ) -> Result<Response<RegisterNodeResponse>, Status> {
        self.answer(RegisterNodeResponse { node_id: 7, cluster_id: "c".to_owned(), registered_ms: 5 })
    }

    async fn heartbeat(&self, _: Request<HeartbeatRequest>) -> Result<Response<HeartbeatResponse>, Status> {
        self.answer(HeartbeatResponse { lease_ms: 2_000, ..HeartbeatResponse::default() })
    }

    async fn record_action(
        &self,
        _: Request<RecordActionRequest>,
    ) -> Result<Response<RecordActionResponse>, Status> {
        self.answer(RecordActionResponse { index: 1 })
    }

    async fn read_clock(&self, _: Request<ReadClockRequest>) -> Result<Response<ReadClockResponse>, Status> {
        let RoutingTable { is_unconfirmed, epoch, .. } = *self.table.borrow();
        let behind_ms = if is_unconfirmed { 7_200_000 } else { 3_600_000 };
        Ok(Response::new(ReadClockResponse {
            now_ms: World::real().clock.now_ms() - behind_ms,
            is_unconfirmed,
            epoch,
        }))
    }

    async fn report_routes(
        &self,
        _: Request<ReportRoutesRequest>,
    ) -> Result<Response<ReportRoutesResponse>, Status> {
        Ok(Response::new(ReportRoutesResponse {}))
    }

    async fn announce(&self, _: Request<AnnounceRequest>) -> Result<Response<AnnounceResponse>, Status> {
        Ok(Response::new(AnnounceResponse::default()))
    }

    async fn change_topics(
        &self,
        _: Request<ChangeTopicsRequest>,
    ) -> Result<Response<ChangeTopicsResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn change_app(&self, _: Request<ChangeAppRequest>) -> Result<Response<ChangeAppResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn restore_apps(
        &self,
        _: Request<RestoreAppsRequest>,
    ) -> Result<Response<RestoreAppsResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn read_apps(&self, _: Request<ReadAppsRequest>) -> Result<Response<ReadAppsResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn note_crash(&self, _: Request<NoteCrashRequest>) -> Result<Response<NoteCrashResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn read_topics(
        &self,
        _: Request<ReadTopicsRequest>,
    ) -> Result<Response<ReadTopicsResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn declare(&self, _: Request<DeclareRequest>) -> Result<Response<DeclareResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn change_definitions(
        &self,
        _: Request<ChangeDefinitionsRequest>,
    ) -> Result<Response<ChangeDefinitionsResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<RoutingTable, Status>> + Send>>;

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let tables = futures::stream::unfold(self.table.subscribe(), |mut tables| async move {
            // The first table is sent immediately. A table of the cluster "end" ends the stream.
            let table = tables.borrow_and_update().clone();
            if table.cluster_id == "end" {
                return None;
            }
            let _ = tokio::time::timeout(Duration::from_millis(50), tables.changed()).await;
            Some((Ok(table), tables))
        });
        Ok(Response::new(Box::pin(tables)))
    }
}

fn table(cluster: &str, epoch: u64) -> RoutingTable {
    RoutingTable { cluster_id: cluster.to_owned(), epoch, ..RoutingTable::default() }
}

fn token() -> PeerToken {
    PeerToken::new("s3cret").unwrap()
}

/// Serves `part` on a free port. The abort handle stops the server.
async fn serve(part: Part) -> (String, tokio::task::AbortHandle) {
    let listener = World::real().net.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let service = PeersOnly::new(CatalogServer::new(part), Role::Catalog, token(), |_, _| {});
    let server = Http2Limits::PEERS.server().add_service(service);
    let task = tokio::spawn(server.serve_with_incoming(Incoming::new(listener)));
    (address, task.abort_handle())
}

/// Returns an address at which nothing listens.
async fn nobody() -> String {
    let listener = World::real().net.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    listener.local_address().unwrap().to_string()
}

fn client(addresses: &[&String]) -> CatalogClient {
    let addresses = addresses.iter().map(|address| (*address).clone()).collect();
    CatalogClient::new(World::real().net, addresses, token()).unwrap()
}

fn not_leader(address: &str) -> GridError {
    GridError::new(Reason::NotLeader, "elsewhere").with("leader_address", address)
}

fn report() -> NodeReport {
    NodeReport {
        node: NodeId(7),
        registered_ms: 5,
        replicas: Vec::new(),
        wal_bytes: 0,
        regions_filling_log: Vec::new(),
        memory_bytes: 0,
        clock_ahead_ms: 0,
        disk: Default::default(),
        log_records: 1,
        accept_older_data: false,
        versions: Default::default(),
        process: Default::default(),
    }
}

fn registration() -> Registration {
    Registration {
        name: "a".to_owned(),
        incarnation: "ia".to_owned(),
        address: "a:1".to_owned(),
        zone: String::new(),
        types: Vec::new(),
        known_as: None,
        format_version: afdg_types::limits::FORMAT_VERSION,
    }
}

#[tokio::test]
async fn the_leader_is_found_past_servers_that_are_down_or_follow() {
    let leader = Part::new(None);
    let (leader_address, _) = serve(leader.clone()).await;
    let follower = Part::new(Some(not_leader(&leader_address)));
    let (follower_address, _) = serve(follower.clone()).await;
    // The leader is not among the configured addresses: the follower's hint is enough.
    let client = client(&[&nobody().await, &follower_address]);
    let Accepted { identity, registered_ms } = client.register(registration(), WITHIN).await.unwrap();
    assert_eq!((identity.node, identity.cluster.0.as_str(), registered_ms), (NodeId(7), "c", 5));
    assert_eq!(follower.requests.load(Ordering::SeqCst), 1);
    for _ in 0..5 {
        assert_eq!(client.heartbeat(report(), WITHIN).await.unwrap().lease, Duration::from_secs(2));
    }
    assert_eq!(follower.requests.load(Ordering::SeqCst), 1, "the leader is remembered");
    assert_eq!(leader.requests.load(Ordering::SeqCst), 6);

    leader.refuse(Some(not_leader(&follower_address)));
    follower.refuse(None);
    client.heartbeat(report(), WITHIN).await.unwrap();
    assert_eq!(follower.requests.load(Ordering::SeqCst), 2, "a new leader is followed");
}

#[tokio::test]
async fn a_leader_that_is_gone_is_looked_for_again() {
    let (one, two) = (Part::new(None), Part::new(None));
    let (one_address, one_server) = serve(one.clone()).await;
    let (two_address, _) = serve(two.clone()).await;
    let client = client(&[&one_address, &two_address]);
    client.heartbeat(report(), WITHIN).await.unwrap();
    assert_eq!(one.requests.load(Ordering::SeqCst), 1);
    one.refuse(Some(GridError::new(Reason::NoLeader, "cut off")));
    one_server.abort();
    client.heartbeat(report(), WITHIN).await.unwrap();
    assert_eq!(two.requests.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn what_can_not_change_is_told_at_once_and_the_rest_when_time_is_up() {
    let part = Part::new(Some(GridError::new(Reason::WrongCluster, "another cluster's data")));
    let (address, _) = serve(part.clone()).await;
    let error = client(&[&address]).register(registration(), WITHIN).await.unwrap_err();
    assert_eq!((error.reason, error.message.as_str()), (Reason::WrongCluster, "another cluster's data"));
    assert_eq!(part.requests.load(Ordering::SeqCst), 1);

    part.refuse(Some(GridError::new(Reason::NotReady, "not formed")));
    let error = client(&[&address]).register(registration(), Duration::from_secs(3)).await.unwrap_err();
    assert_eq!(error.reason, Reason::NotReady);
    let requests = part.requests.load(Ordering::SeqCst);
    assert!((2..=50).contains(&requests), "{requests} requests: attempts are spaced");

    let other = PeerToken::new("other").unwrap();
    let stranger = CatalogClient::new(World::real().net, vec![address], other).unwrap();
    let error = stranger.heartbeat(report(), WITHIN).await.unwrap_err();
    assert_eq!(error.reason, Reason::NotAPeer);
}

#[tokio::test]
async fn servers_that_point_at_each_other_are_not_hammered() {
    let (one, two) = (Part::new(None), Part::new(None));
    let (one_address, _) = serve(one.clone()).await;
    let (two_address, _) = serve(two.clone()).await;
    one.refuse(Some(not_leader(&two_address)));
    two.refuse(Some(not_leader(&one_address)));
    let client = client(&[&one_address, &two_address]);
    let error = client.heartbeat(report(), Duration::from_secs(3)).await.unwrap_err();
    assert_eq!(error.reason, Reason::NotLeader);
    let requests = one.requests.load(Ordering::SeqCst) + two.requests.load(Ordering::SeqCst);
    assert!((4..=200).contains(&requests), "{requests} requests");
}

#[tokio::test]
async fn servers_are_found_where_the_catalog_says_that_they_are() {
    let (one, two) = (Part::new(None), Part::new(None));
    let (one_address, one_task) = serve(one.clone()).await;
    let (two_address, _) = serve(two.clone()).await;
    one.table.send_modify(|table| {
        table.catalog = vec![CatalogAddress { server: 2, address: two_address.clone() }];
    });
    let (tasks, client) = (Tasks::new(), client(&[&one_address]));
    let mut routes = client.watch_routes(&tasks, "test", &ClusterClock::new(World::real().clock));
    tokio::time::timeout(WITHIN, routes.wait_for(|routes| routes.epoch.0 == 1)).await.unwrap().unwrap();
    one.table.send_modify(|table| table.cluster_id = "end".to_owned());
    one_task.abort();
    one.refuse(Some(GridError::new(Reason::NoLeader, "gone")));
    two.table.send_replace(table("c", 2));
    tokio::time::timeout(WITHIN, routes.wait_for(|routes| routes.epoch.0 == 2)).await.unwrap().unwrap();
    client.heartbeat(report(), WITHIN).await.unwrap();
    assert!(tasks.drain(WITHIN).await);
}

#[tokio::test]
async fn a_minority_that_names_its_own_leader_does_not_hide_the_majority() {
    let (former, _) = serve(Part::new(Some(GridError::new(Reason::NoLeader, "cut off")))).await;
    let (follower, _) = serve(Part::new(Some(not_leader(&former)))).await;
    let (leader, _) = serve(Part::new(None)).await;
    client(&[&former, &follower, &leader]).heartbeat(report(), WITHIN).await.unwrap();
}

/// Returns the epoch of the first routes that a watcher of these servers publishes, and how far its clock is set back.
async fn first_routes(addresses: &[&String]) -> (u64, u64) {
    let (tasks, clock) = (Tasks::new(), ClusterClock::new(World::real().clock));
    let mut routes = client(addresses).watch_routes(&tasks, "", &clock);
    tokio::time::timeout(WITHIN, routes.changed()).await.unwrap().unwrap();
    let epoch = routes.borrow().epoch.0;
    assert!(tasks.drain(WITHIN).await);
    (epoch, (World::real().clock.now_ms() - clock.now_ms() + 60_000) / 3_600_000)
}

#[tokio::test]
async fn a_server_starts_with_unconfirmed_routes_only_if_there_are_no_others() {
    let mut addresses = Vec::new();
    for (epoch, is_unconfirmed, is_of_removed_server) in
        [(1, true, false), (2, true, false), (3, true, true), (4, false, false)]
    {
        let part = Part::new(None);
        part.table.send_replace(RoutingTable { is_unconfirmed, is_of_removed_server, ..table("c", epoch) });
        addresses.push(serve(part).await.0);
    }
    let all: Vec<&String> = addresses.iter().collect();
    assert_eq!(first_routes(&all).await, (4, 1));
    assert_eq!(first_routes(&all[..3]).await, (2, 2));
    assert_eq!(client(&all).read_routes("test", WITHIN).await.unwrap().epoch.0, 4);
    assert_eq!(client(&all[..3]).read_routes("test", WITHIN).await.unwrap().epoch.0, 2);
}

#[test]
fn addresses_are_checked() {
    for addresses in [vec![], vec!["no port".to_owned()], vec![":1".to_owned()]] {
        assert!(CatalogClient::new(World::real().net, addresses.clone(), token()).is_err(), "{addresses:?}");
    }
}

#[tokio::test]
async fn routes_are_kept_from_whichever_server_is_up() {
    let (one, two) = (Part::new(None), Part::new(None));
    let (one_address, _) = serve(one.clone()).await;
    let (two_address, _) = serve(two.clone()).await;
    let tasks = Tasks::new();
    let clock = ClusterClock::new(World::real().clock);
    let client = client(&[&nobody().await, &one_address, &two_address]);
    let mut routes = client.watch_routes(&tasks, "test", &clock);
    let mut wait = async |epoch: u64| {
        let heard = routes.wait_for(|routes| routes.epoch.0 >= epoch);
        tokio::time::timeout(WITHIN, heard).await.unwrap().unwrap().clone()
    };
    assert_eq!(wait(1).await.cluster_id.as_ref().unwrap().0, "c");
    let ahead_ms = World::real().clock.now_ms() - clock.now_ms();
    assert!(
        (3_590_000..3_610_000).contains(&ahead_ms),
        "the time is right once there are routes: {ahead_ms}"
    );
    one.table.send_replace(table("c", 5));
    two.table.send_replace(table("c", 5));
    wait(5).await;
    // From here on, server one lags. Then it ends its streams. Routes never go back.
    one.table.send_replace(table("c", 2));
    one.table.send_replace(table("end", 0));
    two.table.send_replace(table("c", 6));
    wait(6).await;
    // Server two now belongs to another cluster, and server one is back.
    two.table.send_replace(table("d", 9));
    one.table.send_replace(table("c", 7));
    let routes = wait(7).await;
    assert_eq!((routes.epoch.0, routes.cluster_id.as_ref().unwrap().0.as_str()), (7, "c"));
    assert!(tasks.drain(WITHIN).await);
}

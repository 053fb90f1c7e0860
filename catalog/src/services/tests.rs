//! Tests of the services with an in-memory log.

use super::*;
use crate::{
    config::Bootstrap,
    log::testing::MemoryLog,
    table::{Published, publish},
};
use afdg_catalog_machine::{FormCluster, NodeState, NoteProgress, Outcome, PlaceRegions, SetNodeState};
use afdg_proto::{
    pb::{
        admin::{self, cluster_server::Cluster},
        internal::{self, catalog_server::Catalog},
    },
    status::to_call_error,
};
use afdg_types::{
    CallError, ClusterId, NodeId,
    limits::{FORMAT_VERSION, FORMAT_VERSION_MIN},
};
use futures::StreamExt;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
const BOOTSTRAP: Bootstrap = Bootstrap { regions: 2, replicas: 3, nodes: 1 };

struct Fixture {
    log: Arc<MemoryLog>,
    soft: Arc<Soft>,
    nodes: NodesService,
    cluster: ClusterService,
    draining: CancellationToken,
}

fn fixture() -> Fixture {
    let log = MemoryLog::new();
    let hints = Arc::new(HintTable::new());
    let confirmation = Confirmation::default();
    tokio::spawn(confirmation.clone().renew(log.clone()));
    let core = Arc::new(Core {
        log: log.clone(),
        state: log.state.clone(),
        soft: Arc::new(Soft::default()),
        hints: Arc::clone(&hints),
        confirmation,
        applied_routes: AppliedRoutes::default(),
        bulk_commands: BulkCommands::default(),
        claims: Claims::new(),
        id: 1,
        instance: 1,
        address: "one:1".to_owned(),
        first_servers: [1, 2, 3].into(),
        addresses: Addresses::in_memory(
            [(1, "one:1".to_owned()), (2, "two:2".to_owned()), (3, "three:3".to_owned())].into(),
        ),
        clock: ClusterClock::new(World::real().clock),
        disk_space: DiskSpace::new(None),
        world: World::real(),
        peer_token: PeerToken::new("t").unwrap(),
        lease: Duration::from_secs(2),
        format_version: afdg_types::limits::FORMAT_VERSION,
    });
    let (published, receiver) = watch::channel(Arc::new(Published::default()));
    tokio::spawn(publish(log.state.clone(), hints, published));
    let draining = CancellationToken::new();
    let nodes = NodesService::new(Arc::clone(&core), receiver, draining.clone());
    Fixture { log, soft: Arc::clone(&core.soft), nodes, cluster: ClusterService::new(core), draining }
}

impl Fixture {
    fn form(&self) {
        let Bootstrap { regions, replicas, .. } = BOOTSTRAP;
        let cluster = ClusterId(CLUSTER.to_owned());
        self.log.apply(Command::FormCluster(FormCluster { cluster, regions, replicas, at_ms: 1 }));
    }

    /// Forms a cluster with the node `a`, and raises it to the floor.
    async fn form_at_floor(&self) {
        self.form();
        self.register_with("a", "ia", FORMAT_VERSION_MIN).await.unwrap();
        let raise = afdg_catalog_machine::RaiseFormat { version: FORMAT_VERSION_MIN, at_ms: 1 };
        assert!(matches!(self.log.apply(Command::RaiseFormat(raise)), Outcome::Done(_)));
    }

    fn place(&self) {
        let place = Command::PlaceRegions(PlaceRegions { nodes_min: 1, at_ms: 1 });
        assert!(matches!(self.log.apply(place), Outcome::Done(_)));
    }

    /// Registers a node, and marks it as live.
    async fn register(&self, name: &str, incarnation: &str) -> Result<u64, GridError> {
        self.register_with(name, incarnation, 1).await
    }

    async fn register_with(
        &self,
        name: &str,
        incarnation: &str,
        format_version: u32,
    ) -> Result<u64, GridError> {
        let request = internal::RegisterNodeRequest {
            name: name.to_owned(),
            incarnation: incarnation.to_owned(),
            address: format!("{name}:1"),
            format_version,
            ..Default::default()
        };
        let response = self.nodes.register_node(Request::new(request)).await;
        let node = response.map(|response| response.into_inner().node_id).map_err(grid_error)?;
        let (from, to) = (NodeState::Joining, NodeState::Live);
        self.log.apply(Command::SetNodeState(SetNodeState { node: NodeId(node), from, to, at_ms: 1 }));
        Ok(node)
    }

    async fn heartbeat(&self, node_id: u64, leads: &[u64]) -> Result<u64, GridError> {
        let replicas = leads.iter().map(|region| internal::ReplicaReport {
            region: *region,
            term: 4,
            leads: true,
            applied_index: 9,
            agents_active: 2,
            ..Default::default()
        });
        let request = internal::HeartbeatRequest {
            node_id,
            replicas: replicas.collect(),
            wal_bytes: 77,
            memory_bytes: 88,
            ..Default::default()
        };
        let response = Catalog::heartbeat(&self.nodes, Request::new(request)).await;
        response.map(|response| response.into_inner().lease_ms).map_err(grid_error)
    }

    async fn watch(
        &self,
    ) -> impl futures::Stream<Item = Result<internal::RoutingTable, Status>> + Unpin + use<> {
        self.nodes.watch(watcher(FORMAT_VERSION)).await.unwrap().into_inner()
    }
}

fn grid_error(status: Status) -> GridError {
    match to_call_error(&status) {
        CallError::Grid(error) => error,
        CallError::Agent(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn nodes_register_and_keep_their_lease() {
    let f = fixture();
    assert_eq!(f.register("a", "ia").await.unwrap_err().reason, Reason::NotReady);
    f.form();
    assert_eq!(f.register("a", "ia").await, Ok(1));
    assert_eq!(f.register("", "ib").await.unwrap_err().metadata["field"], "name");
    assert_eq!(f.heartbeat(1, &[]).await, Ok(2_000));
    assert_eq!(f.heartbeat(9, &[]).await.unwrap_err().reason, Reason::WrongCluster);
    assert_eq!(f.register("a", "another disk").await.unwrap_err().reason, Reason::NotReady);
    let (node, from, to) = (NodeId(1), NodeState::Live, NodeState::Suspect);
    f.log.apply(Command::SetNodeState(SetNodeState { node, from, to, at_ms: 2 }));
    assert_eq!(f.register("a", "another disk").await, Ok(2));
    assert_eq!(f.heartbeat(1, &[]).await.unwrap_err().reason, Reason::WrongCluster);
    assert_eq!(f.heartbeat(2, &[]).await, Ok(2_000));
}

#[tokio::test(start_paused = true)]
async fn a_node_registers_again_once_the_process_that_replaced_its_registration_is_silent() {
    let f = fixture();
    f.form();
    let register = async || {
        let request = internal::RegisterNodeRequest {
            name: "a".to_owned(),
            incarnation: "ia".to_owned(),
            address: "a:1".to_owned(),
            format_version: 1,
            ..Default::default()
        };
        f.nodes.register_node(Request::new(request)).await.unwrap().into_inner().registered_ms
    };
    let is_asked_after = async |seconds, registered_ms| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let request = internal::HeartbeatRequest { node_id: 1, registered_ms, ..Default::default() };
        Catalog::heartbeat(&f.nodes, Request::new(request)).await.unwrap().into_inner().register_again
    };
    let (first, second) = (register().await, register().await);
    for _ in 0..5 {
        assert!(!is_asked_after(1, first).await, "the second process still reports");
        assert!(!is_asked_after(0, second).await);
    }
    assert!(is_asked_after(3, first).await);

    f.log.lead.send_modify(|lead| lead.term += 1);
    assert!(!is_asked_after(0, first).await, "a new leader waits for one lease");
    assert!(is_asked_after(3, first).await);

    let third = register().await;
    assert!(!is_asked_after(3, third).await);
    assert!(!is_asked_after(3, 0).await, "an earlier program does not name its registration");
}

#[tokio::test]
async fn a_node_on_an_old_copy_of_its_data_is_told_so_by_every_leader() {
    let f = fixture();
    f.form();
    f.register("a", "ia").await.unwrap();
    let report = async |log_records, accept_older_data| {
        let request =
            internal::HeartbeatRequest { node_id: 1, log_records, accept_older_data, ..Default::default() };
        Catalog::heartbeat(&f.nodes, Request::new(request)).await.unwrap().into_inner().log_records
    };
    assert_eq!([report(5, false).await, report(9, false).await], [0, 5]);
    assert_eq!([report(7, false).await, report(7, false).await], [9, 9], "asking again changes nothing");
    let log_records = [(NodeId(1), 9)].into();
    f.log.apply(Command::NoteProgress(NoteProgress { log_records, at_ms: 1 }));
    f.log.lead.send_modify(|lead| lead.term += 1);
    assert_eq!(report(7, false).await, 9, "a new leader has it from the replicated state");
    assert_eq!([report(7, true).await, report(8, true).await], [7, 8], "an operator may accept older data");
}

#[tokio::test]
async fn a_node_is_told_to_delete_removed_regions_but_not_unknown_ones() {
    use afdg_catalog_machine::{AddRegions, RaiseFormat, RemoveRegion};
    let f = fixture();
    f.form();
    f.register_with("a", "ia", FORMAT_VERSION).await.unwrap();
    f.place();
    let (region, given_up) = (afdg_types::RegionId(3), Some("why".to_owned()));
    f.log.apply(Command::RaiseFormat(RaiseFormat { version: FORMAT_VERSION, at_ms: 1 }));
    f.log.apply(Command::AddRegions(AddRegions { count: 1, avoid: vec![], reason: String::new(), at_ms: 1 }));
    f.log.apply(Command::RemoveRegion(RemoveRegion { region, given_up, at_ms: 1 }));
    let replicas = (1..=4).map(|region| internal::ReplicaReport { region, ..Default::default() }).collect();
    let request = internal::HeartbeatRequest { node_id: 1, replicas, ..Default::default() };
    let response = Catalog::heartbeat(&f.nodes, Request::new(request)).await.unwrap().into_inner();
    assert_eq!(response.removed_regions, [3]);
    let status = f.cluster.get_status(Request::new(admin::GetStatusRequest {})).await.unwrap().into_inner();
    let problem = "the rebuilt catalog does not know region 4; its data on a is kept, but not used";
    assert!(status.troubles.contains(&problem.to_owned()), "{:?}", status.troubles);
}

#[tokio::test]
async fn only_the_leader_takes_heartbeats_and_the_others_name_it() {
    let f = fixture();
    f.form();
    f.register("a", "ia").await.unwrap();
    f.log.lead.send_replace(Lead { term: 2, leader: Some(3), is_mine: false });
    for error in [f.heartbeat(1, &[]).await.unwrap_err(), f.register("a", "ia").await.unwrap_err()] {
        assert_eq!((error.reason, error.metadata["leader_address"].as_str()), (Reason::NotLeader, "three:3"));
    }
    let error = grid_error(f.cluster.get_status(Request::new(admin::GetStatusRequest {})).await.unwrap_err());
    assert_eq!(error.reason, Reason::NotLeader);
    f.log.lead.send_replace(Lead { term: 2, leader: None, is_mine: false });
    assert_eq!(f.heartbeat(1, &[]).await.unwrap_err().reason, Reason::NoLeader);
}

#[tokio::test]
async fn operators_see_what_nodes_report() {
    let f = fixture();
    f.form();
    f.register("a", "ia").await.unwrap();
    f.place();
    f.heartbeat(1, &[1, 99]).await.unwrap();
    let status = f.cluster.get_status(Request::new(admin::GetStatusRequest {})).await.unwrap().into_inner();
    assert_eq!(status.cluster_id, CLUSTER);
    assert_eq!((status.nodes_live, status.regions, status.regions_with_leader), (1, 2, 1));
    assert_eq!((status.replicas_wanted, status.regions_under_replicated), (3, 2));
    let leaders: Vec<bool> = status.catalog.iter().map(|server| server.leader).collect();
    assert_eq!(leaders, [true, false, false]);
    let nodes = f.cluster.list_nodes(Request::new(admin::ListNodesRequest {})).await.unwrap().into_inner();
    let node = &nodes.nodes[0];
    assert_eq!((node.state.as_str(), node.replicas, node.leaders, node.wal_bytes), ("live", 2, 1, 77));
    assert_eq!(node.memory_bytes, 88);
    assert!(node.last_seen_ms.is_some());
    let regions = f
        .cluster
        .list_regions(Request::new(admin::ListRegionsRequest {}))
        .await
        .unwrap()
        .into_inner()
        .regions;
    assert_eq!((regions[0].leader, regions[0].term, regions[0].applied_index), (1, 4, 9));
    assert_eq!((regions[1].leader, regions[1].state.as_str()), (0, "creating"));
}

#[tokio::test]
async fn the_status_names_the_region_that_fills_a_log() {
    let f = fixture();
    f.form();
    f.register("a", "ia").await.unwrap();
    f.place();
    let request = internal::HeartbeatRequest {
        node_id: 1,
        wal_bytes: 9 << 20,
        regions_filling_log: vec![2],
        ..Default::default()
    };
    Catalog::heartbeat(&f.nodes, Request::new(request)).await.unwrap();
    let status = f.cluster.get_status(Request::new(admin::GetStatusRequest {})).await.unwrap().into_inner();
    let expected =
        "refuses writes, because its log has 9 MiB. Region 2 keeps the oldest entries: it has no leader";
    assert!(status.trouble_details.iter().any(|trouble| trouble.text.ends_with(expected)), "{status:?}");
}

#[tokio::test]
async fn an_admin_action_is_recorded_before_it_is_tried() {
    let f = fixture();
    f.form_at_floor().await;
    f.place();
    let transfer = |actor: &str, region| {
        let (actor, reason) = (actor.to_owned(), "a test".to_owned());
        let request = admin::TransferLeaderRequest { region, to_node: 1, actor, reason };
        f.cluster.transfer_leader(Request::new(request))
    };
    assert_eq!(grid_error(transfer("", 1).await.unwrap_err()).reason, Reason::InvalidRequest);
    assert_eq!(grid_error(transfer("ann", 9).await.unwrap_err()).reason, Reason::NotFound);
    // Nothing listens at the node's address.
    assert_eq!(grid_error(transfer("ann", 1).await.unwrap_err()).reason, Reason::Unreachable);
    let audit =
        |limit| f.cluster.list_audit(Request::new(admin::ListAuditRequest { limit, ..Default::default() }));
    let records = audit(0).await.unwrap().into_inner().records;
    assert_eq!(records.len(), 1);
    assert_eq!(records[0].action, "transfer the lead of region 1 to a");
}

#[tokio::test]
async fn a_watcher_gets_the_table_at_once_then_changes_then_signs_of_life() {
    let f = fixture();
    let mut stream = f.watch().await;
    let first = stream.next().await.unwrap().unwrap();
    assert!(first.types_included && first.cluster_id.is_empty());
    f.form();
    f.register("a", "ia").await.unwrap();
    f.place();
    f.heartbeat(1, &[1]).await.unwrap();
    let led = async {
        loop {
            let table = stream.next().await.unwrap().unwrap();
            if table.regions.first().is_some_and(|region| region.leader == 1) {
                return table;
            }
        }
    };
    let led = tokio::time::timeout(Duration::from_secs(10), led).await.unwrap();
    assert!(!led.ready && !led.types_included && led.nodes[0].live);
    let again = tokio::time::timeout(Duration::from_secs(10), stream.next()).await.unwrap();
    assert_eq!(again.unwrap().unwrap().epoch, led.epoch, "nothing changed, and yet a sign of life");
    f.draining.cancel();
    assert!(stream.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_only_believes_in_a_leader_sends_its_watchers_away() {
    let f = fixture();
    let mut stream = f.watch().await;
    stream.next().await.unwrap().unwrap();
    assert!(!stream.next().await.unwrap().unwrap().is_unconfirmed);
    f.log.lead.send_replace(Lead { term: 2, leader: Some(3), is_mine: false });
    let tables: Vec<_> = stream.take(5).collect().await;
    assert_eq!(grid_error(tables.last().unwrap().clone().unwrap_err()).reason, Reason::NoLeader);

    let tables: Vec<_> = f.watch().await.take(3).collect().await;
    assert!(matches!(&tables[..], [Ok(table), Err(_)] if table.is_unconfirmed), "{tables:?}");
    let clock = f.nodes.read_clock(Request::new(internal::ReadClockRequest {})).await.unwrap();
    assert!(clock.get_ref().is_unconfirmed);
}

#[tokio::test]
async fn a_server_that_can_not_join_is_told_why_and_so_are_operators() {
    let f = fixture();
    f.form();
    for server in 1..=5 {
        let put = afdg_catalog_machine::PutServer { server, address: format!("c{server}:1"), at_ms: 1 };
        f.log.apply(Command::PutServer(put));
    }
    let announce = async |server, cluster: &str| {
        let (address, cluster_id) = ("new:1".to_owned(), cluster.to_owned());
        let request = internal::AnnounceRequest { server, address, cluster_id, ..Default::default() };
        f.nodes.announce(Request::new(request)).await.map(|response| response.into_inner().obstacle)
    };
    assert!(announce(6, "").await.unwrap().contains("has 5 servers"));
    assert!(announce(2, CLUSTER).await.unwrap().contains("c2:1 has this id"));
    assert_eq!(grid_error(announce(7, "other").await.unwrap_err()).reason, Reason::WrongCluster);
    let status = f.cluster.get_status(Request::new(admin::GetStatusRequest {})).await.unwrap().into_inner();
    assert!(status.troubles.iter().any(|text| text.starts_with("catalog server 6 (new:1) can't join")));
}

#[tokio::test]
async fn a_command_of_many_requests_has_one_record_that_hides_nothing() {
    let f = fixture();
    f.form_at_floor().await;
    let delete = async |actor: &str, id| {
        let request = internal::RecordActionRequest {
            actor: actor.to_owned(),
            reason: "why".to_owned(),
            action: internal::record_action_request::Action::DeleteAgents.into(),
            count: 100,
            first: "t.T/a".to_owned(),
            filter: "type t.T".to_owned(),
            command: Some(admin::BulkCommand { id, total: 101_000 }),
        };
        f.nodes.record_action(Request::new(request)).await.unwrap();
    };
    let records = || -> Vec<String> {
        f.log
            .state
            .borrow()
            .audit
            .iter()
            .map(|record| format!("{}: {}", record.actor, record.action))
            .collect()
    };
    for _ in 0..1_010 {
        delete("ann", 1).await;
    }
    assert_eq!(records(), ["ann: delete 101000 agents: t.T/a and others (type t.T)"]);
    for (actor, id) in [("bob", 1), ("ann", 2), ("ann", 1), ("ann", 1)] {
        delete(actor, id).await;
    }
    let records = records();
    assert!(records.len() == 4 && records[1].starts_with("bob: "), "{records:?}");
    assert!(records[3].contains("exceeds its 101000"), "{records:?}");
}

fn watcher(format_version: u32) -> Request<internal::WatchRequest> {
    Request::new(internal::WatchRequest { format_version, ..Default::default() })
}

#[tokio::test]
async fn a_program_below_the_floor_gets_no_routes() {
    let refused = fixture().nodes.watch(watcher(FORMAT_VERSION_MIN - 1)).await;
    assert_eq!(refused.err().map(grid_error).unwrap().reason, Reason::WrongCluster);
}

#[tokio::test]
async fn watchers_are_counted() {
    let f = fixture();
    let mut streams = Vec::new();
    for _ in 0..1_024 {
        streams.push(f.watch().await);
    }
    let refused = f.nodes.watch(watcher(FORMAT_VERSION)).await;
    assert_eq!(refused.err().map(grid_error).unwrap().reason, Reason::Overloaded);
    streams.pop();
    drop(f.watch().await);
}

#[tokio::test]
async fn nodes_can_be_rolled_back_until_an_operator_upgrades_the_cluster() {
    let f = fixture();
    f.form_at_floor().await;
    let upgrade = async |dry_run| {
        let request = admin::UpgradeClusterRequest { dry_run, actor: "ann".into(), reason: "why".into() };
        let response = f.cluster.upgrade_cluster(Request::new(request)).await.map_err(grid_error);
        response.map(|response| response.into_inner().format_version_before)
    };
    let announce = |server, format_version| {
        let announced = internal::AnnounceRequest { server, format_version, ..Default::default() };
        f.soft.announced(f.log.lead.borrow().term, announced, 0, None, tokio::time::Instant::now());
    };
    f.register_with("a", "ia", FORMAT_VERSION).await.unwrap();
    f.register_with("a", "ia", FORMAT_VERSION_MIN).await.unwrap();
    announce(2, FORMAT_VERSION_MIN);
    let error = upgrade(false).await.unwrap_err().message;
    let end =
        format!("2 has {FORMAT_VERSION_MIN}, catalog server 3 does not respond, a has {FORMAT_VERSION_MIN}");
    assert!(error.ends_with(&end), "{error}");

    f.register_with("a", "ia", FORMAT_VERSION).await.unwrap();
    announce(2, FORMAT_VERSION);
    announce(3, FORMAT_VERSION);
    assert_eq!(
        [upgrade(true).await, upgrade(false).await, upgrade(false).await],
        [Ok(FORMAT_VERSION_MIN), Ok(FORMAT_VERSION_MIN), Ok(FORMAT_VERSION)]
    );
    assert_eq!(
        f.register_with("a", "ia", FORMAT_VERSION_MIN).await.unwrap_err().reason,
        Reason::WrongCluster
    );
    let audit = f
        .cluster
        .list_audit(Request::new(admin::ListAuditRequest { limit: 9, ..Default::default() }))
        .await
        .unwrap();
    assert_eq!(audit.into_inner().records.iter().filter(|record| record.actor == "ann").count(), 1);
}

mod shifts;

use super::*;
use crate::{
    log::testing::MemoryLog,
    soft::{Reached, Report, Seen},
};
use afdg_catalog_machine::{DrainNode, RegisterNode};
use afdg_proto::pb::internal::AnnounceRequest;
use afdg_runtime::ClusterClock;
use afdg_types::limits::FORMAT_VERSION;
use afdg_types::{NodeId, RegionId, Term};
const PATIENCE: Patience =
    Patience { lease: Duration::from_millis(2_000), dead_after: Duration::from_millis(60_000) };
const BOOTSTRAP: Bootstrap = Bootstrap { regions: 2, replicas: 3, nodes: 2 };

/// A catalog whose clock is set by hand.
struct Catalog {
    log: Arc<MemoryLog>,
    view: View,
    start: Instant,
    bootstrap: Bootstrap,
}

impl Catalog {
    fn new() -> Self {
        let start = Instant::now();
        Self { log: MemoryLog::new(), view: View::new(start), start, bootstrap: BOOTSTRAP }
    }

    /// Records the result of an attempt to connect to the node.
    fn reach(&mut self, name: &str, result: Result<(), String>) {
        let reached = Reached::new(None, false, format!("{name}:1"), result, self.start);
        self.view.reached.insert(format!("i{name}"), reached);
    }

    fn register(&mut self, name: &str) {
        self.log.apply(Command::RegisterNode(RegisterNode {
            cluster: None,
            node: None,
            name: name.to_owned(),
            incarnation: format!("i{name}"),
            address: format!("{name}:1"),
            zone: String::new(),
            types: Vec::new(),
            format_version: FORMAT_VERSION,
            at_ms: 1,
            reached: true,
        }));
        self.reach(name, Ok(()));
    }

    fn hear(&mut self, node: u64, at_ms: u64, leads: &[u64]) {
        let report = Report { term: Term(1), leads: true, applied_index: 1, ..Report::default() };
        let replicas = leads.iter().map(|region| (RegionId(*region), report.clone())).collect();
        let at = self.start + Duration::from_millis(at_ms);
        let disk = Default::default();
        self.view.nodes.insert(
            NodeId(node),
            Seen {
                at,
                wal_bytes: 0,
                regions_filling_log: Vec::new(),
                accepts_older_data: false,
                memory_bytes: 0,
                clock_ahead_ms: 0,
                disk,
                replicas,
                unlisted: Default::default(),
                old_replicas: Some(BTreeSet::new()),
                unknown_regions: Default::default(),
                process: Default::default(),
            },
        );
    }

    /// Applies all commands that the state requires at `at_ms`, and describes all but the raise to the floor.
    fn go(&self, at_ms: u64) -> Vec<String> {
        let mut done = Vec::new();
        loop {
            let state = Arc::clone(&self.log.state.borrow());
            let now = self.start + Duration::from_millis(at_ms);
            let cluster = ClusterId("0123456789abcdef0123456789abcdef".to_owned());
            let next = next_command(&state, &self.view, now, PATIENCE, self.bootstrap, &cluster, at_ms);
            let next = next
                .or_else(|| next_format(&state, &self.view, FORMAT_VERSION, now, PATIENCE.dead_after, at_ms));
            let Some(command) = next else { return done };
            if matches!(command, Command::RaiseFormat(_)) {
                self.log.apply(command);
                continue;
            }
            let text = match &command {
                Command::FormCluster(_) => "form".to_owned(),
                Command::RegisterNode(_) => "register".to_owned(),
                Command::SetNodeState(set) => format!("{} {} -> {}", set.node, set.from, set.to),
                Command::PlaceRegions(_) => "place".to_owned(),
                Command::RegionReady(ready) => format!("ready {}", ready.region),
                Command::StartMove(start) => {
                    let from = start.from.map_or_else(|| "-".to_owned(), |from| from.to_string());
                    format!("{}: {from} => {}", start.region, start.to)
                }
                Command::EndMove(end) => {
                    let how = if end.given_up.is_some() { "given up" } else { "done" };
                    format!("{}: => {} {how}", end.region, end.to)
                }
                Command::PlacePerNode(_) => "place per node".to_owned(),
                Command::StartShift(start) => {
                    format!("shift {}: {} -> {}", start.number, start.from, start.to)
                }
                Command::EndShift(end) => format!("end {}, adopted: {}", end.number, end.is_adopted),
                Command::RemoveRegion(remove) => format!("remove {}", remove.region),
                Command::FindRegions(find) => format!("find {}", find.regions.len()),
                Command::AssignSlots(_) => "assign".to_owned(),
                _ => "record".to_owned(),
            };
            assert!(matches!(self.log.apply(command), Outcome::Done(_)), "{text} was refused");
            done.push(text);
            assert!(done.len() < 100, "no end of proposals");
        }
    }
}

#[test]
fn a_cluster_comes_up_step_by_step() {
    let mut catalog = Catalog::new();
    assert_eq!(catalog.go(0), ["form"]);
    catalog.register("a");
    assert!(catalog.go(10).is_empty());
    catalog.register("b");
    assert_eq!(catalog.go(20), ["place"]);
    catalog.hear(1, 25, &[1]);
    let reports = &mut catalog.view.nodes.get_mut(&NodeId(1)).unwrap().replicas;
    reports.values_mut().for_each(|report| report.applied_index = 0);
    assert!(catalog.go(25).is_empty(), "the leader has committed nothing");
    catalog.hear(1, 30, &[1]);
    assert_eq!(catalog.go(30), ["ready 1"]);
    catalog.hear(2, 40, &[2]);
    assert_eq!(catalog.go(40), ["ready 2"]);
    assert!(catalog.log.state.borrow().is_ready());
}

#[test]
fn no_region_is_placed_below_the_floor() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    catalog.register("b");
    // The leader waits for the program of another catalog server.
    for server in [1, 2] {
        catalog.log.apply(Command::PutServer(PutServer {
            server,
            address: format!("c{server}:1"),
            at_ms: 1,
        }));
    }
    assert!(catalog.go(10).is_empty());
    assert!(catalog.log.state.borrow().is_below_floor());
}

#[test]
fn the_first_placement_does_not_count_a_drained_node() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    catalog.register("b");
    let (actor, reason) = ("ann".to_owned(), "why".to_owned());
    catalog.log.apply(Command::DrainNode(DrainNode {
        node: NodeId(2),
        drain: true,
        actor,
        reason,
        at_ms: 2,
    }));
    assert!(catalog.go(10).is_empty());
    catalog.register("c");
    assert_eq!(catalog.go(20), ["place"]);
}

#[test]
fn a_move_ends_when_the_leader_reports_the_new_voters_or_the_node_is_dead() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    catalog.register("b");
    catalog.go(0);
    let hear = |catalog: &mut Catalog, at_ms, voters: &[u64]| {
        (1..=3).for_each(|node| catalog.hear(node, at_ms, &[]));
        catalog.hear(1, at_ms, &[1, 2]);
        for report in catalog.view.nodes.get_mut(&NodeId(1)).unwrap().replicas.values_mut() {
            report.voters = voters.iter().map(|id| NodeId(*id)).collect();
        }
    };
    hear(&mut catalog, 10, &[1, 2]);
    assert_eq!(catalog.go(10), ["ready 1", "ready 2"]);
    catalog.register("c");
    hear(&mut catalog, 2_001, &[1, 2]);
    // Both regions have two replicas and want three.
    assert_eq!(catalog.go(2_001), ["1: - => 3", "2: - => 3"]);
    hear(&mut catalog, 2_002, &[]);
    assert!(catalog.go(2_002).is_empty(), "the voters are being changed");
    hear(&mut catalog, 2_003, &[1, 2, 3]);
    assert_eq!(catalog.go(2_003), ["1: => 3 done", "2: => 3 done"]);

    catalog.register("d");
    catalog.hear(4, 2_004, &[]);
    let drain = DrainNode {
        node: NodeId(2),
        drain: true,
        actor: "ann".to_owned(),
        reason: "why".to_owned(),
        at_ms: 2_004,
    };
    catalog.log.apply(Command::DrainNode(drain));
    assert_eq!(catalog.go(2_004), ["record", "1: 2 => 4", "2: 2 => 4"]);
    for (from, to) in [(NodeState::Live, NodeState::Suspect), (NodeState::Suspect, NodeState::Dead)] {
        let dies = SetNodeState { node: NodeId(4), from, to, at_ms: 2_005 };
        catalog.log.apply(Command::SetNodeState(dies));
    }
    hear(&mut catalog, 2_005, &[1, 2, 3]);
    catalog.view.nodes.remove(&NodeId(4));
    assert_eq!(
        catalog.go(5_000),
        ["1 live -> suspect", "2 live -> suspect", "3 live -> suspect"],
        "the leader may have changed the voters since"
    );
    hear(&mut catalog, 5_001, &[1, 2, 3]);
    catalog.view.nodes.remove(&NodeId(4));
    let ended = catalog.go(5_001).into_iter().filter(|what| what.contains("given up"));
    assert_eq!(ended.collect::<Vec<_>>(), ["1: => 4 given up", "2: => 4 given up"]);
}

#[test]
fn a_former_leader_does_not_lead_again_when_its_successor_restarts() {
    let mut catalog = Catalog::new();
    let region = RegionId(1);
    let leader = |catalog: &Catalog| catalog.view.leader_of(region).map(|(node, _, _)| node);
    catalog.hear(1, 0, &[region.0]);
    catalog.hear(2, 10, &[region.0]);
    let successor = |catalog: &mut Catalog, leads| {
        let reports = &mut catalog.view.nodes.get_mut(&NodeId(2)).unwrap().replicas;
        let report = reports.get_mut(&region).unwrap();
        (report.term, report.leads) = (Term(2), leads);
    };
    successor(&mut catalog, true);
    assert_eq!(leader(&catalog), Some(NodeId(2)));
    successor(&mut catalog, false);
    assert_eq!(leader(&catalog), None);
}

#[test]
fn a_silent_node_is_suspected_then_dead_then_back() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    catalog.hear(1, 1_000, &[]);
    assert!(catalog.go(3_000).is_empty());
    assert_eq!(catalog.go(3_001), ["1 live -> suspect"]);
    assert!(catalog.go(61_000).is_empty());
    assert_eq!(catalog.go(61_001), ["1 suspect -> dead"]);
    catalog.hear(1, 70_000, &[]);
    assert_eq!(catalog.go(70_100), ["1 dead -> live"]);
    catalog.hear(1, 80_000, &[]);
    assert!(catalog.go(80_000).is_empty());
    assert_eq!(catalog.go(82_001), ["1 live -> suspect"]);
    catalog.hear(1, 82_100, &[]);
    assert_eq!(catalog.go(82_100), ["1 suspect -> live"]);
}

#[test]
fn a_node_is_live_while_it_can_be_reached_where_it_says() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    let (node, from, to) = (NodeId(1), NodeState::Live, NodeState::Joining);
    catalog.log.apply(Command::SetNodeState(SetNodeState { node, from, to, at_ms: 1 }));
    catalog.reach("a", Err("nobody there".to_owned()));
    catalog.hear(1, 1_000, &[]);
    assert!(catalog.go(1_000).is_empty());
    catalog.reach("a", Ok(()));
    assert_eq!(catalog.go(1_000), ["1 joining -> live"]);
    catalog.reach("a", Err("its port is blocked".to_owned()));
    assert_eq!(catalog.go(1_000), ["1 live -> joining"]);
}

#[test]
fn a_catalog_server_that_moved_is_noted_once_it_was_reached() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    let own = (1, "c1:1".to_owned());
    let soft = Soft::default();
    let announced =
        AnnounceRequest { server: 2, address: "c2:1".to_owned(), applied_index: 5, ..Default::default() };
    soft.announced(1, announced, 0, None, catalog.start);
    catalog.view = soft.view().unwrap();
    let mut noted = Vec::new();
    for is_reached in [false, true] {
        let result = if is_reached { Ok(()) } else { Err("nobody there".to_owned()) };
        let reached = Reached::new(None, false, "c2:1".to_owned(), result, catalog.start);
        catalog.view.reached.insert(data_of(2), reached);
        loop {
            let state = Arc::clone(&catalog.log.state.borrow());
            let Some(command) = next_address(&state, &catalog.view, &own, 1) else { break };
            let Command::PutServer(put) = &command else { panic!("{command:?}") };
            noted.push((is_reached, put.server, put.address.clone()));
            catalog.log.apply(command);
        }
    }
    assert_eq!(noted, [(false, 1, "c1:1".to_owned()), (true, 2, "c2:1".to_owned())]);
}

#[test]
fn progress_is_replicated_once_a_minute_and_when_older_data_is_accepted() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    let (mut noted, forgotten) = (Vec::new(), NodeId(9));
    catalog.view.log_records.insert(forgotten, 1);
    let reported =
        [(60_000, 5), (61_000, 9), (120_000, 9), (179_999, 9), (180_000, 10), (180_500, 3), (181_000, 4)];
    for (at_ms, records) in reported {
        catalog.view.log_records.insert(NodeId(1), records);
        let state = Arc::clone(&catalog.log.state.borrow());
        if let Some(command) = next_progress(&state, &catalog.view, Some(at_ms)) {
            catalog.log.apply(command);
            noted.push((at_ms, catalog.log.state.borrow().progress.log_records[&NodeId(1)]));
        }
    }
    assert_eq!(noted, [(60_000, 5), (120_000, 9), (180_000, 10), (180_500, 3)]);
}

#[test]
fn a_new_leader_grants_one_lease_before_it_suspects() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    catalog.view.since = catalog.start + Duration::from_millis(500_000);
    assert!(catalog.go(502_000).is_empty());
    assert_eq!(catalog.go(502_001), ["1 live -> suspect"]);
    assert!(catalog.go(560_000).is_empty(), "nor is it dead before the whole grace time");
    assert_eq!(catalog.go(560_001), ["1 suspect -> dead"]);
}

#[test]
fn a_replaced_node_is_left_dead() {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    let again = RegisterNode {
        cluster: None,
        node: None,
        name: "a".to_owned(),
        incarnation: "another disk".to_owned(),
        address: "a:1".to_owned(),
        zone: String::new(),
        types: Vec::new(),
        format_version: FORMAT_VERSION,
        at_ms: 2,
        reached: true,
    };
    let (node, from, to) = (NodeId(1), NodeState::Live, NodeState::Suspect);
    catalog.log.apply(Command::SetNodeState(SetNodeState { node, from, to, at_ms: 1 }));
    catalog.log.apply(Command::RegisterNode(again));
    assert_eq!(catalog.log.state.borrow().nodes[&NodeId(1)].state, NodeState::Dead);
    catalog.hear(1, 10, &[]);
    catalog.hear(2, 10, &[]);
    assert!(catalog.go(20).is_empty());
}

#[tokio::test]
async fn the_reconciler_runs_only_where_the_catalog_is_led() {
    let log = MemoryLog::new();
    log.lead.send_modify(|lead| lead.is_mine = false);
    let mut reconciler = Reconciler {
        log: log.clone(),
        state: log.state.clone(),
        soft: Arc::new(Soft::default()),
        world: World::real(),
        bootstrap: BOOTSTRAP,
        access: AccessConfig::default(),
        patience: PATIENCE,
        own: (1, "c:1".to_owned()),
        first_servers: [1].into(),
        time: TimeKeeper::new(ClusterClock::new(World::real().clock), 1),
        format_version: afdg_types::limits::FORMAT_VERSION,
    };
    let cluster = ClusterId("0123456789abcdef0123456789abcdef".to_owned());
    reconciler.go(&cluster).await;
    assert!(log.state.borrow().cluster.is_none());
    log.lead.send_modify(|lead| lead.is_mine = true);
    let running = tokio::spawn(reconciler.run());
    let mut state = log.state.clone();
    let formed = state.wait_for(|state| state.cluster.is_some());
    timeout(Duration::from_secs(10), formed).await.unwrap().unwrap();
    running.abort();
}

#[test]
fn a_dead_candidate_hides_the_leader_only_for_a_while() {
    let mut catalog = Catalog::new();
    let leader = |catalog: &Catalog| catalog.view.leader_of(RegionId(1)).map(|(node, ..)| node.0);
    catalog.hear(1, 0, &[1]);
    catalog.hear(2, 1_000, &[]);
    let candidate = Report { term: Term(2), ..Report::default() };
    catalog.view.nodes.get_mut(&NodeId(2)).unwrap().replicas.insert(RegionId(1), candidate);
    assert_eq!(leader(&catalog), None);
    catalog.hear(1, 2_000, &[1]);
    assert_eq!(leader(&catalog), None);
    catalog.hear(1, 7_000, &[1]);
    assert_eq!(leader(&catalog), Some(1));
}

use super::*;
use crate::soft::{Report, Soft};
use afdg_catalog_machine::{Node, Region, RegionPhase};
use afdg_proto::pb::internal::{FollowerReport, ProcessReport};
use std::sync::Arc;

const LEASE: Duration = Duration::from_secs(2);
const REGION: RegionId = RegionId(1);

/// Nodes with one region, which the first one leads.
struct Grid {
    state: CatalogState,
    view: View,
    now: Instant,
}

impl Grid {
    fn new(nodes: u64) -> Self {
        let (soft, start, mut state) = (Soft::default(), Instant::now(), CatalogState::default());
        let (ids, now): (Vec<_>, _) = ((1..=nodes).map(NodeId).collect(), start + 2 * LEASE);
        soft.begin(1, start);
        for id in &ids {
            soft.registered(1, *id, now);
            let (incarnation, address, zone, types) = Default::default();
            let node = Node {
                name: format!("n{id}"),
                incarnation,
                address,
                zone,
                state: NodeState::Live,
                registered_ms: 0,
                changed_ms: 0,
                types,
                format_version: 1,
                replaced_by: None,
            };
            state.nodes.insert(*id, node);
        }
        let region = Region { slots: Vec::new(), replicas: ids.clone(), phase: RegionPhase::Ready };
        state.regions.insert(REGION, region);
        let mut grid = Self { state, view: soft.view().unwrap(), now };
        for seen in grid.view.nodes.values_mut() {
            seen.replicas.insert(REGION, Report { log_end: Some((1, 1)), ..Report::default() });
        }
        let follower = |node| FollowerReport { node, silent_ms: Some(0), ..FollowerReport::default() };
        let leader = grid.leader();
        (leader.leads, leader.voters) = (true, ids.into_iter().collect());
        leader.followers = (2..=nodes).map(follower).collect();
        grid
    }

    fn seen(&mut self, node: u64) -> &mut Seen {
        self.view.nodes.get_mut(&NodeId(node)).unwrap()
    }

    fn leader(&mut self) -> &mut Report {
        self.seen(1).replicas.get_mut(&REGION).unwrap()
    }

    fn silence(&mut self, node: u64) {
        self.seen(node).at -= LEASE + LEASE / 2;
    }

    /// A method that ends with `?` is only suspected.
    fn run(&mut self, node: u64, revision: &str, broken: &[&str]) {
        let handler = |method: &&str| BrokenHandler {
            method: method.trim_end_matches('?').to_owned(),
            is_only_suspected: method.ends_with('?'),
            failures: 1,
            ..BrokenHandler::default()
        };
        let (revision, broken_handlers) = (revision.to_owned(), broken.iter().map(handler).collect());
        self.seen(node).process = Arc::new(ProcessReport { revision, broken_handlers, ..Default::default() });
    }

    fn known(&self) -> Known<'_> {
        Known { state: &self.state, view: &self.view, now: self.now, lease: LEASE }
    }

    fn obstacle(&self, node: u64) -> String {
        self.known().obstacle_to_stop(NodeId(node)).unwrap_or_default()
    }

    fn holds(&self, node: u64) -> Option<bool> {
        self.known().holds_rollout(NodeId(node))
    }
}

#[test]
fn a_node_is_needed_while_another_one_stops_is_down_or_catches_up() {
    type Fault = fn(&mut Grid);
    let faults: [(Fault, _); 5] = [
        (|grid| assert!(grid.view.stopping.insert(NodeId(2))), "is stopping"),
        (|grid| grid.silence(2), "is down"),
        (|grid| grid.leader().followers[0].lag_entries = 1_000_000, "is catching up"),
        // The leader's report is from before the restart.
        (|grid| grid.seen(2).replicas.clear(), "is catching up"),
        (
            |grid| {
                grid.seen(2).disk.is_short = true;
                grid.leader().followers[0].problem = "its disk is full".to_owned();
            },
            "is short of disk space",
        ),
    ];
    for (fault, text) in faults {
        let [mut three, mut five] = [3, 5].map(Grid::new);
        assert_eq!(three.obstacle(3), "");
        fault(&mut three);
        fault(&mut five);
        let expected = format!("region 1 would lose its majority, because n2 {text}");
        assert_eq!([1, 2, 3].map(|node| three.obstacle(node)), [&expected, "", &expected]);
        assert_eq!(five.obstacle(3), "");
    }
}

#[test]
fn a_node_waits_for_what_is_unknown_but_not_in_vain() {
    assert_eq!(Grid::new(1).obstacle(1), "");
    let mut grid = Grid::new(3);
    grid.leader().voters.clear();
    assert_eq!(grid.obstacle(3), "region 1 is changing its members");
    grid.silence(1);
    assert_eq!(grid.obstacle(3), "region 1 is electing a leader");
    grid.silence(2);
    assert_eq!(grid.obstacle(3), "");
    grid.view.since = grid.now;
    assert!(grid.obstacle(3).contains("new leader"));
}

#[test]
fn only_a_defect_that_the_other_revision_lacks_holds_a_rollout() {
    let mut grid = Grid::new(3);
    (1..=3).for_each(|node| grid.run(node, "old", &[]));
    grid.run(3, "old", &["Add"]);
    assert_eq!(grid.holds(3), Some(false), "no rollout runs");
    grid.run(3, "", &["Add"]);
    assert_eq!(grid.holds(3), Some(false), "the node does not take part");
    grid.run(3, "new", &["Add"]);
    assert_eq!([1, 3].map(|node| grid.holds(node)), [Some(false), Some(true)]);
    grid.run(1, "old", &["Add"]);
    assert_eq!(grid.holds(3), Some(false), "the defect is old");
    grid.run(3, "new", &["Add", "Get"]);
    (1..=2).for_each(|node| grid.silence(node));
    assert_eq!(grid.holds(3), Some(true));
    grid.view.since = grid.now;
    assert_eq!(grid.holds(3), None);
}

#[test]
fn a_suspicion_holds_a_rollout_but_is_no_problem_otherwise() {
    let mut grid = Grid::new(3);
    (1..=3).for_each(|node| grid.run(node, "old", &[]));
    grid.run(3, "old", &["Add?"]);
    assert_eq!((grid.holds(3), grid.known().handler_problems().len()), (Some(false), 0));
    grid.run(3, "new", &["Add?"]);
    let text = "the handler of /Add has failed once on n3, which stops the rollout: ";
    assert_eq!(grid.known().handler_problems(), [trouble(Kind::BrokenHandler, text.to_owned())]);
    grid.run(1, "old", &["Add?"]);
    assert_eq!(grid.holds(3), Some(false));
    grid.run(3, "new", &["Add"]);
    assert_eq!([1, 3].map(|node| grid.holds(node)), [Some(false), Some(true)]);
}

use super::*;
use crate::{Cluster, Region};
use afdg_types::{ClusterId, SlotRange};

const REGIONS: u16 = 64;

struct Grid {
    state: CatalogState,
    conditions: Conditions,
}

impl Grid {
    /// A cluster whose regions were placed on nodes with these ids and zones.
    fn new(nodes: &[(u64, &str)], replicas: u8) -> Self {
        let mut state = CatalogState {
            cluster: Some(Cluster {
                id: ClusterId(String::new()),
                format_version: 2,
                regions_wanted: REGIONS,
                replicas_wanted: replicas,
                formed_ms: 0,
            }),
            ..CatalogState::default()
        };
        let ids: Vec<(NodeId, &str)> = nodes.iter().map(|(id, zone)| (NodeId(*id), *zone)).collect();
        let places = crate::place(REGIONS, replicas, &ids).into_iter().zip(SlotRange::split_all(REGIONS));
        let region = |(replicas, range)| Region { slots: vec![range], replicas, phase: RegionPhase::Ready };
        state.regions = (1..).map(RegionId).zip(places.map(region)).collect();
        let led = state.regions.keys().copied().collect();
        let mut grid = Self { state, conditions: Conditions { led, ..Conditions::default() } };
        nodes.iter().for_each(|(id, zone)| grid.join(*id, zone));
        grid
    }

    fn join(&mut self, id: u64, zone: &str) {
        let node = Node {
            name: format!("n{id}"),
            incarnation: format!("i{id}"),
            address: format!("n{id}:1"),
            zone: zone.to_owned(),
            state: NodeState::Live,
            registered_ms: 0,
            changed_ms: 0,
            types: BTreeSet::new(),
            format_version: 2,
            replaced_by: None,
        };
        self.state.nodes.insert(NodeId(id), node);
    }

    fn kill(&mut self, id: u64) {
        self.state.nodes.get_mut(&NodeId(id)).unwrap().state = NodeState::Dead;
    }

    /// Carries out all planned moves, one after the other. Returns the number of moves for each cause.
    fn settle(&mut self) -> Vec<(MoveCause, usize)> {
        let mut causes: Vec<(MoveCause, usize)> = Vec::new();
        for _ in 0..10_000 {
            let Some(planned) = self.state.next_move(&self.conditions) else {
                self.settle_leaders();
                return causes;
            };
            match causes.last_mut().filter(|(cause, _)| *cause == planned.cause) {
                Some((_, times)) => *times += 1,
                None => causes.push((planned.cause, 1)),
            }
            let replicas = &mut self.state.regions.get_mut(&planned.region).unwrap().replicas;
            assert!(!replicas.contains(&planned.to), "{planned:?} on {replicas:?}");
            replicas.retain(|node| Some(*node) != planned.from);
            replicas.push(planned.to);
        }
        panic!("the moves don't end");
    }

    fn settle_leaders(&mut self) {
        for _ in 0..1_000 {
            let Some(changes) = self.state.next_leaders() else { return };
            assert!(!changes.is_empty());
            for (region, node) in changes {
                let replicas = &mut self.state.regions.get_mut(&region).unwrap().replicas;
                let position = replicas.iter().position(|held| *held == node).unwrap();
                replicas.swap(0, position);
            }
        }
        panic!("the changes of leaders don't end");
    }

    /// Returns the number of replicas and of preferred leads on each live node.
    fn loads(&self) -> Vec<(usize, usize)> {
        let live = self.state.nodes.iter().filter(|(id, node)| self.state.takes_replicas(**id, node));
        let regions = || self.state.regions.values();
        let loads = live.map(|(id, _)| {
            let held = regions().filter(|region| region.replicas.contains(id)).count();
            (held, regions().filter(|region| region.replicas[0] == *id).count())
        });
        loads.collect()
    }

    fn zones_min(&self) -> usize {
        let zones = |region: &Region| {
            let zones: BTreeSet<_> = region.replicas.iter().map(|id| &self.state.nodes[id].zone).collect();
            zones.len()
        };
        self.state.regions.values().map(zones).min().unwrap()
    }
}

#[test]
fn a_node_gets_no_replica_before_its_old_one_is_deleted() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    let region = RegionId(7);
    grid.state.regions.get_mut(&region).unwrap().replicas = vec![NodeId(3)];
    grid.conditions.old_replicas = [(NodeId(1), region)].into();
    let target =
        |grid: &Grid| grid.state.next_move(&grid.conditions).map(|planned| (planned.region, planned.to));
    assert_eq!(target(&grid), Some((region, NodeId(2))));
    grid.conditions.closed = [NodeId(2)].into();
    assert_eq!(target(&grid), None);
    grid.conditions.old_replicas.clear();
    assert_eq!(target(&grid), Some((region, NodeId(1))));
}

#[test]
fn new_nodes_get_their_share_and_drained_ones_are_emptied() {
    let mut grid = Grid::new(&[(1, "a"), (2, "b"), (3, "c")], 3);
    assert_eq!(grid.settle(), []);
    grid.join(4, "a");
    grid.join(5, "b");
    // The nodes of a zone share 64 replicas, and node 3 keeps all of its zone.
    assert_eq!(grid.settle(), [(MoveCause::Balance, 64)]);
    assert_eq!(grid.loads().iter().map(|(held, _)| *held).collect::<Vec<_>>(), [32, 32, 64, 32, 32]);
    assert_eq!(grid.zones_min(), 3);
    let leads: Vec<usize> = grid.loads().iter().map(|(_, leads)| *leads).collect();
    assert!(leads.iter().max().unwrap() - leads.iter().min().unwrap() <= 1, "{leads:?}");

    grid.state.drains = [(NodeId(4), 0), (NodeId(5), 0)].into();
    assert_eq!(grid.settle(), [(MoveCause::Drained, 64)]);
    assert_eq!(grid.loads().iter().map(|(held, _)| *held).collect::<Vec<_>>(), [64, 64, 64]);
    assert!(!grid.state.has_replicas(NodeId(4)) && !grid.state.has_replicas(NodeId(5)));
}

#[test]
fn lost_replicas_are_replaced_after_the_grace_period_or_when_the_node_was_replaced() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, ""), (4, "")], 3);
    grid.kill(2);
    assert_eq!(grid.settle(), [], "the node may come back");
    grid.conditions.now_ms = 300_000;
    assert_eq!(grid.settle(), [(MoveCause::Lost, 48)]);
    assert!(!grid.state.has_replicas(NodeId(2)));

    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    grid.join(4, "");
    grid.kill(2);
    grid.state.nodes.get_mut(&NodeId(2)).unwrap().replaced_by = Some(NodeId(4));
    assert_eq!(grid.settle(), [(MoveCause::Lost, 64)]);
}

#[test]
fn a_region_without_a_leader_waits_and_does_not_hold_up_others() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, ""), (4, "")], 1);
    grid.state.drains.insert(NodeId(1), 0);
    let on_1 = |grid: &Grid| grid.state.regions.values().filter(|held| held.replicas == [NodeId(1)]).count();
    let without_leader = *grid.state.regions.iter().find(|(_, held)| held.replicas == [NodeId(1)]).unwrap().0;
    grid.conditions.led.remove(&without_leader);
    assert_eq!(grid.settle(), [(MoveCause::Drained, 15)]);
    assert_eq!(on_1(&grid), 1);
}

#[test]
fn the_number_of_moves_is_limited() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    (4..=8).for_each(|id| grid.join(id, ""));
    let mut begun = Vec::new();
    while let Some(PlannedMove { region, to, from, cause }) = grid.state.next_move(&grid.conditions) {
        grid.state.moves.insert(region, crate::Move { to, from, cause, started_ms: 0 });
        begun.push(to.0);
    }
    assert_eq!(begun, [4, 5, 6, 7]);
}

impl Grid {
    fn start(&mut self, region: u64, from: u64, to: u64, cause: MoveCause) {
        let planned = Move { to: NodeId(to), from: Some(NodeId(from)), cause, started_ms: 0 };
        self.state.moves.insert(RegionId(region), planned);
    }

    fn lose(&mut self, node: u64) {
        self.kill(node);
        self.conditions.now_ms = 300_000;
    }

    /// Leaves only the first region, with this many bytes of rows.
    fn keep_one(&mut self, row_bytes: u64) {
        self.state.regions.split_off(&RegionId(2));
        self.conditions.sizes.insert(RegionId(1), DataSize { row_bytes, segment_bytes: 100 });
    }

    fn set_free(&mut self, node: u64, free_bytes: u64) {
        self.conditions.space.insert(NodeId(node), Space { free_bytes, reserved_bytes: 1_000 });
    }

    fn next(&self) -> Option<(u64, MoveCause)> {
        self.state.next_move(&self.conditions).map(|planned| (planned.to.0, planned.cause))
    }
}

#[test]
fn a_repair_starts_although_other_moves_have_reached_the_limit_and_none_starts_beside_it() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    (4..=8).for_each(|id| grid.join(id, ""));
    (1..=4).for_each(|region| grid.start(region, 1, 3 + region, MoveCause::Requested));
    assert_eq!(grid.next(), None);
    grid.lose(2);
    assert_eq!(grid.next(), Some((8, MoveCause::Lost)));
    assert_eq!(grid.state.displaced_move(&grid.conditions), None, "other regions can be repaired first");

    grid.state.moves.clear();
    grid.start(1, 2, 4, MoveCause::Lost);
    grid.conditions.now_ms = 0;
    assert_eq!(grid.next(), None);
    grid.start(2, 1, 5, MoveCause::Drained);
    assert_eq!(grid.state.displaced_move(&grid.conditions), None);
    grid.start(3, 1, 6, MoveCause::Balance);
    assert_eq!(grid.state.displaced_move(&grid.conditions), Some((RegionId(3), RegionId(1))));
}

#[test]
fn a_move_yields_its_region_to_a_repair_unless_no_repair_can_start() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    grid.keep_one(0);
    grid.join(4, "");
    grid.start(1, 1, 4, MoveCause::Requested);
    grid.lose(2);
    assert_eq!(grid.state.displaced_move(&grid.conditions), Some((RegionId(1), RegionId(1))));
    grid.state.settings.insert(ClusterSetting::MovesMax, 0);
    assert_eq!(grid.state.displaced_move(&grid.conditions), None);
}

#[test]
fn a_replica_moves_only_where_it_fits_and_only_a_repair_uses_the_reserve() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    grid.keep_one(2_000);
    grid.join(4, "");
    grid.join(5, "");
    grid.state.drains.insert(NodeId(1), 0);
    grid.set_free(4, 5_600);
    grid.set_free(5, 5_601);
    assert_eq!(grid.next(), Some((5, MoveCause::Drained)));
    grid.set_free(5, 0);
    assert_eq!(
        (grid.next(), grid.state.moves_without_room(&grid.conditions)),
        (None, vec![(RegionId(1), 4_100)])
    );

    grid.lose(2);
    assert_eq!(grid.next(), Some((4, MoveCause::Lost)));
    grid.set_free(5, 5_601);
    assert_eq!(grid.next(), Some((5, MoveCause::Lost)));
    grid.set_free(4, 3_600);
    grid.set_free(5, 3_600);
    assert_eq!(
        (grid.next(), grid.state.moves_without_room(&grid.conditions)),
        (None, vec![(RegionId(1), 3_100)])
    );
}

#[test]
fn a_node_where_a_move_has_failed_is_the_last_choice_of_a_repair() {
    let mut grid = Grid::new(&[(1, ""), (2, ""), (3, "")], 3);
    grid.keep_one(0);
    grid.join(4, "");
    grid.state.drains.insert(NodeId(1), 0);
    grid.conditions.setbacks.insert((NodeId(4), RegionId(1)), Setback::Recent);
    assert_eq!(grid.next(), None);
    grid.lose(2);
    assert_eq!(grid.next(), Some((4, MoveCause::Lost)));
    grid.join(5, "");
    assert_eq!(grid.next(), Some((5, MoveCause::Lost)));
    grid.kill(5);
    grid.conditions.setbacks.insert((NodeId(4), RegionId(1)), Setback::Fresh);
    assert_eq!(grid.next(), None);
}

#[test]
fn replicas_use_a_new_zone() {
    let mut grid = Grid::new(&[(1, "a"), (2, "a"), (3, "b")], 3);
    assert_eq!((grid.settle(), grid.zones_min()), (vec![], 2));
    grid.join(4, "c");
    assert_eq!(grid.settle()[0], (MoveCause::Zones, 64));
    assert_eq!(grid.zones_min(), 3);
}

#[test]
fn every_placement_settles() {
    let zones = ["a", "b", "c", "d"];
    for zone_count in 1..=4 {
        for replicas in [1, 3, 5] {
            let zone = |id: u64| zones[id as usize % zone_count];
            let nodes: Vec<(u64, &str)> = (1..=5).map(|id| (id, zone(id))).collect();
            let mut grid = Grid::new(&nodes, replicas);
            for id in 6..=9 {
                grid.join(id, zone(id));
                grid.settle();
            }
            for id in [2, 7, 6, 1] {
                grid.state.drains.insert(NodeId(id), 0);
                grid.settle();
                assert!(!grid.state.has_replicas(NodeId(id)), "node {id} with {zone_count} zones");
            }
            let loads = grid.loads();
            let leads = || loads.iter().map(|(_, leads)| *leads);
            assert!(leads().max().unwrap() - leads().min().unwrap() <= 1, "{loads:?}, {zone_count} zones");
            let zones_left: BTreeSet<&str> = [3, 4, 5, 8, 9].map(zone).into();
            assert_eq!(grid.zones_min(), usize::from(replicas).min(zones_left.len()));
        }
    }
}

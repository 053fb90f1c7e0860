//! The planner, with regions that carry out shifts and moves in a random order.

use super::*;
use crate::{
    CancelChanges, CatalogMachine, Command, Conditions, DataSize, DrainNode, EndMove, EndShift, FormCluster,
    Move, MoveCause, NodeState, Outcome, PlacePerNode, PlaceRegions, PlannedMove, PreferLeaders, RaiseFormat,
    RegionPhase, RegionReady, RegionReport, RegisterNode, RequestedBy, SetClusterSettings, SetNodeState,
    Space, SplitRegion, StartMove,
};
use afdg_types::{ClusterId, ClusterSetting, NodeId, limits::FORMAT_VERSION_MIN};
use bytes::Bytes;

const GIB: u64 = 1 << 30;

#[derive(Default)]
struct Grid {
    machine: CatalogMachine,
    rows: BTreeMap<Bytes, Bytes>,
    index: u64,
    /// The parts that tests set: time, restores and disks.
    conditions: Conditions,
    /// Returns the load of a region with these slots.
    load: Option<fn(&SlotSet) -> RegionReport>,
    random: u64,
    refused_percent: u64,
}

/// The work that the catalog has done to reach a stable layout.
#[derive(Debug, Default, PartialEq, Eq)]
struct Work {
    shifts: usize,
    slots: usize,
    moves: usize,
    shifts_at_once: usize,
}

impl Grid {
    /// Returns a cluster with `regions` fixed regions, or with one per node if that is 0.
    fn new(nodes: u64, regions: u16) -> Self {
        let (mut grid, at_ms) = (Self::default(), 0);
        let (cluster, wanted) = (ClusterId("0".repeat(32)), if regions == 0 { 64 } else { regions });
        grid.run(Command::FormCluster(FormCluster { cluster, regions: wanted, replicas: 3, at_ms }));
        grid.join(nodes);
        grid.run(Command::RaiseFormat(RaiseFormat { version: FORMAT_VERSION_MIN, at_ms }));
        grid.run(match regions {
            0 => Command::PlacePerNode(PlacePerNode { nodes_min: 3, at_ms }),
            _ => Command::PlaceRegions(PlaceRegions { nodes_min: 3, at_ms }),
        });
        assert_eq!(grid.settle().shifts, 0);
        grid
    }

    fn state(&self) -> &CatalogState {
        self.machine.state()
    }

    fn run(&mut self, command: Command) {
        self.index += 1;
        let outcome = self.machine.apply(self.index, &command.encode().unwrap(), &mut self.rows).unwrap();
        assert!(matches!(outcome, Outcome::Done(_)), "{command:?}: {outcome:?}");
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn join(&mut self, nodes: u64) {
        (0..nodes)
            .for_each(|_| self.register(format!("n{}", self.state().node_id_last + 1), FORMAT_VERSION_MIN));
    }

    fn register(&mut self, name: String, format_version: u32) {
        self.run(Command::RegisterNode(RegisterNode {
            cluster: None,
            node: None,
            incarnation: format!("i{}", self.index),
            address: format!("{name}:1"),
            name,
            zone: String::new(),
            types: Vec::new(),
            format_version,
            at_ms: self.conditions.now_ms,
            reached: true,
        }));
    }

    fn usable(&self) -> Vec<NodeId> {
        self.state()
            .nodes_live()
            .map(|(id, _)| id)
            .filter(|id| !self.state().drains.contains_key(id))
            .collect()
    }

    fn drain(&mut self, nodes: usize) {
        for _ in 0..nodes {
            let usable = self.usable();
            let (node, actor, reason) =
                (usable[self.below(usable.len())], "ann".to_owned(), "why".to_owned());
            self.run(Command::DrainNode(DrainNode { node, drain: true, actor, reason, at_ms: 0 }));
        }
    }

    fn kill(&mut self, node: u64) {
        let (node, from, to, at_ms) =
            (NodeId(node), NodeState::Live, NodeState::Dead, self.conditions.now_ms);
        self.run(Command::SetNodeState(SetNodeState { node, from, to, at_ms }));
    }

    fn set(&mut self, setting: ClusterSetting, value: u64) {
        let (actor, reason, settings) = ("ann".to_owned(), "why".to_owned(), [(setting, Some(value))].into());
        self.run(Command::SetClusterSettings(SetClusterSettings { actor, reason, settings, at_ms: 0 }));
    }

    fn split(&mut self, region: u64) {
        let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
        let (region, at_ms) = (RegionId(region), self.conditions.now_ms);
        self.run(Command::SplitRegion(SplitRegion { region, requested_by, at_ms }));
    }

    /// Applies what the catalog proposes now.
    fn propose(&mut self, work: &mut Work) {
        for _ in 0..1_000 {
            let (state, at_ms) = (self.state(), self.conditions.now_ms);
            let led = state.regions.iter().filter(|(_, region)| region.phase == RegionPhase::Ready);
            let load = |region: &Region| self.load.map(|load| load(&region.slot_set())).unwrap_or_default();
            let reports: BTreeMap<_, _> = led.map(|(id, region)| (*id, load(region))).collect();
            let conditions =
                Conditions { led: reports.keys().copied().collect(), reports, ..self.conditions.clone() };
            let leaders =
                state.next_leaders().map(|leaders| Command::PreferLeaders(PreferLeaders { leaders, at_ms }));
            let next = leaders.or_else(|| state.next_reshaping(&conditions)).or_else(|| {
                let PlannedMove { region, to, from, cause } = state.next_move(&conditions)?;
                work.moves += 1;
                Some(Command::StartMove(StartMove { region, to, from, cause, requested_by: None, at_ms }))
            });
            let Some(command) = next else { return };
            self.run(command);
            work.shifts_at_once = work.shifts_at_once.max(self.state().shifts.len());
        }
        panic!("the proposals don't end");
    }

    /// Finishes one thing that is in progress. Returns `false` if there is none.
    fn step(&mut self, work: &mut Work) -> bool {
        self.propose(work);
        let (is_adopted, at_ms) = (self.below(100) as u64 >= self.refused_percent, self.conditions.now_ms);
        let state = self.state();
        let forming = state.regions.iter().filter(|(_, region)| region.phase == RegionPhase::Creating);
        let mut ends: Vec<_> =
            forming.map(|(id, _)| Command::RegionReady(RegionReady { region: *id, at_ms })).collect();
        ends.extend(
            state
                .shifts
                .iter()
                .map(|shift| Command::EndShift(EndShift { number: shift.number, is_adopted, at_ms })),
        );
        ends.extend(state.moves.iter().map(|(id, moved)| {
            Command::EndMove(EndMove { region: *id, to: moved.to, given_up: None, at_ms })
        }));
        if ends.is_empty() {
            return false;
        }
        let end = ends.swap_remove(self.below(ends.len()));
        if let Command::EndShift(EndShift { number, is_adopted: true, .. }) = end {
            work.shifts += 1;
            work.slots +=
                self.state().shifts.iter().find(|shift| shift.number == number).unwrap().slots.len();
        }
        self.run(end);
        true
    }

    /// Continues until nothing has happened for eleven minutes.
    fn settle(&mut self) -> Work {
        let mut work = Work::default();
        for _ in 0..10_000 {
            if !self.step(&mut work) {
                self.conditions.now_ms += 660_000;
                if !self.step(&mut work) {
                    return work;
                }
            }
        }
        panic!("the shifts don't end: {work:?}");
    }

    /// Asserts that each usable node leads one region, and that the regions are even and compact.
    fn assert_even(&self) {
        let state = self.state();
        let mut leaders: Vec<_> = state.regions.values().map(|region| region.replicas[0]).collect();
        leaders.sort_unstable();
        assert_eq!(leaders, self.usable());
        assert!(state.drains.keys().all(|node| !state.has_replicas(*node)));
        assert!(state.reshaping.intents.is_empty(), "{:?}", state.reshaping);
        let sizes = || state.regions.values().map(|region| region.slot_set().len());
        let (least, most) = (sizes().min().unwrap(), sizes().max().unwrap());
        // Bounds within blocks allow a difference of almost two blocks.
        assert!(most * 7 <= least * 9, "{least} to {most} slots in {} regions", leaders.len());
        assert!(self.ranges_max() <= 22, "{} ranges", self.ranges_max());
    }

    fn ranges_max(&self) -> usize {
        self.state().regions.values().map(|region| region.slots.len()).max().unwrap()
    }
}

#[test]
fn three_nodes_become_six_and_three_again_with_the_least_data_shifted() {
    let mut grid = Grid::new(3, 0);
    for cycle in 0..5 {
        grid.join(3);
        let grown = grid.settle();
        grid.assert_even();
        assert!(grown.shifts <= 5 && grown.slots <= 8_192 && grown.moves == 0, "{cycle}: {grown:?}");
        grid.drain(3);
        let shrunk = grid.settle();
        grid.assert_even();
        assert!(shrunk.shifts <= 5 && shrunk.slots <= 8_448 && shrunk.moves <= 4, "{cycle}: {shrunk:?}");
        let mut ranges = grid.state().regions.values().flat_map(|region| &region.slots);
        assert!(ranges.all(|range| range.first.0.is_multiple_of(256)) && grid.ranges_max() <= 8);
    }
}

#[test]
fn sixty_four_regions_merge_into_three_with_one_shift_each_and_one_audit_record() {
    let mut grid = Grid::new(3, 64);
    grid.set(ClusterSetting::RegionsPerNode, 1);
    assert_eq!(grid.settle(), Work { shifts: 61, slots: 61 * 256, moves: 0, shifts_at_once: 3 });
    grid.assert_even();
    assert!(grid.ranges_max() <= 4, "{:?}", grid.state().regions);
    let actions: Vec<_> = grid.state().audit.iter().skip(1).map(|record| record.action.as_str()).collect();
    assert_eq!(actions, ["merge 61 regions into the other 3"]);
}

#[test]
fn a_hundred_nodes_get_even_regions_and_one_more_takes_only_its_share() {
    let mut grid = Grid::new(3, 0);
    grid.join(97);
    let work = grid.settle();
    grid.assert_even();
    assert!(work.shifts <= 100 && work.shifts_at_once <= 4, "{work:?}");
    grid.join(1);
    let work = grid.settle();
    grid.assert_even();
    assert!(work.shifts <= 11 && work.slots <= 176, "{work:?}");
    grid.drain(98);
    let work = grid.settle();
    grid.assert_even();
    assert!(work.shifts <= 125, "{work:?}");
}

#[test]
fn any_sequence_of_changes_ends_evenly() {
    for seed in 0..8 {
        let mut grid = Grid { random: seed, refused_percent: 20, ..Grid::new(3, [0, 7][seed as usize % 2]) };
        grid.set(ClusterSetting::RegionsPerNode, 1);
        for _ in 0..16 {
            let nodes = grid.usable().len();
            let wanted = 3 + grid.below(18);
            grid.join(wanted.saturating_sub(nodes) as u64);
            grid.drain(nodes.saturating_sub(wanted));
            grid.conditions.now_ms += 5_000;
            if grid.below(2) == 0 {
                (0..grid.below(12)).for_each(|_| _ = grid.step(&mut Work::default()));
            } else {
                grid.settle();
                grid.assert_even();
            }
        }
    }
}

#[test]
fn a_node_that_fails_or_is_replaced_causes_no_shift() {
    let mut grid = Grid::new(4, 0);
    grid.kill(1);
    assert_eq!(grid.settle().shifts, 0);
    grid.register("n1".to_owned(), FORMAT_VERSION_MIN);
    grid.kill(2);
    grid.join(1);
    assert_eq!(grid.settle().shifts, 0);
    grid.assert_even();
}

#[test]
fn uneven_bounds_of_an_existing_cluster_cause_no_shift() {
    let mut grid = Grid::new(3, 3);
    grid.set(ClusterSetting::RegionsPerNode, 1);
    assert_eq!(grid.settle(), Work::default());
}

#[test]
fn automatic_shifts_wait_but_drains_do_not() {
    let obstacles: [fn(&mut Grid); 4] = [
        |grid| grid.conditions.is_restoring = true,
        |grid| grid.conditions.short = grid.usable().into_iter().collect(),
        |grid| grid.register("newer".to_owned(), FORMAT_VERSION_MIN + 1),
        |grid| grid.set(ClusterSetting::RegionsPerNode, 0),
    ];
    for obstacle in obstacles {
        let mut grid = Grid::new(6, 0);
        grid.drain(3);
        grid.propose(&mut Work::default());
        obstacle(&mut grid);
        let started = grid.state().shifts.len();
        assert_eq!(grid.settle().shifts, started);
        assert!(grid.state().drains.keys().all(|node| !grid.state().has_replicas(*node)));
    }
}

#[test]
fn a_requested_split_needs_no_moves_and_backs_off_after_refusals() {
    let mut grid = Grid { refused_percent: 100, ..Grid::new(3, 2) };
    grid.set(ClusterSetting::MovesMax, 0);
    grid.set(ClusterSetting::RegionsPerNode, 1);
    assert_eq!(grid.settle(), Work::default());
    grid.split(1);
    for (passed_ms, attempts) in [(0, 2), (999, 2), (1, 3), (1_999, 3), (1, 4)] {
        grid.conditions.now_ms += passed_ms;
        while grid.step(&mut Work::default()) {}
        assert_eq!(grid.state().reshaping.last_shift, attempts);
    }
    grid.refused_percent = 0;
    assert_eq!(grid.settle().slots, 4_096);
}

#[test]
fn a_requested_shift_waits_for_a_move_of_either_region() {
    for region in [RegionId(1), RegionId(3)] {
        let mut grid = Grid::new(4, 2);
        grid.split(1);
        grid.run(Command::RegionReady(RegionReady { region: RegionId(3), at_ms: 0 }));
        let replicas = grid.state().regions[&region].replicas.clone();
        let to = grid.usable().into_iter().find(|node| !replicas.contains(node)).unwrap();
        let (from, cause) = (Some(replicas[2]), MoveCause::Balance);
        grid.run(Command::StartMove(StartMove { region, to, from, cause, requested_by: None, at_ms: 0 }));
        let reports = grid.state().regions.keys().map(|id| (*id, RegionReport::default())).collect();
        let (conditions, planned) =
            (Conditions { reports, ..Default::default() }, grid.state().requested_shifts());
        assert_eq!(grid.state().next_reshaping(&conditions), None);
        assert_eq!(grid.state().obstacle_to(&planned[0], &conditions), Some(Obstacle::Moving(region)));
        assert_eq!(grid.settle().slots, 4_096);
    }
}

#[test]
fn replicas_of_a_shift_move_for_a_drain_but_not_for_balance() {
    let mut grid = Grid::new(3, 1);
    grid.split(1);
    grid.run(Command::RegionReady(RegionReady { region: RegionId(2), at_ms: 0 }));
    grid.propose(&mut Work::default());
    grid.join(1);
    grid.propose(&mut Work::default());
    assert_eq!((grid.state().shifts.len(), grid.state().moves.len()), (1, 0));
    let (actor, reason) = ("ann".to_owned(), "why".to_owned());
    grid.run(Command::DrainNode(DrainNode { node: NodeId(1), drain: true, actor, reason, at_ms: 0 }));
    grid.propose(&mut Work::default());
    assert_eq!((grid.state().shifts.len(), grid.state().moves.len()), (1, 2));
}

#[test]
fn a_new_region_that_does_not_form_is_removed() {
    let failures: [fn(&mut Grid); 2] = [|grid| grid.kill(1), |grid| grid.conditions.now_ms += 120_001];
    for failure in failures {
        let mut grid = Grid::new(3, 2);
        grid.split(1);
        grid.propose(&mut Work::default());
        assert_eq!(grid.state().regions.len(), 3);
        failure(&mut grid);
        grid.propose(&mut Work::default());
        assert!(grid.state().was_removed(RegionId(3)) && grid.state().reshaping.intents.is_empty());
        assert_eq!(grid.state().audit.back().unwrap().action, "give up the new region 3");
    }
}

#[test]
fn load_adds_a_bounded_number_of_regions_which_stay_while_it_lasts() {
    fn spread(slots: &SlotSet, gib: u64) -> RegionReport {
        RegionReport { stored_bytes: gib * GIB / 16_384 * slots.len() as u64, ..RegionReport::default() }
    }
    fn one_agent(slots: &SlotSet, gib: u64, percent: u32) -> RegionReport {
        let report = RegionReport {
            stored_bytes: gib * GIB,
            peak_busy_percent: percent,
            lasting_busy_percent: percent,
        };
        if slots.contains(afdg_types::Slot(77)) { report } else { RegionReport::default() }
    }
    let mut grid = Grid::new(3, 0);
    let mut regions_with = |load: fn(&SlotSet) -> RegionReport| {
        grid.load = Some(load);
        grid.settle();
        grid.state().regions.len()
    };
    assert_eq!(regions_with(|slots| one_agent(slots, 0, 69)), 3);
    assert_eq!(regions_with(|slots| one_agent(slots, 0, 100)), 6);
    assert_eq!(regions_with(|slots| one_agent(slots, 0, 36)), 6);
    assert_eq!(regions_with(|slots| one_agent(slots, 0, 35)), 3);
    assert_eq!(regions_with(|slots| one_agent(slots, 20, 0)), 6);
    assert_eq!(regions_with(|slots| spread(slots, 120)), 8);
    assert_eq!(regions_with(|slots| spread(slots, 70)), 8);
    assert_eq!(regions_with(|slots| spread(slots, 36)), 5);
}

#[test]
fn busy_regions_double_until_there_is_one_for_two_cores_and_merge_when_the_load_ends() {
    fn busy(percent: u32) -> RegionReport {
        RegionReport { stored_bytes: 0, peak_busy_percent: percent, lasting_busy_percent: percent }
    }
    let mut grid = Grid::new(3, 0);
    grid.conditions.cores = 3 * 16;
    grid.settle();
    assert_eq!(grid.state().regions.len(), 3, "idle cores need no regions");

    let reports = grid.state().regions.keys().map(|id| (*id, busy(70))).collect();
    let conditions = Conditions { reports, now_ms: u64::MAX, ..grid.conditions.clone() };
    let command = grid.state().next_split_for_load(&conditions);
    assert!(matches!(command, Some(Command::AddRegions(crate::AddRegions { count: 3, .. }))), "{command:?}");

    grid.load = Some(|_| busy(100));
    grid.settle();
    assert_eq!(grid.state().regions.len(), 24);
    grid.load = Some(|_| busy(0));
    grid.settle();
    assert_eq!(grid.state().regions.len(), 3);
}

#[test]
fn a_region_is_added_only_once_its_data_fits_on_its_nodes() {
    let mut grid = Grid::new(3, 0);
    let size = DataSize { row_bytes: 2 * GIB, segment_bytes: 0 };
    grid.conditions.sizes = (1..=4).map(|id| (RegionId(id), size)).collect();
    let space = |free_gib| Space { free_bytes: free_gib * GIB, reserved_bytes: GIB };
    grid.conditions.space = (1..=3).map(|node| (NodeId(node), space(4))).collect();
    grid.join(1);
    let work = grid.settle();
    assert_eq!((grid.state().regions.len(), work.shifts, work.moves), (3, 0, 2), "replicas move instead");

    grid.conditions.space = [(NodeId(1), space(8)), (NodeId(2), space(4)), (NodeId(3), space(8))].into();
    grid.settle();
    let added = &grid.state().regions[&RegionId(4)];
    assert!(!added.slots.is_empty() && !added.replicas.contains(&NodeId(2)), "{added:?}");
}

#[test]
fn a_requested_shift_waits_for_room_and_for_repairs_and_can_be_cancelled() {
    let mut grid = Grid::new(3, 2);
    grid.conditions.sizes.insert(RegionId(1), DataSize { row_bytes: GIB, segment_bytes: 0 });
    grid.conditions.space.insert(NodeId(2), Space { free_bytes: GIB, reserved_bytes: 0 });
    grid.split(1);
    grid.run(Command::RegionReady(RegionReady { region: RegionId(3), at_ms: 0 }));
    let reports = grid.state().regions.keys().map(|id| (*id, RegionReport::default())).collect();
    let mut conditions = Conditions { reports, ..grid.conditions.clone() };
    let (mut state, planned) = (grid.state().clone(), grid.state().requested_shifts().remove(0));
    assert_eq!(
        state.obstacle_to(&planned, &conditions),
        Some(Obstacle::NoRoom { node: NodeId(2), bytes: GIB })
    );
    conditions.space.clear();
    state
        .moves
        .insert(RegionId(2), Move { to: NodeId(1), from: None, cause: MoveCause::Missing, started_ms: 0 });
    assert_eq!(state.obstacle_to(&planned, &conditions), Some(Obstacle::Repair(RegionId(2))));

    grid.run(grid.state().next_reshaping(&conditions).unwrap());
    let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
    grid.run(Command::CancelChanges(CancelChanges { region: RegionId(1), requested_by, at_ms: 0 }));
    let action = "cancel the split that fills region 3, and the shift from region 1 to region 3";
    assert_eq!(
        (&grid.state().interrupted, grid.state().audit.back().unwrap().action.as_str()),
        (&[1].into(), action)
    );
    let mut restored = CatalogMachine::default();
    restored.restore(&grid.rows).unwrap();
    assert_eq!(**restored.state(), *grid.state());
    grid.run(Command::EndShift(EndShift { number: 1, is_adopted: false, at_ms: 0 }));
    assert_eq!((grid.settle().shifts, grid.state().regions.len(), grid.state().interrupted.len()), (0, 2, 0));
    assert_eq!(grid.state().cancellable(RegionId(1)), Err(Refusal::NothingToCancel { region: RegionId(1) }));
}

//! The placement of default clusters, and the catalog's reactions to what regions report about their slots.

use super::*;
use crate::{
    repairs::{Survey, next_repair},
    shifts::unknown_regions,
};
use afdg_catalog_machine::{FindRegions, MergeRegion, RequestedBy, SplitRegion};
use afdg_types::{
    Slot, SlotRange, SlotSet,
    shift::{Ownership, Transfer},
};

/// Returns a catalog with two fixed regions, of which each node leads one.
fn two_regions() -> Catalog {
    let mut catalog = Catalog::new();
    catalog.go(0);
    catalog.register("a");
    catalog.register("b");
    catalog.go(0);
    catalog.owns(1, 1, &[(0, 0, 8_191)]);
    catalog.owns(2, 2, &[(0, 8_192, 16_383)]);
    assert_eq!(catalog.go(0), ["ready 1", "ready 2"]);
    catalog
}

impl Catalog {
    fn state(&self) -> Arc<CatalogState> {
        Arc::clone(&self.log.state.borrow())
    }

    /// Lets `node` report that it leads `region`, which holds these ranges, each since the shift with the given number.
    fn owns(&mut self, node: u64, region: u64, held: &[(u64, u16, u16)]) -> &mut Report {
        if !self.view.nodes.contains_key(&NodeId(node)) {
            self.hear(node, 0, &[]);
        }
        let slots = |first, last| SlotSet::from(SlotRange { first: Slot(first), last: Slot(last) });
        let ownership = Ownership {
            held: held.iter().map(|(number, first, last)| (*number, slots(*first, *last))).collect(),
            last_shift: held.iter().map(|(number, ..)| *number).max().unwrap_or(0),
            ..Ownership::default()
        };
        let reports = &mut self.view.nodes.get_mut(&NodeId(node)).unwrap().replicas;
        let report = reports.entry(RegionId(region)).or_default();
        (report.leads, report.applied_index, report.ownership) = (true, 1, Some(Arc::new(ownership)));
        report
    }
}

#[test]
fn a_default_cluster_has_one_region_per_node() {
    let mut catalog = Catalog { bootstrap: Bootstrap { regions: 0, ..BOOTSTRAP }, ..Catalog::new() };
    catalog.go(0);
    catalog.register("a");
    catalog.register("b");
    assert_eq!(catalog.go(0), ["place per node"]);
    let state = catalog.state();
    assert_eq!((state.regions.len(), state.cluster.as_ref().unwrap().regions_wanted), (2, 64));
}

#[test]
fn only_the_target_ends_a_shift_and_a_merge_survives_a_refusal() {
    let mut catalog = two_regions();
    let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
    catalog.log.apply(Command::MergeRegion(MergeRegion {
        region: RegionId(1),
        into: None,
        requested_by,
        at_ms: 0,
    }));
    catalog.owns(2, 2, &[(0, 8_192, 16_383)]).is_restoring = true;
    assert!(catalog.go(0).is_empty());
    catalog.owns(2, 2, &[(0, 8_192, 16_383)]).is_restoring = false;
    assert_eq!(catalog.go(0), ["shift 1: 1 -> 2"]);
    catalog.owns(1, 1, &[(1, 0, 8_191)]);
    assert!(catalog.go(0).is_empty());
    catalog.owns(2, 2, &[(0, 8_192, 16_383)]).ownership.as_mut().map(Arc::make_mut).unwrap().last_shift = 1;
    assert_eq!(catalog.go(0), ["end 1, adopted: false", "shift 2: 1 -> 2"]);
    catalog.owns(2, 2, &[(0, 8_192, 16_383), (2, 0, 8_191)]).leads = false;
    assert_eq!(catalog.go(0), ["end 2, adopted: true", "remove 1"]);
    assert!(catalog.state().was_removed(RegionId(1)) && catalog.state().is_ready());
}

#[test]
fn a_shift_ends_without_its_lost_target_only_if_the_source_can_never_have_sealed() {
    let ends = |change: fn(&mut Seen)| {
        let mut catalog = two_regions();
        let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
        catalog.log.apply(Command::MergeRegion(MergeRegion {
            region: RegionId(1),
            into: None,
            requested_by,
            at_ms: 0,
        }));
        assert_eq!(catalog.go(0), ["shift 1: 1 -> 2"]);
        catalog.view.nodes.remove(&NodeId(2));
        let (node, from, to) = (NodeId(2), NodeState::Live, NodeState::Dead);
        catalog.log.apply(Command::SetNodeState(SetNodeState { node, from, to, at_ms: 0 }));
        assert!(catalog.go(0).is_empty());
        catalog.owns(1, 1, &[(0, 0, 8_191)]).ownership.as_mut().map(Arc::make_mut).unwrap().last_shift = 1;
        change(catalog.view.nodes.get_mut(&NodeId(1)).unwrap());
        catalog.go(0) == ["end 1, adopted: false"]
    };
    fn source(seen: &mut Seen) -> &mut Report {
        seen.replicas.get_mut(&RegionId(1)).unwrap()
    }
    assert!(ends(|_| {}));
    assert!(!ends(|seen| seen.accepts_older_data = true));
    assert!(!ends(|seen| source(seen).term = Term(afdg_replication::TERMS_SKIPPED + 3)));
    assert!(!ends(|seen| {
        let own = source(seen).ownership.as_mut().map(Arc::make_mut).unwrap();
        own.transfer = Some(Transfer::Sealed { slots: own.slots(), to: RegionId(2) });
    }));
}

#[test]
fn a_catalog_that_is_older_than_its_regions_learns_their_slots() {
    let mut catalog = two_regions();
    catalog.owns(1, 1, &[(0, 0, 4_095)]);
    catalog.view.nodes.get_mut(&NodeId(2)).unwrap().unknown_regions.insert(RegionId(5), 9);
    assert_eq!(catalog.go(0), ["find 0", "find 1"]);
    assert!(unknown_regions(&catalog.state(), &catalog.view).is_empty());
    catalog.owns(2, 5, &[(9, 4_096, 8_191)]);
    assert_eq!(catalog.go(0), ["assign"]);
    let state = catalog.state();
    assert_eq!((state.region_of(Slot(4_096)), state.reshaping.last_shift), (Some(RegionId(5)), 9));

    // A region that appears later stays as it is.
    catalog.view.nodes.get_mut(&NodeId(1)).unwrap().unknown_regions.insert(RegionId(4), 8);
    assert!(catalog.go(0).is_empty());
    assert_eq!(unknown_regions(&state, &catalog.view), [(RegionId(4), [NodeId(1)].into())].into());
}

#[test]
fn an_older_catalog_takes_adopted_slots_from_their_source_before_any_region_has_a_leader() {
    let mut catalog = two_regions();
    let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
    let merge = MergeRegion { region: RegionId(1), into: None, requested_by, at_ms: 0 };
    catalog.log.apply(Command::MergeRegion(merge));
    assert_eq!(catalog.go(0), ["shift 1: 1 -> 2"]);
    catalog.log.apply(Command::FindRegions(FindRegions { regions: Default::default(), at_ms: 0 }));

    // A recovery from this replica, which lacks the seal, would serve outdated rows.
    catalog.owns(1, 1, &[(0, 0, 8_191)]).leads = false;
    catalog.owns(2, 2, &[(0, 8_192, 16_383), (1, 0, 8_191)]).leads = false;
    catalog.go(0);
    let state = catalog.state();
    assert_eq!(state.region_of(Slot(0)), Some(RegionId(2)));
    assert!(state.reshaping.is_unverified && !state.was_removed(RegionId(1)));
}

#[test]
fn an_old_copy_gets_no_slots_of_a_newer_region_that_is_still_electing() {
    let mut catalog = two_regions();
    catalog.owns(2, 5, &[(9, 4_096, 8_191)]).leads = false;
    let seen = catalog.view.nodes.get_mut(&NodeId(2)).unwrap();
    seen.unknown_regions.insert(RegionId(5), 9);
    seen.unlisted = seen.replicas.split_off(&RegionId(5));
    assert_eq!(catalog.go(0), ["find 0", "find 1"]);

    let seen = catalog.view.nodes.get_mut(&NodeId(2)).unwrap();
    seen.replicas.append(&mut seen.unlisted);
    assert!(catalog.go(0).is_empty());
    catalog.owns(2, 5, &[(9, 4_096, 8_191)]);
    assert_eq!(catalog.go(0), ["assign"]);
    assert_eq!(catalog.state().region_of(Slot(4_096)), Some(RegionId(5)));
}

#[test]
fn before_the_first_shift_only_a_region_without_slots_is_recovered_from_blank_replicas() {
    let mut catalog = two_regions();
    let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
    catalog.log.apply(Command::SplitRegion(SplitRegion { region: RegionId(1), requested_by, at_ms: 0 }));
    catalog.log.apply(Command::RegionReady(RegionReady { region: RegionId(3), at_ms: 0 }));
    for (node, region) in [1, 2].into_iter().flat_map(|node| [1, 2, 3].map(|region| (node, region))) {
        *catalog.owns(node, region, &[]) = Report { log_end: Some((0, 0)), ..Report::default() };
    }
    let repair = next_repair(&catalog.state(), &catalog.view, catalog.start, PATIENCE.lease, 1);
    assert!(matches!(repair, Some(Command::RecoverRegion(recover)) if recover.region == RegionId(3)));
}

/// Returns a catalog whose region 1 was merged into region 2, which has then fallen back and waits. Node 1 has the old rows
/// of region 1.
fn after_a_lost_merge() -> Catalog {
    let mut catalog = two_regions();
    let requested_by = RequestedBy { actor: "ann".to_owned(), reason: "why".to_owned() };
    let merge = MergeRegion { region: RegionId(1), into: None, requested_by, at_ms: 0 };
    catalog.log.apply(Command::MergeRegion(merge));
    assert_eq!(catalog.go(0), ["shift 1: 1 -> 2"]);
    catalog.owns(2, 2, &[(0, 8_192, 16_383), (1, 0, 8_191)]);
    assert_eq!(catalog.go(0), ["end 1, adopted: true", "remove 1"]);
    catalog.owns(1, 1, &[(0, 0, 8_191)]).log_end = Some((1, 1));
    let seen = catalog.view.nodes.get_mut(&NodeId(1)).unwrap();
    seen.unlisted = std::mem::take(&mut seen.replicas);
    let epoch = catalog.state().epoch;
    catalog.owns(2, 2, &[(0, 8_192, 16_383)]).waiting_epoch = Some(epoch);
    catalog
}

#[test]
fn slots_do_not_return_to_an_older_copy_while_a_node_may_have_kept_a_newer_one() {
    let mut catalog = after_a_lost_merge();
    let repairs = |catalog: &Catalog| {
        next_repair(&catalog.state(), &catalog.view, catalog.start, PATIENCE.lease, 1).is_some()
    };
    let keep = |catalog: &mut Catalog, report: Report| {
        catalog.view.nodes.get_mut(&NodeId(1)).unwrap().unlisted.insert(RegionId(2), report);
    };
    let problems = |catalog: &Catalog| {
        Survey::new(&catalog.state(), &catalog.view, catalog.start, PATIENCE.lease).problems()
    };
    assert!(repairs(&catalog));

    keep(&mut catalog, Report::default());
    assert!(!repairs(&catalog), "the replica has not started yet");

    let old = catalog.view.nodes[&NodeId(2)].replicas[&RegionId(2)].clone();
    let old = Report { log_end: Some((1, 1)), ..old };
    keep(&mut catalog, old.clone());
    assert!(repairs(&catalog), "the replica lacks the merge too");

    let whole = Ownership { held: [(1, SlotSet::all())].into(), last_shift: 1, ..Ownership::default() };
    let ownership = Some(Arc::new(whole));
    keep(&mut catalog, Report { ownership: ownership.clone(), ..old });
    assert!(!repairs(&catalog));
    assert!(problems(&catalog)[0].text.ends_with("Run 'afdg region recover 2 --from a'"));

    catalog.owns(2, 2, &[]).ownership = ownership;
    assert!(!problems(&catalog)[0].text.contains("--from"), "the leader has all its slots itself");
}

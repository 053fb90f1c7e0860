//! Repairs of slots, after regions have continued from data that lacks shifts. See docs/internals/adr/0056-last-copies.md.
//!
//! The plan is made by `afdg_catalog_machine`. This module collects the copies, and decides whether an operator is needed.

use crate::{
    node_names::label,
    soft::{Report, Seen, View},
};
use afdg_catalog_machine::{
    CATALOG_ACTOR, CatalogState, Command, Copies, Node, NodeState, RecoverRegion, Region, RegionPhase,
    RepairSlots, Revival, limits::REPLICAS_MAX,
};
use afdg_proto::pb::admin::Trouble;
use afdg_types::{NodeId, RegionId, SlotSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// The reports of the nodes that hold their lease.
pub(crate) struct Survey<'a> {
    state: &'a CatalogState,
    nodes: BTreeMap<NodeId, &'a Seen>,
    leaders: BTreeMap<RegionId, Report>,
}

/// Returns a repair that loses nothing which any node may still have.
pub(crate) fn next_repair(
    state: &CatalogState,
    view: &View,
    now: Instant,
    lease: Duration,
    at_ms: u64,
) -> Option<Command> {
    if !state.regions.values().any(|region| notices_loss(state, region)) {
        return None;
    }
    let survey = Survey::new(state, view, now, lease);
    if let Some((region, from)) = survey.find_blank() {
        let (actor, reason) =
            (CATALOG_ACTOR.to_owned(), "all its replicas are from before the region".to_owned());
        return Some(Command::RecoverRegion(RecoverRegion { region, from, actor, reason, at_ms }));
    }
    let may_repair = state.reshaping.last_shift > 0
        && survey.waiting().next().is_some()
        && survey.silent().is_empty()
        && survey.find_kept().is_none();
    let repair = may_repair.then(|| survey.plan(at_ms))??;
    repair.lost_slots(state).is_empty().then_some(Command::RepairSlots(repair))
}

/// Returns `true` if the region may continue from a blank replica. Before the cluster's first shift, a region can't notice
/// that it lacks rows, and would serve its slots as empty.
fn notices_loss(state: &CatalogState, region: &Region) -> bool {
    state.reshaping.last_shift > 0 || region.slots.is_empty()
}

impl<'a> Survey<'a> {
    pub(crate) fn new(state: &'a CatalogState, view: &'a View, now: Instant, lease: Duration) -> Self {
        let is_recent = |at: Instant| now.saturating_duration_since(at) <= lease;
        let nodes = view.nodes.iter().filter(|(id, seen)| state.nodes.contains_key(id) && is_recent(seen.at));
        let leaders = state.regions.keys().filter_map(|region| {
            view.leader_of(*region)
                .filter(|(_, _, at)| is_recent(*at))
                .map(|(_, report, _)| (*region, report))
        });
        Self { state, nodes: nodes.map(|(id, seen)| (*id, seen)).collect(), leaders: leaders.collect() }
    }

    /// Returns the replicas of a region, also those that the catalog does not list.
    pub(crate) fn replicas(&self, region: RegionId) -> impl Iterator<Item = (NodeId, &'a Report)> {
        let report = move |seen: &'a Seen| seen.replicas.get(&region).or(seen.unlisted.get(&region));
        self.nodes.iter().filter_map(move |(node, seen)| Some((*node, report(seen)?)))
    }

    /// Returns the repair for the case that everything [silent](Self::silent) is lost.
    pub(crate) fn plan(&self, at_ms: u64) -> Option<RepairSlots> {
        let ownership = |report: &Report| report.ownership.as_deref().cloned().unwrap_or_default();
        let is_current = |region: &RegionId| self.leaders[region].waiting_epoch == Some(self.state.epoch);
        let removed = self.removed().into_iter().filter_map(|region| {
            let (node, newest) =
                self.replicas(region).max_by_key(|(_, report)| (report.leads, report.recency()))?;
            let all = self.replicas(region).map(|(other, _)| other).filter(|other| *other != node);
            let revival = match newest.leads {
                true => Revival::Led([node].into_iter().chain(all).take(REPLICAS_MAX.into()).collect()),
                false => Revival::Alone(node),
            };
            Some((region, (ownership(newest), revival)))
        });
        let copies = Copies {
            led: self.leaders.iter().map(|(region, report)| (*region, ownership(report))).collect(),
            waiting: self.waiting().filter(is_current).collect(),
            removed: removed.collect(),
        };
        self.state.plan_repair(&copies, at_ms)
    }

    /// Returns the regions whose leaders serve nothing, because their slots have contradicted the routes.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = RegionId> {
        self.leaders.iter().filter(|(_, report)| report.waiting_epoch.is_some()).map(|(region, _)| *region)
    }

    /// Returns the replicas that a waiting region could continue from, although the catalog does not list them any more.
    pub(crate) fn kept_replicas(&self, region: RegionId) -> impl Iterator<Item = (NodeId, &'a Report)> {
        let waiting = self.leaders.get(&region).filter(|leader| leader.waiting_epoch.is_some());
        let wanted = waiting.zip(self.state.listing(region)).and_then(|(leader, listing)| {
            let own = leader.ownership.as_deref().cloned().unwrap_or_default();
            // A leader also waits while it has slots of other regions. Its rows are then the newest of its own slots.
            (!own.replaces(&listing.slots, &listing.provenance)).then_some((own.last_shift, listing))
        });
        self.nodes.iter().filter_map(move |(node, seen)| {
            let ((last_shift, listing), report) = (wanted.as_ref()?, seen.unlisted.get(&region)?);
            let own = report.ownership.as_ref()?;
            (own.last_shift >= *last_shift && own.replaces(&listing.slots, &listing.provenance))
                .then_some((*node, report))
        })
    }

    /// Names the regions and nodes that may have copies of slots, but don't tell.
    pub(crate) fn silent(&self) -> Vec<String> {
        let regions = self.state.regions.iter();
        let regions = regions
            .filter(|(id, region)| region.phase == RegionPhase::Ready && !self.leaders.contains_key(id));
        let is_expected = |id: NodeId, node: &Node| {
            node.replaced_by.is_none() && (node.state == NodeState::Live || self.state.has_replicas(id))
        };
        let is_disputed =
            |region: RegionId| self.state.was_removed(region) || self.waiting().any(|id| id == region);
        let has_told = |seen: &&Seen| {
            let mut copies = seen.unlisted.iter().filter(|(region, _)| is_disputed(**region));
            seen.old_replicas.is_some() && copies.all(|(_, report)| report.log_end.is_some())
        };
        let nodes = self.state.nodes.iter().filter(|(id, node)| is_expected(**id, node));
        let nodes = nodes.filter(|(id, _)| !self.nodes.get(id).is_some_and(has_told));
        regions
            .map(|(id, _)| format!("region {id}"))
            .chain(nodes.map(|(id, _)| label(self.state, *id)))
            .collect()
    }

    /// Describes what a repair does, for an operator who has to accept it.
    pub(crate) fn describe(&self, repair: &RepairSlots) -> Vec<String> {
        let (silent, lost) = (self.silent(), repair.lost_slots(self.state));
        let given_up = (!silent.is_empty())
            .then(|| format!("Copies that only {} may have are given up.", silent.join(", ")));
        let kept = self.waiting().filter_map(|region| {
            let node = self.newest_kept(region)?;
            Some(format!("The replica of region {region} on {node}, which has all its slots, is given up."))
        });
        let returned = repair.returned_slots(self.state).into_iter().map(|(region, slots)| {
            format!(
                "{} return to the older copy in region {region}, and lose their later writes.",
                name_slots(&slots)
            )
        });
        let ended = self.state.shifts.iter().filter(|shift| !repair.open.contains(&shift.number));
        let ended = ended
            .map(|shift| format!("The shift from region {} to region {} is given up.", shift.from, shift.to));
        let emptied = (!lost.is_empty()).then(|| describe_emptied(&lost));
        given_up.into_iter().chain(kept).chain(returned).chain(ended).chain(emptied).collect()
    }

    /// Says why regions wait, and what to do.
    pub(crate) fn problems(&self) -> Vec<Trouble> {
        let advice = || {
            if let Some(region) = self.find_kept() {
                return format!("first recover region {region}");
            }
            let (silent, lost) = (self.silent(), self.plan(0).map(|repair| repair.lost_slots(self.state)));
            match lost.filter(|lost| !lost.is_empty()) {
                _ if !silent.is_empty() => format!(
                    "{} may have newer copies. Start or recover what is not lost, then run 'afdg region recover \
                     --accept-loss'",
                    silent.join(", ")
                ),
                Some(lost) => format!(
                    "no node has the data of {}. Start a node that has it, or run 'afdg region recover --accept-loss'",
                    name_slots(&lost)
                ),
                None => "the catalog is comparing the copies of its slots".to_owned(),
            }
        };
        let waiting: Vec<RegionId> = self.waiting().collect();
        let advice = if waiting.is_empty() { String::new() } else { advice() };
        let describe = |region: RegionId| {
            let advice = self.newest_kept(region).map_or_else(
                || advice.clone(),
                |node| format!("{node} has kept a replica with this data. Run 'afdg region recover {region} --from {node}'"),
            );
            let text =
                format!("region {region} serves nothing, because its data lacks a split or merge: {advice}");
            Trouble { text, blocked_region: region.0, ..Trouble::default() }
        };
        waiting.into_iter().map(describe).collect()
    }

    /// Returns a waiting region that has a [kept replica](Self::kept_replicas).
    fn find_kept(&self) -> Option<RegionId> {
        self.waiting().find(|region| self.kept_replicas(*region).next().is_some())
    }

    /// Returns the name of the node with the newest of the [kept replicas](Self::kept_replicas).
    fn newest_kept(&self, region: RegionId) -> Option<String> {
        let (node, _) = self.kept_replicas(region).max_by_key(|(_, report)| report.recency())?;
        Some(label(self.state, node))
    }

    fn removed(&self) -> BTreeSet<RegionId> {
        let unlisted = self.nodes.values().flat_map(|seen| seen.unlisted.keys().copied());
        unlisted.filter(|region| self.state.was_removed(*region)).collect()
    }

    /// Returns a region that has had a leader although all its replicas are empty, and one of its nodes. Such a region
    /// was created after the copies from which its nodes have started.
    fn find_blank(&self) -> Option<(RegionId, NodeId)> {
        let regions = self.state.regions.iter().filter(|(id, region)| {
            region.phase == RegionPhase::Ready
                && !self.leaders.contains_key(id)
                && !self.state.recoveries.contains_key(id)
                && notices_loss(self.state, region)
        });
        regions.into_iter().find_map(|(id, region)| {
            let replicas: BTreeMap<NodeId, &Report> = self.replicas(*id).collect();
            let is_blank = region.replicas.iter().all(|node| replicas.contains_key(node))
                && replicas.values().all(|report| report.is_blank());
            Some((*id, *region.replicas.first().filter(|_| is_blank)?))
        })
    }
}

/// Names all ranges, because the operator needs them to take their agents from a backup.
pub(crate) fn describe_emptied(slots: &SlotSet) -> String {
    format!("{} slots ({slots}) begin empty. All their agents and records are lost.", slots.len())
}

/// Returns a text such as `256 slots (0-255)`. Many ranges are only counted.
fn name_slots(slots: &SlotSet) -> String {
    const RANGES_NAMED_MAX: usize = 16;
    match slots.ranges().len() {
        ranges if ranges > RANGES_NAMED_MAX => format!("{} slots in {ranges} ranges", slots.len()),
        _ => format!("{} slots ({slots})", slots.len()),
    }
}

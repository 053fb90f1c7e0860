//! Derives the next step of splits and merges from the state.

use super::{Goal, PlannedShift, Refusals, layout::Layout};
use crate::{
    CatalogState, Command, Conditions, Fit, KeepRegions, NodeState, Region, RegionPhase, RemoveRegion,
    StartShift,
};
use afdg_types::{
    NodeId, RegionId, SlotSet,
    planted::{Bug, planted},
    shift::Shift,
};
use std::collections::BTreeSet;

/// Refusals that cause no backoff. One is normal, for example after a change of the source's leader.
const REFUSALS_TOLERATED: u32 = 1;
/// Initial backoff after repeated refusals. Doubles with each further one.
const BACKOFF_MS_MIN: u64 = 1_000;
const BACKOFF_MS_MAX: u64 = 60_000;
/// Time after which a new region that has had no leader is given up.
const FORMING_MS_MAX: u64 = 120_000;

/// The reason for which a shift does not start now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the rebuilt catalog has not heard from all regions yet")]
    Unverified,
    #[error("a backup is being restored")]
    Restoring,
    #[error("moves_max is 0")]
    Stopped,
    #[error("the nodes run different programs")]
    ProgramsDiffer,
    #[error("a requested split or merge is not finished")]
    Requested,
    #[error("region {0} takes part in another shift")]
    Shifting(RegionId),
    #[error("a replica of region {0} is being moved")]
    Moving(RegionId),
    #[error("region {0} has no leader")]
    NoLeader(RegionId),
    #[error("region {0} is being recovered")]
    Recovering(RegionId),
    #[error("the latest shifts of region {0} were refused")]
    Refused(RegionId),
    #[error("node {0} is short of disk space")]
    DiskShort(NodeId),
    #[error("region {0} lacks a replica, or has one that does not follow")]
    Incomplete(RegionId),
    #[error("the repair of region {0} comes first")]
    Repair(RegionId),
    #[error("it is being cancelled")]
    Interrupted,
    #[error("node {node} has no room for {} MiB", bytes.div_ceil(1 << 20))]
    NoRoom { node: NodeId, bytes: u64 },
}

impl CatalogState {
    /// Returns the next command for splits and merges. Ending a shift is not among them: only its target's report does that.
    pub fn next_reshaping(&self, conditions: &Conditions) -> Option<Command> {
        self.check_shifts().ok().filter(|()| self.is_ready())?;
        let at_ms = conditions.now_ms;
        let start = |PlannedShift { from, to, slots }| {
            Command::StartShift(StartShift { number: self.reshaping.last_shift + 1, from, to, slots, at_ms })
        };
        if let Some(command) = self.next_removal(conditions).or_else(|| self.next_withdrawal(at_ms)) {
            return Some(command);
        }
        let may_start = |shift: &PlannedShift| self.obstacle_to(shift, conditions).is_none();
        if let Some(requested) = self.requested_shifts().into_iter().find(may_start) {
            return Some(start(requested));
        }
        if self.regions_per_node() == 0 || self.obstacle_to_planning(conditions).is_some() {
            return None;
        }
        if let Some(command) = self.next_resizing(conditions) {
            return Some(command);
        }
        if self.shifts.len() as u64 >= self.moves_max() {
            return None;
        }
        let may_shift = |from, to| self.obstacle_to_shift(from, to, conditions).is_none();
        let layout = self.layout();
        if let Some(shift) = self.next_fitting(&layout, may_shift, conditions) {
            return Some(start(shift));
        }
        let is_settled = self.shifts.is_empty()
            && self.reshaping.intents.is_empty()
            && layout.next_balancing(|_, _| true).is_none();
        is_settled.then(|| {
            layout
                .next_tidying(may_shift)
                .filter(may_start)
                .map(start)
                .or_else(|| self.next_split_for_load(conditions))
        })?
    }

    /// Returns the next balancing shift whose data fits on the target's nodes.
    fn next_fitting(
        &self,
        layout: &Layout,
        may_shift: impl Fn(RegionId, RegionId) -> bool,
        conditions: &Conditions,
    ) -> Option<PlannedShift> {
        let mut full = BTreeSet::new();
        loop {
            let shift = layout.next_balancing(|from, to| !full.contains(&to) && may_shift(from, to))?;
            if self.obstacle_to(&shift, conditions).is_none() {
                return Some(shift);
            }
            full.insert(shift.to);
        }
    }

    /// Returns why the shift can't start now, even on request.
    pub fn obstacle_to(&self, shift: &PlannedShift, conditions: &Conditions) -> Option<Obstacle> {
        self.obstacle_to_shift(shift.from, shift.to, conditions).or_else(|| {
            let bytes = self.shifted_bytes(shift.from, &shift.slots, conditions);
            Some(Obstacle::NoRoom { node: self.node_without_room(shift.to, bytes, conditions)?, bytes })
        })
    }

    /// Returns why a shift in progress waits.
    pub fn obstacle_to_running(
        &self,
        shift: &Shift,
        is_sealed: bool,
        conditions: &Conditions,
    ) -> Option<Obstacle> {
        let unled = [shift.to, shift.from].into_iter().find(|id| !conditions.led.contains(id));
        let lags = conditions.lagging.contains(&shift.to);
        let of_copy =
            self.region_in_repair().map(Obstacle::Repair).or(lags.then_some(Obstacle::Incomplete(shift.to)));
        let interrupted = self.interrupted.contains(&shift.number).then_some(Obstacle::Interrupted);
        unled.map(Obstacle::NoLeader).or(interrupted.or(of_copy).filter(|_| !is_sealed))
    }

    /// Returns why the next shift of the catalog's own plan for a region can't start now.
    pub fn obstacle_to_own(&self, region: RegionId, conditions: &Conditions) -> Option<Obstacle> {
        self.obstacle_to_planning(conditions).or_else(|| {
            let shift = self.layout().next_balancing(|from, to| from == region || to == region)?;
            self.obstacle_to(&shift, conditions)
        })
    }

    /// Returns why no shift from `from` to `to` can start now, even on request.
    pub fn obstacle_to_shift(
        &self,
        from: RegionId,
        to: RegionId,
        conditions: &Conditions,
    ) -> Option<Obstacle> {
        if self.reshaping.is_unverified {
            return Some(Obstacle::Unverified);
        }
        if conditions.is_restoring {
            return Some(Obstacle::Restoring);
        }
        if let Some(region) = self.region_in_repair().filter(|_| !planted(Bug::ShiftBeforeRepair)) {
            return Some(Obstacle::Repair(region));
        }
        let of_region = |id: RegionId| {
            let is_formed = self.regions.get(&id).is_some_and(|region| region.phase == RegionPhase::Ready);
            let backs_off =
                |refusals: &Refusals| conditions.now_ms.abs_diff(refusals.last_ms) < backoff_ms(refusals);
            if self.shift_of(id).is_some() {
                Some(Obstacle::Shifting(id))
            } else if self.recoveries.contains_key(&id) {
                Some(Obstacle::Recovering(id))
            } else if !is_formed || !conditions.reports.contains_key(&id) {
                Some(Obstacle::NoLeader(id))
            } else if self.moves.contains_key(&id) && !planted(Bug::ShiftBeforeRepair) {
                Some(Obstacle::Moving(id))
            } else {
                self.reshaping.refusals.get(&id).is_some_and(backs_off).then_some(Obstacle::Refused(id))
            }
        };
        let short = || conditions.short.iter().find(|node| self.has_replica(to, **node));
        // Afterwards, a region without a list of its slots is taken for one that has lost it.
        let is_first = self.reshaping.last_shift == 0;
        let unlisted = || self.regions.keys().find(|id| is_first && !self.has_reported(**id, conditions));
        of_region(to)
            .or_else(|| of_region(from))
            .or_else(|| short().map(|node| Obstacle::DiskShort(*node)))
            .or_else(|| (!self.is_complete(to, conditions)).then_some(Obstacle::Incomplete(to)))
            .or_else(|| unlisted().map(|id| Obstacle::NoLeader(*id)))
    }

    /// Returns `true` if the region has all replicas for which there are nodes, and all of them follow. Otherwise, a shift
    /// to it would leave its rows on fewer disks than before.
    fn is_complete(&self, id: RegionId, conditions: &Conditions) -> bool {
        let most = self.regions.values().map(|region| region.replicas.len()).max().unwrap_or(0);
        let usable = self.nodes.iter().filter(|(id, node)| self.takes_replicas(**id, node)).count();
        let wanted = usize::from(self.replicas_wanted()).min(most.max(usable));
        let is_live = |node: &NodeId| self.nodes.get(node).is_some_and(|node| node.state == NodeState::Live);
        !conditions.lagging.contains(&id)
            && (self.regions.get(&id))
                .is_some_and(|region| region.replicas.len() >= wanted && region.replicas.iter().all(is_live))
    }

    fn has_reported(&self, id: RegionId, conditions: &Conditions) -> bool {
        self.regions.get(&id).is_none_or(|region| region.slots.is_empty())
            || conditions.reports.contains_key(&id)
    }

    /// Returns why the catalog's own splits and merges wait, if they all do.
    pub fn obstacle_to_planning(&self, conditions: &Conditions) -> Option<Obstacle> {
        let is_requested = self.reshaping.intents.values().any(|intent| intent.goal.partner().is_some());
        self.obstacle_to_all(conditions).or(is_requested.then_some(Obstacle::Requested))
    }

    /// Returns the regions that are about to disappear, so that moving their replicas would be wasted. Returns none while
    /// anything holds up a merge, so that a drain never waits for one indefinitely.
    pub(crate) fn vanishing(&self, conditions: &Conditions) -> BTreeSet<RegionId> {
        let merging = || self.reshaping.intents.keys().copied().filter(|id| self.is_merging(*id));
        let bytes = merging().map(|id| conditions.replica_bytes(id, Fit::Ample)).fold(0, u64::saturating_add);
        let fits = |node: &NodeId| conditions.fits(*node, bytes, Fit::Ample);
        let progresses = merging().next().is_some()
            && self.obstacle_to_all(conditions).is_none()
            && self.staying().all(|(_, region)| region.replicas.iter().all(fits))
            && self.have_all_reported(conditions)
            && conditions.short.is_empty()
            && self.staying().all(|(id, _)| self.is_complete(id, conditions))
            && self.reshaping.refusals.values().all(|refusals| refusals.count <= REFUSALS_TOLERATED);
        merging().filter(|_| progresses).collect()
    }

    /// Returns `true` if all regions with slots have a leader that has reported.
    pub(super) fn have_all_reported(&self, conditions: &Conditions) -> bool {
        self.regions.keys().all(|id| self.has_reported(*id, conditions))
    }

    /// Returns the slots that the region will have if its shift succeeds.
    pub(super) fn slots_after_shifts(&self, id: RegionId) -> SlotSet {
        let slots = self.regions.get(&id).map(Region::slot_set).unwrap_or_default();
        match self.shift_of(id) {
            Some(shift) if shift.to == id => slots.union(&shift.slots),
            Some(shift) => slots.difference(&shift.slots),
            None => slots,
        }
    }

    fn obstacle_to_all(&self, conditions: &Conditions) -> Option<Obstacle> {
        let live = || self.nodes_live().filter(|(id, _)| !self.drains.contains_key(id));
        let programs_differ = differ(live().map(|(_, node)| (&node.types, node.format_version)))
            || differ(live().filter_map(|(id, _)| self.versions.get(&id)));
        let obstacles = [
            (self.reshaping.is_unverified, Obstacle::Unverified),
            (conditions.is_restoring, Obstacle::Restoring),
            (self.moves_max() == 0, Obstacle::Stopped),
            (programs_differ, Obstacle::ProgramsDiffer),
        ];
        obstacles.into_iter().find_map(|(applies, obstacle)| applies.then_some(obstacle))
    }

    /// Removes an empty region, unless it waits for its first slots and can get them.
    fn next_removal(&self, conditions: &Conditions) -> Option<Command> {
        let at_ms = conditions.now_ms;
        let mut empty = self
            .regions
            .iter()
            .filter(|(id, region)| region.slots.is_empty() && self.shift_of(**id).is_none());
        empty.find_map(|(id, region)| {
            let removal =
                |given_up| Some(Command::RemoveRegion(RemoveRegion { region: *id, given_up, at_ms }));
            let Some(intent) = self.reshaping.intents.get(id).filter(|intent| !intent.goal.is_merge()) else {
                return removal(None);
            };
            let is_dead = |id: &&NodeId| self.nodes.get(*id).is_none_or(|node| node.state == NodeState::Dead);
            let dead = region.replicas.iter().find(is_dead).filter(|_| !conditions.led.contains(id));
            let source =
                intent.goal.partner().and_then(|from| Some((from, self.regions.get(&from)?.slot_set())));
            let reason = if let Some(node) = dead {
                format!("node {node} is dead")
            } else if intent.goal == Goal::Fill
                && self.shifts.is_empty()
                && self.moves.is_empty()
                && at_ms.abs_diff(intent.since_ms) > FORMING_MS_MAX
                && let Some(node) = self.node_without_room(*id, self.share_bytes(0, conditions), conditions)
            {
                format!("node {node} has no room for it")
            } else if region.phase == RegionPhase::Creating
                && at_ms.abs_diff(intent.since_ms) > FORMING_MS_MAX
            {
                "its replicas have not elected a leader".to_owned()
            } else {
                format!("region {} has too few slots", source.filter(|(_, slots)| slots.len() < 2)?.0)
            };
            removal(Some(reason))
        })
    }

    /// Withdraws the catalog's own intents once `regions_per_node` is 0.
    fn next_withdrawal(&self, at_ms: u64) -> Option<Command> {
        let own = self
            .reshaping
            .intents
            .iter()
            .filter(|(_, intent)| matches!(intent.goal, Goal::Fill | Goal::Dissolve));
        let regions: Vec<RegionId> = own.map(|(id, _)| *id).collect();
        (self.regions_per_node() == 0 && !regions.is_empty())
            .then_some(Command::KeepRegions(KeepRegions { regions, at_ms }))
    }

    fn layout(&self) -> Layout {
        let all = self.regions.keys().map(|id| (*id, self.slots_after_shifts(*id)));
        let (merging, staying) = all.partition(|(id, _)| self.is_merging(*id));
        Layout::new(staying, merging)
    }
}

fn backoff_ms(refusals: &Refusals) -> u64 {
    let doublings = refusals.count.checked_sub(REFUSALS_TOLERATED + 1);
    doublings.map_or(0, |doublings| {
        BACKOFF_MS_MIN.saturating_mul(2_u64.saturating_pow(doublings)).min(BACKOFF_MS_MAX)
    })
}

fn differ<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    values.next().is_some_and(|first| values.any(|other| other != first))
}

//! Splits and merges of regions: administrators' requests, and the progress that the replicas report. The reconciler and
//! the regions' leaders carry them out.

use super::{Core, cluster::ClusterView, problems::trouble};
use crate::{moves::conditions, node_names::name_nodes, repairs::Survey, shifts::is_lost};
use afdg_catalog_machine::{
    CancelChanges, Command, Conditions, Goal, MergeRegion, Obstacle, PlannedShift, Reply, RequestedBy,
    SplitRegion,
};
use afdg_proto::pb::admin::{
    self, CancelRegionChangesRequest, CancelRegionChangesResponse, MergeRegionsRequest, MergeRegionsResponse,
    SplitRegionRequest, SplitRegionResponse, Trouble, trouble::Kind,
};
use afdg_types::{
    GridError, Reason, RegionId, SlotRange,
    shift::{Decision, Ownership, Shift, Transfer},
};
use tokio::time::Instant;

/// A split or merge is reported as a problem after this many refused shifts in a row.
const REFUSALS_REPORTED: u32 = 5;

impl Core {
    pub(super) async fn split_region(
        &self,
        request: SplitRegionRequest,
    ) -> Result<SplitRegionResponse, GridError> {
        let SplitRegionRequest { region, dry_run, actor, reason } = request;
        self.confirm_lead().await?;
        let region = RegionId(region);
        let mut planned = self.state().plan_split(region).map_err(|refusal| self.refused(&refusal))?;
        if !dry_run {
            let (requested_by, at_ms) = (RequestedBy { actor, reason }, self.world.clock.now_ms());
            planned =
                self.propose_plan(&Command::SplitRegion(SplitRegion { region, requested_by, at_ms })).await?;
        }
        Ok(SplitRegionResponse { shifts: planned_to_wire(&planned), new_region: planned.to.0 })
    }

    pub(super) async fn merge_regions(
        &self,
        request: MergeRegionsRequest,
    ) -> Result<MergeRegionsResponse, GridError> {
        let MergeRegionsRequest { region, into, dry_run, actor, reason } = request;
        self.confirm_lead().await?;
        let (region, into) = (RegionId(region), (into != 0).then_some(RegionId(into)));
        let mut planned = self.state().plan_merge(region, into).map_err(|refusal| self.refused(&refusal))?;
        if !dry_run {
            let (requested_by, at_ms) = (RequestedBy { actor, reason }, self.world.clock.now_ms());
            let merge = MergeRegion { region, into, requested_by, at_ms };
            planned = self.propose_plan(&Command::MergeRegion(merge)).await?;
        }
        Ok(MergeRegionsResponse { shifts: planned_to_wire(&planned) })
    }

    pub(super) async fn cancel_region_changes(
        &self,
        request: CancelRegionChangesRequest,
    ) -> Result<CancelRegionChangesResponse, GridError> {
        let CancelRegionChangesRequest { region, dry_run, actor, reason } = request;
        self.confirm_lead().await?;
        let (state, region) = (self.state(), RegionId(region));
        let cancelled = state.cancellable(region).map_err(|refusal| self.refused(&refusal))?;
        if !dry_run {
            // First, because the reconciler plans again as soon as the command is applied.
            if let Some(planned) = state.moves.get(&region) {
                self.soft.change_hindrances(|known| {
                    known.note_cancelled_move(region, planned.to, state.is_repair(planned), Instant::now())
                });
            }
            let (requested_by, at_ms) = (RequestedBy { actor, reason }, self.world.clock.now_ms());
            self.propose(&Command::CancelChanges(CancelChanges { region, requested_by, at_ms })).await?;
        }
        Ok(CancelRegionChangesResponse {
            cancelled: cancelled.iter().map(|what| name_nodes(&state, what)).collect(),
        })
    }

    /// Returns the plan of the committed command. Another command may have outdated the proposer's own.
    async fn propose_plan(&self, command: &Command) -> Result<PlannedShift, GridError> {
        match self.propose(command).await? {
            Reply::Planned(planned) => Ok(planned),
            reply => Err(GridError::new(Reason::Internal, format!("a split or merge ended as {reply:?}"))),
        }
    }
}

impl ClusterView {
    pub(super) fn shift_to_wire(&self, shift: &Shift, conditions: &Conditions) -> admin::Shift {
        let (phase, received_bytes) = self.progress(shift);
        admin::Shift {
            number: shift.number,
            from_region: shift.from.0,
            to_region: shift.to.0,
            slots: slots_to_wire(shift.slots.ranges()),
            phase: phase.name().to_owned(),
            received_bytes,
            obstacle: self.describe(self.obstacle_to(shift, conditions)),
        }
    }

    pub(super) fn conditions(&self, now_ms: u64) -> Conditions {
        conditions(&self.state, &self.soft, self.now, self.lease, now_ms)
    }

    /// Returns the splits and merges that are not complete.
    pub(super) fn region_changes(&self, conditions: &Conditions) -> Vec<admin::RegionChange> {
        let changes = self.state.reshaping.intents.iter().map(|(region, intent)| admin::RegionChange {
            kind: kind(intent.goal).to_owned(),
            region: region.0,
            other_region: intent.goal.partner().map_or(0, |other| other.0),
            obstacle: self.describe(self.obstacle_to_change(*region, intent.goal, conditions)),
        });
        changes.collect()
    }

    /// Returns why the shift of a split or merge waits, or why the next one does not start.
    fn obstacle_to_change(&self, region: RegionId, goal: Goal, conditions: &Conditions) -> Option<Obstacle> {
        let state = &self.state;
        if let Some(shift) = state.shift_of(region) {
            return self.obstacle_to(shift, conditions);
        }
        let (from, to) = match goal {
            Goal::SplitFrom(from) => (from, region),
            Goal::MergeInto(to) => (region, to),
            Goal::Fill | Goal::Dissolve => return state.obstacle_to_own(region, conditions),
        };
        let planned =
            state.requested_shifts().into_iter().find(|shift| (shift.from, shift.to) == (from, to))?;
        state.obstacle_to(&planned, conditions)
    }

    fn obstacle_to(&self, shift: &Shift, conditions: &Conditions) -> Option<Obstacle> {
        self.state.obstacle_to_running(shift, self.progress(shift).0 >= Phase::Sealed, conditions)
    }

    fn describe(&self, obstacle: Option<Obstacle>) -> String {
        obstacle.map(|obstacle| name_nodes(&self.state, &obstacle.to_string())).unwrap_or_default()
    }

    /// Describes stuck shifts, and splits and merges that fail repeatedly. A shift that makes progress is no problem.
    pub(super) fn shift_problems(&self) -> Vec<Trouble> {
        let stuck = self.state.shifts.iter().filter_map(|shift| self.describe_stuck(shift));
        let reshaping = &self.state.reshaping;
        let failing = reshaping.intents.iter().filter_map(|(region, intent)| {
            let (kind, count) = (kind(intent.goal), reshaping.refusals.get(region)?.count);
            (count >= REFUSALS_REPORTED).then(|| {
                format!(
                    "the {kind} of region {region} makes no progress: its last {count} shifts have failed"
                )
            })
        });
        let unverified = reshaping.is_unverified.then(|| {
            "the rebuild of the catalog waits for all regions to report their slots; until then, none is split or merged"
                .to_owned()
        });
        let unknown = crate::shifts::unknown_regions(&self.state, &self.soft).into_iter().map(|(region, nodes)| {
            let nodes: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
            let nodes = name_nodes(&self.state, &nodes.join(", "));
            format!("the rebuilt catalog does not know region {region}; its data on {nodes} is kept, but not used")
        });
        let waiting = Survey::new(&self.state, &self.soft, self.now, self.lease).problems();
        waiting
            .into_iter()
            .chain(stuck.map(|text| trouble(Kind::StuckShift, text)))
            .chain(failing.map(|text| trouble(Kind::FailingShifts, text)))
            .chain(unverified.map(|text| trouble(Kind::UnfinishedRebuild, text)))
            .chain(unknown.map(|text| trouble(Kind::UnknownRegion, text)))
            .collect()
    }

    fn describe_stuck(&self, shift: &Shift) -> Option<String> {
        let Shift { from, to, slots, .. } = shift;
        let is_lost = is_lost(&self.state, &self.soft, *to, self.now, self.lease);
        let effect = match self.progress(shift).0 {
            Phase::Sealed if self.leader_of(*to).is_none() => "their agents don't respond",
            _ if is_lost => "it can't end",
            _ => return None,
        };
        let advice = match is_lost {
            true => format!(
                ". If its nodes are lost, run 'afdg region recover {to}', or without any replica 'afdg region recover --accept-loss'"
            ),
            false => String::new(),
        };
        Some(format!(
            "the shift of {} slots from region {from} to region {to} is stuck: {effect} until region {to} has a leader{advice}",
            slots.len()
        ))
    }

    fn progress(&self, shift: &Shift) -> (Phase, u64) {
        progress(shift.number, self.ownerships(shift.from), self.ownerships(shift.to))
    }

    /// Returns what the region's replicas have reported. Each report is committed state, but may be old.
    fn ownerships(&self, region: RegionId) -> impl Iterator<Item = &Ownership> {
        self.soft.nodes.values().filter_map(move |seen| seen.replicas.get(&region)?.ownership.as_deref())
    }
}

/// The steps of a shift, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Starting,
    Copying,
    Sealed,
    Adopted,
    Refused,
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Phase::Starting => "starting",
            Phase::Copying => "copying",
            Phase::Sealed => "sealed",
            Phase::Adopted => "adopted",
            Phase::Refused => "refused",
        }
    }
}

/// Returns the latest phase of a shift that a replica has reported, and the bytes that the target has received.
fn progress<'a>(
    number: u64,
    source: impl Iterator<Item = &'a Ownership>,
    target: impl Iterator<Item = &'a Ownership>,
) -> (Phase, u64) {
    let of_target = target.filter(|ownership| ownership.last_shift == number).map(|ownership| {
        match (&ownership.transfer, ownership.decision_on(number)) {
            (Some(Transfer::Receiving { bytes, .. }), _) => (Phase::Copying, *bytes),
            (_, Some(Decision::Adopted)) => (Phase::Adopted, 0),
            (_, Some(Decision::Refused)) => (Phase::Refused, 0),
            (_, None) => (Phase::Starting, 0),
        }
    });
    let (phase, bytes) = of_target.max().unwrap_or((Phase::Starting, 0));
    let is_sealed = source
        .filter(|ownership| ownership.last_shift == number)
        .any(|ownership| matches!(ownership.transfer, Some(Transfer::Sealed { .. })));
    (if is_sealed { phase.max(Phase::Sealed) } else { phase }, bytes)
}

fn kind(goal: Goal) -> &'static str {
    if goal.is_merge() { "merge" } else { "split" }
}

pub(super) fn slots_to_wire(slots: &[SlotRange]) -> Vec<admin::SlotRange> {
    slots
        .iter()
        .map(|range| admin::SlotRange { first: range.first.0.into(), last: range.last.0.into() })
        .collect()
}

/// Returns no shift for the merge of a region without slots.
fn planned_to_wire(PlannedShift { from, to, slots }: &PlannedShift) -> Vec<admin::Shift> {
    let shift = admin::Shift {
        from_region: from.0,
        to_region: to.0,
        slots: slots_to_wire(slots.ranges()),
        phase: "planned".to_owned(),
        ..admin::Shift::default()
    };
    if slots.is_empty() { Vec::new() } else { vec![shift] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soft::{Report, Soft};
    use afdg_catalog_machine::CatalogState;
    use afdg_types::{NodeId, SlotSet};
    use std::{sync::Arc, time::Duration};

    #[test]
    fn a_shift_is_stuck_only_if_sealed_slots_wait_for_a_target_without_a_leader() {
        let problems = |is_sealed: bool, is_led: bool| {
            let (from, to, slots) = (RegionId(1), RegionId(2), SlotSet::all());
            let transfer = is_sealed.then(|| Transfer::Sealed { slots: slots.clone(), to });
            let ownership = Some(Arc::new(Ownership { last_shift: 7, transfer, ..Ownership::default() }));
            let source = Report { leads: true, ownership, ..Report::default() };
            let target = Report { leads: is_led, ..Report::default() };
            let (reports, now) = (Soft::default(), Instant::now());
            reports.registered(1, NodeId(1), now);
            let mut soft = reports.view().unwrap();
            soft.nodes.get_mut(&NodeId(1)).unwrap().replicas = [(from, source), (to, target)].into();
            let state =
                CatalogState { shifts: vec![Shift { number: 7, from, to, slots }], ..Default::default() };
            ClusterView { state: Arc::new(state), soft, now, lease: Duration::from_secs(2) }.shift_problems()
        };
        assert!(problems(true, true).is_empty() && problems(false, false).is_empty());
        let stuck = problems(true, false).remove(0);
        assert!(stuck.text.starts_with("the shift of 16384 slots from region 1 to region 2 is stuck"));
        assert_eq!(stuck.kind(), Kind::StuckShift);
    }

    #[test]
    fn the_latest_report_of_any_replica_gives_the_phase() {
        let slots = SlotSet::all();
        let during = |transfer| Ownership { last_shift: 7, transfer, ..Ownership::default() };
        let receiving =
            |bytes| during(Some(Transfer::Receiving { slots: slots.clone(), attempt: 1, pieces: 1, bytes }));
        let sealed = during(Some(Transfer::Sealed { slots: slots.clone(), to: RegionId(2) }));
        let adopted = Ownership { held: [(7, slots.clone())].into(), ..during(None) };
        let of = |number, source: &[&Ownership], target: &[&Ownership]| {
            progress(number, source.iter().copied(), target.iter().copied())
        };
        assert_eq!(of(7, &[], &[]), (Phase::Starting, 0));
        assert_eq!(of(7, &[], &[&receiving(20), &receiving(10)]), (Phase::Copying, 20));
        assert_eq!(of(7, &[&sealed], &[&receiving(20)]), (Phase::Sealed, 20));
        assert_eq!(of(7, &[&sealed], &[&adopted, &receiving(20)]), (Phase::Adopted, 0));
        assert_eq!(of(7, &[&sealed], &[&during(None)]), (Phase::Refused, 0));
        assert_eq!(of(8, &[&sealed], &[&adopted]), (Phase::Starting, 0), "reports of an earlier shift");
    }
}

//! Splits and merges of regions. See docs/internals/adr/0042-shifts.md.
//!
//! A split or merge is first stored as an [`Intent`], with one audit record. The catalog then starts shifts until the
//! intent is fulfilled, so an intent survives refused shifts and changes of the catalog's leader.
//!
//! - This file has the state, and the plans of requested splits and merges.
//! - `steps` derives the next command from the state.
//! - `sizing` decides how many regions the cluster should have, and `layout` which slots each of them gets.
//! - `verification` corrects a state that is older than the regions' own records.
//! - `repair` corrects one that is newer, because regions have lost data.

pub(crate) mod layout;
mod repair;
mod sizing;
mod steps;
mod verification;

pub use repair::Copies;
pub use steps::Obstacle;

use crate::{CatalogState, Refusal, Region, limits::REGIONS_MAX};
use afdg_types::{RegionId, SlotSet, shift::Shift};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// The state of splits and merges, apart from [`CatalogState::shifts`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reshaping {
    /// Number of the last shift that was started.
    pub last_shift: u64,
    /// See [`CatalogState::last_region`]. 0 until a region is added or removed.
    pub(crate) last_region: u64,
    /// Unfinished splits by their new region, and unfinished merges by the region that disappears.
    pub intents: BTreeMap<RegionId, Intent>,
    /// The regions whose latest shifts were refused.
    pub refusals: BTreeMap<RegionId, Refusals>,
    /// When slots last changed their region.
    pub(crate) shifted_ms: u64,
    /// The state may be older than the regions' own records. Until they are compared, no shift starts, and only adopted ones end.
    pub is_unverified: bool,
    /// Region ids that a lost catalog may have assigned. Replicas with such ids are never deleted.
    pub(crate) unknown_ids: Vec<RangeInclusive<u64>>,
}

/// An unfinished split or merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    pub goal: Goal,
    pub since_ms: u64,
}

/// The kind of a split or merge. Variants are stored by position: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// On request, the new region gets half of this region's slots.
    SplitFrom(RegionId),
    /// On request, the region gives all its slots to this region, and is removed.
    MergeInto(RegionId),
    /// By the catalog's own plan, the new region gets its share of the slots.
    Fill,
    /// By the catalog's own plan, the region gives its slots to the others, and is removed.
    Dissolve,
}

impl Goal {
    /// Returns the other region of a requested split or merge, or `None` if the goal is the catalog's own.
    pub fn partner(self) -> Option<RegionId> {
        match self {
            Goal::SplitFrom(region) | Goal::MergeInto(region) => Some(region),
            Goal::Fill | Goal::Dissolve => None,
        }
    }

    pub fn is_merge(self) -> bool {
        matches!(self, Goal::MergeInto(_) | Goal::Dissolve)
    }
}

/// Consecutive refusals of shifts in which a region took part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusals {
    pub count: u32,
    pub last_ms: u64,
}

/// A shift that has not started, and so has no number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedShift {
    pub from: RegionId,
    pub to: RegionId,
    pub slots: SlotSet,
}

impl Region {
    pub fn slot_set(&self) -> SlotSet {
        self.slots.as_slice().into()
    }
}

impl CatalogState {
    /// Returns the shift that [`crate::SplitRegion`] would lead to. Its target does not exist yet.
    pub fn plan_split(&self, region: RegionId) -> Result<PlannedShift, Refusal> {
        self.check_shifts()?;
        let slots = layout::upper_half(&self.region(region)?.slot_set());
        let is_split = self.reshaping.intents.values().any(|intent| intent.goal == Goal::SplitFrom(region));
        if is_split || self.goal_of(region).is_some() {
            return Err(Refusal::Reshaping { region });
        }
        if slots.is_empty() {
            return Err(Refusal::TooFewSlots { region });
        }
        if self.regions.len() >= usize::from(REGIONS_MAX) {
            return Err(Refusal::Full { what: "regions", max: REGIONS_MAX.into() });
        }
        self.place_further(1, &[])?;
        Ok(PlannedShift { from: region, to: RegionId(self.last_region() + 1), slots })
    }

    /// Returns the shift that [`crate::MergeRegion`] would lead to. Without `into`, the target is the region with the
    /// fewest slots, if possible a neighbour.
    pub fn plan_merge(&self, region: RegionId, into: Option<RegionId>) -> Result<PlannedShift, Refusal> {
        self.check_shifts()?;
        let slots = self.region(region)?.slot_set();
        if self.is_merging(region) || self.is_partner(region) {
            return Err(Refusal::Reshaping { region });
        }
        let others = self.regions.iter().filter(|(id, _)| **id != region && self.goal_of(**id).is_none());
        let others = others.map(|(id, other)| (*id, other.slot_set())).filter(|(_, held)| !held.is_empty());
        let mut others = others.filter(|(id, _)| into.is_none_or(|into| into == *id)).peekable();
        let to = match into {
            Some(into) if into == region => {
                let problem = format!("must be another region than {region}");
                return Err(Refusal::Invalid { field: "into", problem });
            }
            Some(into) if others.peek().is_none() => {
                self.region(into)?;
                return Err(Refusal::Reshaping { region: into });
            }
            Some(into) => into,
            None => {
                let best = others.min_by_key(|(_, held)| (held.len(), !layout::touches(held, &slots)));
                best.ok_or(Refusal::LastRegion { region })?.0
            }
        };
        Ok(PlannedShift { from: region, to, slots })
    }

    /// Returns the shifts that requested splits and merges still need, without those in progress.
    pub fn requested_shifts(&self) -> Vec<PlannedShift> {
        let slots_of = |id: RegionId| self.regions.get(&id).map(Region::slot_set).unwrap_or_default();
        let planned = self.reshaping.intents.iter().filter_map(|(id, intent)| match intent.goal {
            Goal::SplitFrom(from) => {
                Some(PlannedShift { from, to: *id, slots: layout::upper_half(&slots_of(from)) })
            }
            Goal::MergeInto(to) => Some(PlannedShift { from: *id, to, slots: slots_of(*id) }),
            Goal::Fill | Goal::Dissolve => None,
        });
        let is_running =
            |planned: &PlannedShift| self.shift_of(planned.from).is_some_and(|shift| shift.to == planned.to);
        planned.filter(|planned| !planned.slots.is_empty() && !is_running(planned)).collect()
    }

    /// Returns the shift in which `region` takes part.
    pub fn shift_of(&self, region: RegionId) -> Option<&Shift> {
        self.shifts.iter().find(|shift| shift.involves(region))
    }

    pub fn goal_of(&self, region: RegionId) -> Option<Goal> {
        self.reshaping.intents.get(&region).map(|intent| intent.goal)
    }

    /// Returns `true` if the region is to give away all its slots.
    pub fn is_merging(&self, region: RegionId) -> bool {
        self.goal_of(region).is_some_and(Goal::is_merge)
    }

    /// Returns the highest region id assigned so far. Ids are never reused.
    pub fn last_region(&self) -> u64 {
        self.regions.keys().next_back().map_or(0, |id| id.0).max(self.reshaping.last_region)
    }

    /// Returns `true` if the catalog has removed this region.
    pub fn was_removed(&self, region: RegionId) -> bool {
        !self.regions.contains_key(&region)
            && (1..=self.last_region()).contains(&region.0)
            && !self.reshaping.unknown_ids.iter().any(|ids| ids.contains(&region.0))
    }

    /// Returns `true` if a requested split takes slots from the region, or a requested merge gives slots to it.
    pub(crate) fn is_partner(&self, region: RegionId) -> bool {
        self.reshaping.intents.values().any(|intent| intent.goal.partner() == Some(region))
    }

    /// Returns the regions that are not being merged into others.
    pub(crate) fn staying(&self) -> impl Iterator<Item = (RegionId, &Region)> {
        self.regions.iter().map(|(id, region)| (*id, region)).filter(|(id, _)| !self.is_merging(*id))
    }

    /// Fails unless regions may be split and merged.
    pub(crate) fn check_shifts(&self) -> Result<(), Refusal> {
        let version = self.formed()?.format_version;
        if !self.has_shifts() {
            return Err(Refusal::FormatNotReady { version });
        }
        if self.reshaping.is_unverified { Err(Refusal::Unverified) } else { Ok(()) }
    }

    /// Marks the ids after the last one, up to `last`, as ids that a lost catalog may have assigned.
    pub(crate) fn skip_region_ids(&mut self, last: u64) {
        let first = self.last_region() + 1;
        if first <= last {
            self.reshaping.unknown_ids.push(first..=last);
            self.reshaping.last_region = last;
        }
    }
}

#[cfg(test)]
mod tests;

//! At most one region serves a slot at any moment. A region that begins to serve slots has the rows with which their last
//! owner has stopped, except for expired replies. The catalog follows the regions.
//!
//! A change of ownership counts from the moment at which the first replica applies it.

use super::{second_machine::SecondMachine, unowned_rows::slot_of};
use crate::events::Events;
use afdg_catalog_machine::{CatalogState, Region};
use afdg_region_machine::{
    op::{Counters, ForgetIds},
    table::backup_row::BackupRow,
};
use afdg_types::{
    RegionId, Rows, SlotSet,
    segments::CHUNKS,
    shift::{Ownership, Shift, Transfer},
    sometimes,
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Name in the statistics.
pub const ADOPTED: &str = "shifts adopted";

type RowMap = BTreeMap<Bytes, Bytes>;

pub struct SlotOwners {
    regions: BTreeMap<RegionId, Ownership>,
    /// Slots that no region serves.
    sealed: Vec<Sealed>,
    /// The shifts that the catalog has started and not ended.
    shifts: Vec<Shift>,
    /// The latest times up to which any region has forgotten ids.
    forgotten: ForgetIds,
}

/// Slots as their last owner has left them.
struct Sealed {
    slots: SlotSet,
    rows: RowMap,
    counters: Counters,
}

/// A step that a shift has just made.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Expected,
    Sealed,
    Adopted,
}

impl SlotOwners {
    pub fn new() -> Self {
        Self {
            regions: Default::default(),
            sealed: Default::default(),
            shifts: Default::default(),
            forgotten: ForgetIds { now_s: 0, routers_until_ms: 0 },
        }
    }

    /// Checks a region after its latest entry. Returns the shift that this entry has advanced, if any.
    pub fn region_applied(
        &mut self,
        region: RegionId,
        machine: &SecondMachine,
        events: &Events,
    ) -> Option<(Step, Shift)> {
        if let Some(ForgetIds { now_s, routers_until_ms }) = machine.forgotten() {
            self.forgotten.now_s = self.forgotten.now_s.max(*now_s);
            self.forgotten.routers_until_ms = self.forgotten.routers_until_ms.max(*routers_until_ms);
        }
        let now = machine.ownership().filter(|now| self.regions.get(&region) != Some(now))?;
        let before = self.regions.insert(region, now.clone());
        events.note("shifts", format_args!("region {region} {}", describe(now)));
        let decision = before.as_ref().and_then(|before| before.decision_on(now.last_shift));
        if decision.is_some() && decision != now.decision_on(now.last_shift) {
            let what = format_args!(
                "region {region} has {decision:?} on shift {}, and changes that",
                now.last_shift
            );
            events.violation("decisions are final", what);
        } else if let Err(error) = self.check_single_owner(region, now) {
            events.violation("one owner per slot", format_args!("{error}"));
        } else if let Some(before) = &before
            && let Err(error) = self.hand_over(&before.slots(), &now.slots(), machine.rows())
        {
            events.violation("shifts keep all rows", format_args!("region {region}: {error}"));
        }
        if before.as_ref().is_some_and(|before| stored_slots(before) != stored_slots(now))
            && let Err(error) = check_no_other_rows(machine.rows(), &stored_slots(now))
        {
            events.violation("shifts leave no rows behind", format_args!("region {region}: {error}"));
        }
        let step = match (&before?.transfer, &now.transfer) {
            (None, Some(Transfer::Receiving { .. })) => Step::Expected,
            (None, Some(Transfer::Sealed { .. })) => Step::Sealed,
            (Some(Transfer::Receiving { .. }), None) if now.held.contains_key(&now.last_shift) => {
                Step::Adopted
            }
            _ => return None,
        };
        Some((step, self.shifts.iter().find(|shift| shift.number == now.last_shift)?.clone()))
    }

    /// Checks the catalog after its latest entry: it must end each shift as the target has decided, or as refused if the
    /// source has withdrawn and the target holds none of the slots.
    pub fn catalog_applied(&mut self, catalog: &CatalogState, events: &Events) {
        let running = &catalog.shifts;
        for shift in running.iter().filter(|shift| !self.shifts.contains(shift)) {
            let Shift { number, from, to, slots } = shift;
            events.note("shifts", format_args!("shift {number} starts: {slots} from region {from} to {to}"));
        }
        for shift @ Shift { number, from, to, slots } in
            self.shifts.iter().filter(|shift| !running.contains(shift))
        {
            let is_adopted = slots.is_subset(&routed_slots(catalog, *to));
            let target = self.regions.get(to);
            events.note("shifts", format_args!("shift {number} ends, adopted: {is_adopted}"));
            events.add(ADOPTED, is_adopted.into());
            sometimes!("shifts refused", !is_adopted);
            let is_decided =
                target.is_some_and(|it| it.transfer.is_none() && slots.is_subset(&it.slots()) == is_adopted);
            // A target that was lost before this shift may still have the slots sealed, from the shift that took them away.
            let claimed = |it: &Ownership| if it.last_shift < *number { it.slots() } else { it.held_slots() };
            let is_withdrawn = self.regions.get(from).is_some_and(|source| source.has_withdrawn_from(shift))
                && target.is_none_or(|it| slots.is_disjoint(&claimed(it)));
            if !is_decided && (is_adopted || !is_withdrawn) {
                let what = format_args!(
                    "shift {number} ends (adopted: {is_adopted}), and its target has {target:?}"
                );
                events.violation("the routes follow the regions", what);
            }
        }
        self.shifts.clone_from(running);
    }

    /// Checks that no shift runs and that none has left a trace in the catalog's regions. Holds only in an idle grid.
    pub fn check_idle<'a>(
        &self,
        catalog: &CatalogState,
        rows_of: impl Fn(RegionId) -> Option<&'a dyn Rows>,
    ) -> Result<()> {
        if catalog.is_below_floor() {
            return Ok(());
        }
        ensure!(self.shifts.is_empty(), "{:?} don't end", self.shifts);
        ensure!(catalog.reshaping.intents.is_empty(), "{:?} are not carried out", catalog.reshaping.intents);
        let mut served = SlotSet::default();
        for &region in catalog.regions.keys() {
            let ownership =
                self.regions.get(&region).with_context(|| format!("region {region} lists no slots"))?;
            let routed = routed_slots(catalog, region);
            ensure!(!routed.is_empty(), "region {region} has no slots, and is not removed");
            ensure!(
                ownership.slots() == routed && ownership.transfer.is_none() && ownership.leftover.is_empty(),
                "region {region} {}, and has {routed} in the routes",
                describe(ownership)
            );
            let rows = rows_of(region).context("a region has no rows")?;
            check_no_other_rows(rows, &routed).with_context(|| format!("region {region}"))?;
            served = served.union(&routed);
        }
        ensure!(served == SlotSet::all(), "no region serves {}", served.complement());
        Ok(())
    }

    fn check_single_owner(&self, region: RegionId, now: &Ownership) -> Result<()> {
        for (other, ownership) in self.regions.iter().filter(|(other, _)| **other != region) {
            let both = ownership.slots().intersection(&now.slots());
            ensure!(both.is_empty(), "region {region} begins to serve {both}, which region {other} serves");
        }
        Ok(())
    }

    /// Keeps the rows of the slots that a region has stopped serving, and compares those of the slots that it has gained.
    fn hand_over(&mut self, before: &SlotSet, now: &SlotSet, rows: &dyn Rows) -> Result<()> {
        let (lost, gained, counters) =
            (before.difference(now), now.difference(before), Counters::read(rows)?);
        if !lost.is_empty() {
            self.sealed.push(Sealed { rows: rows_in(rows, &lost)?, slots: lost, counters });
        }
        if gained.is_empty() {
            return Ok(());
        }
        let position = self.sealed.iter().position(|sealed| sealed.slots == gained);
        let sealed = self.sealed.remove(position.with_context(|| format!("no region has sealed {gained}"))?);
        let found = rows_in(rows, &gained)?;
        for (key, value) in
            sealed.rows.iter().chain(&found).filter(|(key, value)| !self.is_expired(key, value))
        {
            match (sealed.rows.get(key), found.get(key)) {
                (Some(_), None) => bail!("it lacks {:?}", BackupRow::decode(key, value).map_err(|_| key)),
                (None, Some(_)) => {
                    bail!("it has a deleted row, {:?}", BackupRow::decode(key, value).map_err(|_| key))
                }
                (then, now) => ensure!(then == now, "the row {key:?} is {now:?}, and was sealed as {then:?}"),
            }
        }
        ensure!(
            counters.next_number >= sealed.counters.next_number
                && counters.ids_forgotten_until_ms >= sealed.counters.ids_forgotten_until_ms,
            "it continues with {counters:?} after {:?}",
            sealed.counters
        );
        Ok(())
    }

    fn is_expired(&self, key: &Bytes, value: &Bytes) -> bool {
        let Ok(BackupRow::Reply { id, reply }) = BackupRow::decode(key, value) else { return false };
        match id.made_at_ms() {
            Some(made_at_ms) => made_at_ms < self.forgotten.routers_until_ms,
            None => reply.expires_at_s < self.forgotten.now_s,
        }
    }
}

/// Returns the slots of which a region may have rows.
fn stored_slots(ownership: &Ownership) -> SlotSet {
    let slots = ownership.held_slots().union(&ownership.leftover);
    match &ownership.transfer {
        Some(Transfer::Receiving { slots: received, .. }) => slots.union(received),
        Some(Transfer::Sealed { .. }) | None => slots,
    }
}

fn check_no_other_rows(rows: &dyn Rows, slots: &SlotSet) -> Result<()> {
    let others = rows_in(rows, &slots.complement())?;
    others.keys().next().map_or(Ok(()), |key| bail!("it has the row {key:?}, and only the slots {slots}"))
}

fn routed_slots(catalog: &CatalogState, region: RegionId) -> SlotSet {
    catalog.regions.get(&region).map(Region::slot_set).unwrap_or_default()
}

/// Omits the chunks of segments, whose bounds a shift may change. The segments' rows contain their checksums.
fn rows_in(rows: &dyn Rows, slots: &SlotSet) -> Result<RowMap> {
    let all = rows.scan(b"", Some(&[CHUNKS]), usize::MAX)?.into_iter();
    Ok(all.filter(|(key, value)| slot_of(key, value).is_some_and(|slot| slots.contains(slot))).collect())
}

fn describe(ownership: &Ownership) -> String {
    let Ownership { last_shift, transfer, leftover, .. } = ownership;
    let transfer = match transfer {
        Some(Transfer::Receiving { slots, pieces, .. }) => format!(", has {pieces} pieces of [{slots}]"),
        Some(Transfer::Sealed { slots, to }) => format!(", has sealed [{slots}] for region {to}"),
        None => String::new(),
    };
    format!("serves [{}] at shift {last_shift}{transfer}, and must purge [{leftover}]", ownership.slots())
}

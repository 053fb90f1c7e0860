//! One step of a shift of slots between two regions. See docs/internals/adr/0042-shifts.md.
//!
//! Every step can be repeated, and can arrive late. A step that changes the served slots takes effect only as the first
//! operation of a leadership. So a leader's slots never change, and no turn that ran before the step is applied after it.

use super::OpOutcome;
use crate::table::{numbers::Numbers, owned_rows, ownership, replies, restore::Gap, shifted_row};
use afdg_types::{
    RegionId, Rows, RowsError, RowsMut, SlotSet,
    encoding::{self, DecodeError, EncodeError},
    planted::{Bug, planted},
    shift::{Decision, Ownership, Transfer},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// Maximum number of rows that one purge reads, and the size of those that it deletes.
const PURGE_ROWS_MAX: usize = 1_024;
const PURGE_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// Leaves room for counting on.
const NUMBER_MAX: u64 = u64::MAX / 2;

/// Variants are stored by position: add new ones at the end. `number` is the shift's, and `attempt` identifies its sender.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ShiftStep {
    /// Takes over the slots that the catalog lists for the region after all shifts up to `settled`. Creates the region's
    /// list of slots, releases or reopens sealed slots, and repairs the list after a recovery.
    Follow { slots: SlotSet, settled: u64 },
    /// The target begins to receive rows.
    Expect { number: u64, attempt: u64, slots: SlotSet },
    /// The target stores a piece. Pieces are numbered from 0.
    Fill {
        number: u64,
        attempt: u64,
        piece: u64,
        /// Keys and values of rows or of segments' chunks. Without a value, the row is deleted.
        rows: Vec<(Bytes, Option<Bytes>)>,
    },
    /// The source stops serving the slots.
    Seal { number: u64, slots: SlotSet, to: RegionId },
    /// The target begins to serve the slots, if it has all `pieces`.
    Adopt { number: u64, attempt: u64, pieces: u64, counters: Counters },
    /// The target decides against the shift, unless it has adopted the slots. The source withdraws, unless it has sealed them.
    Refuse { number: u64 },
    /// The source serves the slots again, because the target has refused them.
    Reopen { number: u64 },
    /// Deletes some leftover rows.
    Purge,
}

/// The values that the target of a shift needs from the source, besides the rows of the slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Lanes keep their order, and schedules never reuse a generation, because the target continues above this number.
    pub next_number: u64,
    /// See [`replies::routers_forgotten_until_ms`].
    pub ids_forgotten_until_ms: u64,
    pub gap: Gap,
}

impl Counters {
    pub fn read(rows: &dyn Rows) -> Result<Self, RowsError> {
        Ok(Self {
            next_number: Numbers::restore(rows)?.next(),
            ids_forgotten_until_ms: replies::routers_forgotten_until_ms(rows)?,
            gap: ownership::gap(rows)?,
        })
    }
}

/// The effect of a step on a region's ownership, computed without applying the step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepEffect {
    Refused,
    /// The region is already in the state that the step asks for.
    Repeated,
    Changes(Ownership),
}

impl ShiftStep {
    /// Encodes the step for a request to the target.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(VERSION, "a step of a shift", bytes)
    }

    /// Returns the size of the rows that the step contains.
    pub fn bytes(&self) -> usize {
        let Self::Fill { rows, .. } = self else { return 0 };
        rows.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
    }

    /// Returns the step's effect on a region with the ownership `now`.
    pub fn effect_on(&self, now: Option<&Ownership>) -> StepEffect {
        let Some(now) = now else {
            let Self::Follow { slots, settled } = self else { return StepEffect::Refused };
            return StepEffect::Changes(Ownership { last_shift: *settled, ..Ownership::of(slots.clone()) });
        };
        let next = match self {
            Self::Follow { slots, settled } => follow(now, slots, *settled),
            Self::Expect { number, attempt, slots } => expect(now, *number, *attempt, slots),
            Self::Fill { number, attempt, piece, .. } => fill(now, *number, *attempt, *piece, self.bytes()),
            Self::Seal { number, slots, to } => seal(now, *number, slots, *to),
            Self::Adopt { number, attempt, pieces, .. } => adopt(now, *number, *attempt, *pieces),
            Self::Refuse { number } => refuse(now, *number),
            Self::Reopen { number } => reopen(now, *number),
            Self::Purge => Some(Ownership { leftover: SlotSet::default(), ..now.clone() }),
        };
        match next {
            None => StepEffect::Refused,
            Some(next) if next == *now => StepEffect::Repeated,
            Some(next) => StepEffect::Changes(next),
        }
    }

    /// `is_first` tells whether the step is the first operation of a leadership.
    pub(crate) fn apply(
        &self,
        is_first: bool,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let now = ownership::get(rows)?;
        let next = match self.effect_on(now.as_ref()) {
            StepEffect::Refused => return Ok(OpOutcome::NotShifted),
            StepEffect::Repeated => return Ok(OpOutcome::Done { more: false }),
            StepEffect::Changes(next) => next,
        };
        if !is_first && now.as_ref().is_some_and(|now| now.slots() != next.slots()) {
            return Ok(OpOutcome::NotShifted);
        }
        let leftover = now.map(|now| now.leftover).unwrap_or_default();
        match (self, &next.transfer) {
            (Self::Fill { rows: new, .. }, Some(Transfer::Receiving { slots, .. })) => {
                let is_stored = store(rows, (slots, &next.held_slots()), new)?;
                if !is_stored {
                    return Ok(OpOutcome::NotShifted);
                }
            }
            (Self::Adopt { counters, .. }, _) => {
                if !planted(Bug::NumbersNotRaised) {
                    numbers.raise(counters.next_number.min(NUMBER_MAX), rows);
                }
                replies::raise_forgotten(rows, counters.ids_forgotten_until_ms)?;
                ownership::inherit_gap(rows, counters.gap)?;
            }
            (Self::Purge, _) => {
                let more = purge(rows, &leftover)?;
                if more {
                    return Ok(OpOutcome::Done { more });
                }
            }
            _ => {}
        }
        if next.leftover != leftover {
            ownership::set_purge_position(rows, None);
        }
        ownership::put(rows, &next)?;
        Ok(OpOutcome::Done { more: false })
    }
}

// Each of the following functions returns the ownership after its step, or `None` if the step is refused.

fn follow(now: &Ownership, slots: &SlotSet, settled: u64) -> Option<Ownership> {
    if settled < now.last_shift {
        return None;
    }
    let held = now.held_slots();
    let leftover = end_transfer(now).leftover.union(&held.difference(slots));
    // Only a loss that an operator has accepted makes a region lack its slots. Their incomplete rows are purged before the slots are served.
    let gained = slots.difference(&held).difference(&leftover);
    if now.transfer.is_none() && gained.is_empty() && leftover == now.leftover {
        return Some(now.clone());
    }
    let kept = now.held.iter().map(|(number, some)| (*number, some.intersection(slots)));
    let next = Ownership { held: kept.collect(), last_shift: settled, transfer: None, leftover };
    Some(hold(next, settled, &gained))
}

fn expect(now: &Ownership, number: u64, attempt: u64, slots: &SlotSet) -> Option<Ownership> {
    if receiving(now, number, attempt).is_some() {
        return Some(now.clone());
    }
    let is_free = slots.is_disjoint(&now.held_slots().union(&now.leftover));
    let transfer = Transfer::Receiving { slots: slots.clone(), attempt, pieces: 0, bytes: 0 };
    begin_transfer(now, number, slots, transfer).filter(|_| is_free)
}

fn fill(now: &Ownership, number: u64, attempt: u64, piece: u64, piece_bytes: usize) -> Option<Ownership> {
    let (slots, pieces, bytes) = receiving(now, number, attempt)?;
    if piece != pieces {
        return (piece < pieces).then(|| now.clone());
    }
    let (slots, pieces, bytes) = (slots.clone(), pieces + 1, bytes + piece_bytes as u64);
    Some(Ownership { transfer: Some(Transfer::Receiving { slots, attempt, pieces, bytes }), ..now.clone() })
}

fn seal(now: &Ownership, number: u64, slots: &SlotSet, to: RegionId) -> Option<Ownership> {
    let transfer = Transfer::Sealed { slots: slots.clone(), to };
    if now.last_shift == number && now.transfer.as_ref() == Some(&transfer) {
        return Some(now.clone());
    }
    begin_transfer(now, number, slots, transfer).filter(|_| slots.is_subset(&now.slots()))
}

fn adopt(now: &Ownership, number: u64, attempt: u64, pieces: u64) -> Option<Ownership> {
    match now.decision_on(number) {
        Some(Decision::Adopted) => return Some(now.clone()),
        Some(Decision::Refused) if planted(Bug::AdoptAfterRefuse) => {
            return Some(hold(
                Ownership { leftover: SlotSet::default(), ..now.clone() },
                number,
                &now.leftover,
            ));
        }
        Some(Decision::Refused) | None => {}
    }
    let (slots, ..) = receiving(now, number, attempt).filter(|(_, received, _)| *received == pieces)?;
    Some(hold(Ownership { transfer: None, ..now.clone() }, number, slots))
}

fn refuse(now: &Ownership, number: u64) -> Option<Ownership> {
    match &now.transfer {
        None if now.last_shift < number => Some(Ownership { last_shift: number, ..now.clone() }),
        None => (now.decision_on(number) == Some(Decision::Refused)).then(|| now.clone()),
        Some(Transfer::Receiving { .. }) if now.last_shift == number => Some(end_transfer(now)),
        // An earlier shift has to be settled first.
        Some(_) => None,
    }
}

fn reopen(now: &Ownership, number: u64) -> Option<Ownership> {
    let is_source = !matches!(now.transfer, Some(Transfer::Receiving { .. }));
    (is_source && now.last_shift == number).then(|| end_transfer(now))
}

fn begin_transfer(now: &Ownership, number: u64, slots: &SlotSet, transfer: Transfer) -> Option<Ownership> {
    let may_begin = now.last_shift < number && now.transfer.is_none() && !slots.is_empty();
    may_begin.then(|| Ownership { last_shift: number, transfer: Some(transfer), ..now.clone() })
}

/// Ends the transfer without a change of owners.
fn end_transfer(now: &Ownership) -> Ownership {
    let leftover = match &now.transfer {
        Some(Transfer::Receiving { slots, .. }) if !planted(Bug::PieceOfOldShift) => {
            now.leftover.union(slots)
        }
        _ => now.leftover.clone(),
    };
    Ownership { transfer: None, leftover, ..now.clone() }
}

/// Adds slots under the number of a shift, and removes numbers without slots.
fn hold(mut ownership: Ownership, number: u64, slots: &SlotSet) -> Ownership {
    let held = ownership.held.entry(number).or_default();
    *held = held.union(slots);
    ownership.held.retain(|_, slots| !slots.is_empty());
    ownership
}

/// Returns the slots, pieces and bytes that the region has received from this sender.
fn receiving(now: &Ownership, number: u64, sender: u64) -> Option<(&SlotSet, u64, u64)> {
    let Some(Transfer::Receiving { slots, attempt, pieces, bytes }) = &now.transfer else { return None };
    (now.last_shift == number && *attempt == sender).then_some((slots, *pieces, *bytes))
}

/// Returns `false` if one of the rows can't be stored.
fn store(
    rows: &mut dyn RowsMut,
    (slots, held): (&SlotSet, &SlotSet),
    new: &[(Bytes, Option<Bytes>)],
) -> Result<bool, RowsError> {
    for (key, value) in new {
        match value {
            Some(value) if !shifted_row::put(rows, (slots, held), key, value)? => return Ok(false),
            Some(_) => {}
            None if planted(Bug::DeletionNotShifted) => {}
            None => shifted_row::delete(rows, slots, key)?,
        }
    }
    Ok(true)
}

/// Returns `true` if more rows may be left.
fn purge(rows: &mut dyn RowsMut, leftover: &SlotSet) -> Result<bool, RowsError> {
    let from = ownership::purge_position(rows)?;
    let walked = owned_rows::walk(rows, leftover, &from, PURGE_ROWS_MAX, PURGE_BYTES_TARGET)?;
    for (key, _) in &walked.rows {
        shifted_row::delete_found(rows, key)?;
    }
    let has_more = walked.next.is_some();
    ownership::set_purge_position(rows, walked.next);
    Ok(has_more)
}

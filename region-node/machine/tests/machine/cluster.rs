//! Steps that the tests of subscriptions and of indexes share: entries, shifts and restores between regions in memory.

use crate::region::Region;
use afdg_region_machine::{
    Op, OpOutcome,
    op::{Counters, Restore, RestoreStep, ShiftStep, Upkeep},
    table::{
        backup_row::is_backed_up,
        definitions,
        fence::{self, Fence},
        owned_rows::walk,
        ownership,
        restore::Gap,
    },
};
use afdg_types::{RegionId, SlotSet, shift::Ownership};
use bytes::Bytes;

pub const DONE: OpOutcome = OpOutcome::Done { more: false };
pub const MORE: OpOutcome = OpOutcome::Done { more: true };

pub fn apply_all(region: &mut Region, ops: Vec<Op>) -> Vec<OpOutcome> {
    let sequence = fence::get(&region.rows).unwrap().next_in(1);
    region.apply_ops(1, sequence, ops)
}

pub fn apply(region: &mut Region, op: Op) -> OpOutcome {
    apply_all(region, vec![op]).remove(0)
}

/// Applies a step that must succeed, as the first operation of a new leadership.
pub fn step(region: &mut Region, step: ShiftStep) {
    let last = fence::get(&region.rows).unwrap().sequence;
    let sequence = (1..).map(Fence::first_of).find(|first| *first > last).unwrap();
    let outcomes = region.apply_ops(1, sequence, vec![Op::Shift(step)]);
    assert!(matches!(outcomes[..], [OpOutcome::Done { .. }]), "{outcomes:?}");
}

/// Applies as many steps of upkeep as are needed, and returns their number.
pub fn finish_upkeep(region: &mut Region) -> usize {
    let mut steps = 0;
    while definitions::needs_upkeep(&region.rows).unwrap() {
        let outcome = apply(region, Op::Upkeep(Upkeep));
        assert_eq!(outcome, OpOutcome::Done { more: definitions::needs_upkeep(&region.rows).unwrap() });
        steps += 1;
        assert!(steps < 100, "the upkeep does not end");
    }
    steps
}

pub fn with_slots(slots: SlotSet) -> Region {
    let mut region = Region::default();
    step(&mut region, ShiftStep::Follow { slots, settled: 0 });
    region
}

pub fn own(region: &Region) -> Ownership {
    ownership::get(&region.rows).unwrap().unwrap()
}

pub fn rows_of(region: &Region, slots: &SlotSet) -> Vec<(Bytes, Bytes)> {
    walk(&region.rows, slots, b"", usize::MAX, usize::MAX).unwrap().rows
}

/// Shifts slots to `target`, in pieces of `piece_rows` rows. Pages arrive before their heads.
pub fn shift(source: &mut Region, target: &mut Region, slots: &SlotSet, piece_rows: usize) {
    let (number, attempt) = (own(source).last_shift.max(own(target).last_shift) + 1, 1);
    step(target, ShiftStep::Expect { number, attempt, slots: slots.clone() });
    step(source, ShiftStep::Seal { number, slots: slots.clone(), to: RegionId(2) });
    let rows: Vec<_> =
        rows_of(source, slots).into_iter().rev().map(|(key, value)| (key, Some(value))).collect();
    for (piece, rows) in (0..).zip(rows.chunks(piece_rows)) {
        assert_eq!(
            apply(target, Op::Shift(ShiftStep::Fill { number, attempt, piece, rows: rows.to_vec() })),
            DONE
        );
    }
    let (pieces, counters) = (rows.len().div_ceil(piece_rows) as u64, Counters::read(&source.rows).unwrap());
    step(target, ShiftStep::Adopt { number, attempt, pieces, counters });
    let kept = own(source).slots();
    step(source, ShiftStep::Follow { slots: kept, settled: number });
    while !own(source).leftover.is_empty() {
        step(source, ShiftStep::Purge);
    }
}

pub fn restore_step(step: RestoreStep) -> Op {
    Op::Restore(Restore { backup: "b".to_owned(), step })
}

pub fn backup(region: &Region) -> Vec<(Bytes, Bytes)> {
    region.rows.clone().into_iter().filter(|(key, _)| is_backed_up(key)).collect()
}

/// Restores rows in steps of `step_rows` rows. Heads arrive before their pages.
pub fn restore(region: &mut Region, rows: &[(Bytes, Bytes)], step_rows: usize) {
    let puts = rows.chunks(step_rows).map(|rows| RestoreStep::Put(rows.to_vec()));
    for step in [RestoreStep::Begin(Gap::default())].into_iter().chain(puts).chain([RestoreStep::Finish]) {
        assert_eq!(apply(region, restore_step(step)), DONE);
    }
}

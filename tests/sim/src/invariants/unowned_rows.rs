//! A region changes the rows of slots that it does not serve only to receive them, to purge them, or because replies
//! expire. Its leader proposes no operation of their agents.

use afdg_region_machine::{
    Op, OpOutcome, Outcome,
    op::ShiftStep,
    table::{backup_row::BackupRow, owned_rows},
};
use afdg_types::{
    Rows, RowsError, RowsMut, Slot,
    segments::SegmentId,
    shift::{Ownership, Transfer},
};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Rows that record their changes.
pub struct Recording<'a> {
    rows: &'a mut BTreeMap<Bytes, Bytes>,
    changes: Vec<Change>,
}

/// A value that was written, or one that was replaced or deleted.
pub struct Change {
    pub key: Bytes,
    pub value: Bytes,
    pub is_written: bool,
}

impl<'a> Recording<'a> {
    pub fn new(rows: &'a mut BTreeMap<Bytes, Bytes>) -> Self {
        Self { rows, changes: Vec::new() }
    }

    /// Returns the changes in their order, except for those of the chunks of segments.
    pub fn into_changes(self) -> Vec<Change> {
        self.changes
    }

    /// Checks the changes that an entry with `ops` has made. `before` and `after` are the region's ownership.
    pub fn check(&self, ops: &[Op], outcome: &Outcome, before: &Ownership, after: &Ownership) -> Result<()> {
        if let Outcome::Applied(outcomes) = outcome
            && let Some(position) = outcomes.iter().position(|outcome| *outcome == OpOutcome::NotOwned)
        {
            bail!(
                "the leader has proposed an operation of a slot that it does not serve: {:?}",
                ops[position]
            );
        }
        let served = before.slots().union(&after.slots());
        for change in &self.changes {
            let Some(slot) = slot_of(&change.key, &change.value).filter(|slot| !served.contains(*slot))
            else {
                continue;
            };
            let verb = if change.is_written { "written" } else { "deleted" };
            ensure!(
                ops.iter().any(|op| change.is_allowed_by(op, slot, before)),
                "the row {:?} of slot {slot} is {verb} in {before:?}",
                change.key
            );
        }
        Ok(())
    }

    fn note_replaced(&mut self, key: Bytes, value: Option<Bytes>) {
        self.changes.extend(value.map(|value| Change { key, value, is_written: false }));
    }
}

impl Change {
    fn is_allowed_by(&self, op: &Op, slot: Slot, ownership: &Ownership) -> bool {
        match op {
            Op::Shift(ShiftStep::Fill { .. }) => {
                matches!(&ownership.transfer, Some(Transfer::Receiving { slots, .. }) if slots.contains(slot))
            }
            Op::Shift(ShiftStep::Purge) => !self.is_written && ownership.leftover.contains(slot),
            Op::ForgetIds(_) => {
                !self.is_written
                    && matches!(BackupRow::decode(&self.key, &self.value), Ok(BackupRow::Reply { .. }))
            }
            _ => false,
        }
    }
}

/// Returns the slot of a row. Also asks the code of backups, so that the checks notice a table that shifts omit.
pub fn slot_of(key: &Bytes, value: &Bytes) -> Option<Slot> {
    owned_rows::slot_of(key, value).or_else(|| BackupRow::decode(key, value).ok()?.slot())
}

impl Rows for Recording<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        Rows::get(self.rows, key)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.rows.last_at_or_before(from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        self.rows.scan(from, to, limit)
    }
}

/// The changes of a segment show in its row.
impl RowsMut for Recording<'_> {
    fn put(&mut self, key: Bytes, value: Bytes) {
        let replaced = self.rows.insert(key.clone(), value.clone());
        self.note_replaced(key.clone(), replaced);
        self.changes.push(Change { key, value, is_written: true });
    }

    fn delete(&mut self, key: Bytes) {
        let deleted = self.rows.remove(&key);
        self.note_replaced(key, deleted);
    }

    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes) {
        self.rows.write_segment(id, position, chunk);
    }

    fn remove_segment(&mut self, id: SegmentId) {
        self.rows.remove_segment(id);
    }
}

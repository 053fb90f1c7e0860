//! A second state machine per group applies the same entries as the replicas.
//!
//! Every replica must have the same outcomes. It must have the same rows at every sixteenth entry and after
//! every restore. The rows must be valid after each entry. A region must not apply an entry that was
//! proposed in another term, and must not count a final refusal as a failed attempt.

use super::{
    unowned_rows::{Change, Recording},
    valid_rows,
};
use crate::events::Events;
use afdg_catalog_machine::{CatalogMachine, CatalogState};
use afdg_region_machine::{
    Command, Op, OpOutcome, Outcome, RegionMachine, Violation, op::ForgetIds, table::replies::TurnReply,
    validate,
};
use afdg_replication::{Position, RowStore};
use afdg_types::{Rows, segments::CHUNKS, shift::Ownership};
use bytes::Bytes;
use std::{collections::BTreeMap, fmt};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// All rows are compared and validated at entries whose index is a multiple of this.
const COMPARE_EVERY: u64 = 16;

type RowMap = BTreeMap<Bytes, Bytes>;

enum Machine {
    Catalog(Box<CatalogMachine>),
    /// With the last operation that has forgotten ids.
    Region(RegionMachine, Option<ForgetIds>),
}

impl Machine {
    fn new(group: u64) -> Self {
        if group == 0 {
            Self::Catalog(Box::new(CatalogMachine::new()))
        } else {
            Self::Region(RegionMachine::default(), None)
        }
    }

    /// Applies a command and returns the outcome as text. Adds a region's operations to `ops`.
    fn apply(
        &mut self,
        at: Position,
        command: &Bytes,
        rows: &mut Recording<'_>,
        ops: &mut Vec<(Op, OpOutcome)>,
        events: &Events,
    ) -> String {
        match self {
            Self::Catalog(machine) => format!("{:?}", machine.apply(at.index, command, rows)),
            Self::Region(machine, forgotten) => {
                let before = machine.ownership().cloned();
                let outcome = machine.apply(at.term, command, rows);
                if let (Ok(applied @ Outcome::Applied(outcomes)), Ok(command)) =
                    (&outcome, Command::decode(command))
                {
                    // Checked here, because clients notice only the few such entries that overwrite newer data.
                    if command.term != at.term {
                        events.violation(
                            "fencing",
                            format_args!("an entry of another term was applied at {at:?}"),
                        );
                    }
                    if let Some((before, after)) = before.zip(machine.ownership())
                        && let Err(error) = rows.check(&command.ops, applied, &before, after)
                    {
                        events.violation("unowned slots", format_args!("at {at:?}, {error}"));
                    }
                    for op in &command.ops {
                        match op {
                            Op::ForgetIds(op) => *forgotten = Some(op.clone()),
                            Op::FailAttempt(op) if is_final_refusal(&op.failure) => {
                                let what = format_args!("a send to {} is not ended at {at:?}", op.agent);
                                events.violation("final refusals", what);
                            }
                            _ => {}
                        }
                    }
                    ops.extend(command.ops.into_iter().zip(outcomes.iter().cloned()));
                }
                format!("{outcome:?}")
            }
        }
    }
}

fn is_final_refusal(reply: &TurnReply) -> bool {
    matches!(reply, TurnReply::Refused(error) if error.is_final())
}

pub struct SecondMachine {
    group: u64,
    machine: Machine,
    rows: RowMap,
    reached: Option<u64>,
    outcomes: BTreeMap<u64, u64>,
    last_ops: Vec<(Op, OpOutcome)>,
    /// The [`digest`] of the rows after each entry, by index.
    digests: BTreeMap<u64, u64>,
}

impl SecondMachine {
    pub fn new(group: u64) -> Self {
        Self {
            group,
            machine: Machine::new(group),
            rows: BTreeMap::new(),
            reached: None,
            outcomes: BTreeMap::new(),
            last_ops: Vec::new(),
            digests: BTreeMap::new(),
        }
    }

    /// Returns the state if this is the catalog's machine.
    pub fn catalog(&self) -> Option<&CatalogState> {
        match &self.machine {
            Machine::Catalog(machine) => Some(machine.state()),
            Machine::Region(..) => None,
        }
    }

    /// Returns the slots if this is a region's machine, and its rows list them.
    pub fn ownership(&self) -> Option<&Ownership> {
        let Machine::Region(machine, _) = &self.machine else { return None };
        machine.ownership().map(AsRef::as_ref)
    }

    /// Returns the last operation with which a region has forgotten ids.
    pub fn forgotten(&self) -> Option<&ForgetIds> {
        let Machine::Region(_, forgotten) = &self.machine else { return None };
        forgotten.as_ref()
    }

    /// Returns the operations of a region's last entry, with their outcomes.
    pub fn last_ops(&self) -> &[(Op, OpOutcome)] {
        &self.last_ops
    }

    /// Returns `true` if no replica has applied this entry yet.
    pub fn is_new(&self, at: Position) -> bool {
        self.reached.is_none_or(|reached| at.index > reached)
    }

    /// Returns the rows after the last entry that any replica has applied.
    pub fn rows(&self) -> &dyn Rows {
        &self.rows
    }

    #[allow(clippy::too_many_arguments)]
    pub fn applied(
        &mut self,
        host: &str,
        group: u64,
        at: Position,
        command: Option<&Bytes>,
        outcome: Option<&dyn fmt::Debug>,
        rows: &RowStore,
        events: &Events,
    ) {
        if self.is_new(at) {
            self.go_on(at, command, events);
        }
        // The second machine's outcomes were formatted as `Result`s.
        let said = outcome.map(|outcome| xxh3_64(format!("Ok({outcome:?})").as_bytes()));
        if said != self.outcomes.get(&at.index).copied() {
            let what = format_args!("{host} has another outcome of group {group} at {at:?}: {outcome:?}");
            events.violation("second machine", what);
        }
        if at.index.is_multiple_of(COMPARE_EVERY) && self.digests.get(&at.index) != Some(&digest(rows)) {
            let what = format_args!("{host} has other rows of group {group} at {at:?}");
            events.violation("second machine", what);
        }
    }

    fn go_on(&mut self, at: Position, command: Option<&Bytes>, events: &Events) {
        self.reached = Some(at.index);
        self.last_ops.clear();
        let mut digest = self.digest_at(at);
        if let Some(command) = command {
            let mut rows = Recording::new(&mut self.rows);
            let outcome = self.machine.apply(at, command, &mut rows, &mut self.last_ops, events);
            let changes = rows.into_changes();
            self.outcomes.insert(at.index, xxh3_64(outcome.as_bytes()));
            digest = digest_after(digest, &changes);
            if let Err(violation) = self.check_rows(at, &changes) {
                let what = format_args!("group {} at {at:?}: {violation}", self.group);
                events.violation("valid rows", what);
            }
        }
        self.digests.insert(at.index, digest);
    }

    fn check_rows(&self, at: Position, changes: &[Change]) -> Result<(), Violation> {
        match self.machine {
            Machine::Catalog(_) => Ok(()),
            Machine::Region(..) if at.index.is_multiple_of(COMPARE_EVERY) => validate(&self.rows),
            Machine::Region(..) => valid_rows::check_changed(&self.rows, changes),
        }
    }

    /// Returns the digest of the rows after the last known entry up to `at`.
    fn digest_at(&self, at: Position) -> u64 {
        self.digests.range(..=at.index).next_back().map_or(0, |(_, digest)| *digest)
    }

    pub fn restored(&self, host: &str, group: u64, at: Position, rows: &RowStore, events: &Events) {
        if self.is_new(at) {
            if at.index > 0 {
                let what = format_args!("{host} restores group {group} to {at:?}, which nobody has applied");
                events.violation("second machine", what);
            }
            return;
        }
        if digest(rows) != self.digest_at(at) {
            let what = format_args!("{host} restores other rows of group {group} than were there at {at:?}");
            events.violation("second machine", what);
        }
    }
}

/// Returns the sum of the rows' hashes. A sum can be updated without reading the unchanged rows.
fn digest(rows: &dyn Rows) -> u64 {
    // Replicas keep the chunks in files. The rows contain their checksums.
    match rows.scan(b"", Some(&[CHUNKS]), usize::MAX) {
        Ok(all) => all.iter().map(|(key, value)| hash_of(key, value)).fold(0, u64::wrapping_add),
        Err(error) => xxh3_64(error.to_string().as_bytes()),
    }
}

fn digest_after(before: u64, changes: &[Change]) -> u64 {
    changes.iter().fold(before, |sum, Change { key, value, is_written }| {
        if *is_written {
            sum.wrapping_add(hash_of(key, value))
        } else {
            sum.wrapping_sub(hash_of(key, value))
        }
    })
}

fn hash_of(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::RowsMut;

    #[test]
    fn an_updated_digest_equals_that_of_all_rows() {
        let mut rows = RowMap::from([("\x01a".into(), "1".into()), ("\x01b".into(), "2".into())]);
        let before = digest(&rows);
        let mut recording = Recording::new(&mut rows);
        recording.put("\x01a".into(), "2".into());
        recording.put("\x01b".into(), "1".into());
        recording.put("\x01c".into(), "3".into());
        recording.delete("\x01c".into());
        recording.delete("\x01d".into());
        let after = digest_after(before, &recording.into_changes());
        assert_eq!(after, digest(&rows));
        assert_ne!(after, before);
    }
}

//! The state machine, with the only function that changes a region's rows.

use crate::{
    command::Command,
    indexed_rows::{IndexedRows, MaintainedIndexes},
    op::{EventBatches, Op, OpOutcome, ShiftStep},
    table::{
        fence::{self, Fence},
        idle,
        numbers::Numbers,
        owned_rows::OwnedRows,
        ownership, refusals, restore, steps,
    },
};
use afdg_types::{
    ApplyError, Rows, RowsError, RowsMut, SlotSet,
    planted::{Bug, planted},
    shift::Ownership,
};
use std::{collections::BTreeSet, sync::Arc};

/// The state machine of a region. Its fields are derived from the rows: see [`RegionMachine::restore`].
#[derive(Debug, Default)]
pub struct RegionMachine {
    fence: Fence,
    /// Whether the table of refusals contains any rows: an agent's turn was refused in this leadership.
    has_refusals: bool,
    /// Whether the table of steps may contain rows. If not, turns need no lookup there.
    has_steps: bool,
    /// The agent types that may have [marks](idle). The turns of others need no lookup there.
    marked_types: BTreeSet<String>,
    numbers: Numbers,
    is_restoring: bool,
    /// `None` until the rows list the region's slots.
    ownership: Option<Arc<Ownership>>,
    /// The slots that `ownership` serves.
    slots: Option<SlotSet>,
    /// `None` unless changes of entities have to update an index.
    indexes: Option<Arc<MaintainedIndexes>>,
    /// See [`RegionMachine::with_format_version`].
    format_version: Option<u32>,
}

/// The result of one entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Applied(Vec<OpOutcome>),
    /// The entry was committed in another term than it was proposed in, or does not follow the last entry of
    /// its proposer. None of its operations were applied.
    Fenced {
        term: u64,
        sequence: u64,
        committed_in: u64,
        expected_sequence: u64,
    },
}

/// What precedes an operation in its entry.
#[derive(Clone, Copy)]
struct InEntry {
    /// It is the first operation of a leadership.
    is_first: bool,
    /// The first number that the last operation with a turn's effects could assign.
    turn_from: u64,
}

impl RegionMachine {
    /// Creates a machine that refuses entries of later format versions, as an earlier program would.
    pub fn with_format_version(version: u32) -> Self {
        Self { format_version: Some(version), ..Self::default() }
    }

    /// Returns `true` while a backup is restored into the region, so that its rows are incomplete.
    pub fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    /// Returns the region's slots, once its rows list them.
    pub fn ownership(&self) -> Option<&Arc<Ownership>> {
        self.ownership.as_ref()
    }

    /// Reads the values that are derived from the rows.
    pub fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        *self = Self {
            fence: fence::get(rows)?,
            has_refusals: refusals::any(rows)?,
            has_steps: steps::any(rows)?,
            marked_types: idle::types(rows)?,
            numbers: Numbers::restore(rows)?,
            is_restoring: restore::is_running(rows)?,
            ownership: None,
            slots: None,
            indexes: None,
            format_version: self.format_version,
        };
        self.restore_indexes(rows)?;
        self.restore_ownership(rows)
    }

    fn restore_indexes(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        self.indexes = MaintainedIndexes::read(rows)?.map(Arc::new);
        Ok(())
    }

    fn restore_ownership(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        self.ownership = ownership::get(rows)?.map(Arc::new);
        self.slots = self.ownership.as_deref().map(Ownership::slots);
        Ok(())
    }

    /// Applies the entry that was committed in `term`. After an error, the replica has to stop.
    pub fn apply(
        &mut self,
        term: u64,
        command: &[u8],
        rows: &mut dyn RowsMut,
    ) -> Result<Outcome, ApplyError> {
        let command = Command::decode(command)?;
        let needed = command.ops.iter().map(Op::format_version).max().unwrap_or(1);
        if let Some(known) = self.format_version.filter(|known| *known < needed) {
            if planted(Bug::NewerEntrySkipped) {
                return Ok(Outcome::Applied(Vec::new()));
            }
            return Err(ApplyError::Format { needed, known });
        }
        let expected_sequence = self.fence.next_in(term);
        let fenced = command.term != term || !self.fence.lets_in(term, command.sequence);
        if fenced && !planted(Bug::ApplyWithoutFence) {
            let Command { term: proposed_in, sequence, .. } = command;
            return Ok(Outcome::Fenced {
                term: proposed_in,
                sequence,
                committed_in: term,
                expected_sequence,
            });
        }
        // A new leadership has read the rows as they are, so none of its turns depend on refused effects.
        if self.has_refusals && (term != self.fence.term || Fence::begins(command.sequence)) {
            refusals::forget_all(rows)?;
            self.has_refusals = false;
        }
        self.fence = Fence { term, sequence: command.sequence };
        fence::put(rows, self.fence)?;
        let (mut outcomes, mut events) = (Vec::with_capacity(command.ops.len()), EventBatches::default());
        let mut place = InEntry { is_first: Fence::begins(command.sequence), turn_from: self.numbers.next() };
        for op in &command.ops {
            if op.effects().next().is_some() {
                place.turn_from = self.numbers.next();
            }
            let outcome = self.apply_with_indexes(op, place, rows)?;
            place.is_first = false;
            for turn in op.effects().filter(|_| outcome.commits_events()) {
                events.add(turn.agent, turn.publications);
                let is_marked_type = self.marked_types.contains(turn.agent.agent_type());
                if is_marked_type && !turn.changes.is_empty() && !planted(Bug::IdleMarkKept) {
                    idle::delete(rows, turn.agent)?;
                }
            }
            outcomes.push(outcome);
        }
        events.append(rows)?;
        Ok(Outcome::Applied(outcomes))
    }

    fn apply_with_indexes(
        &mut self,
        op: &Op,
        place: InEntry,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let is_omitted = planted(Bug::IndexNotShifted) && matches!(op, Op::Shift(ShiftStep::Fill { .. }));
        let Some(indexes) = self.indexes.clone().filter(|_| !is_omitted) else {
            return self.apply_op(op, place, rows);
        };
        let mut indexed = IndexedRows::new(rows, &indexes);
        let outcome = self.apply_op(op, place, &mut indexed)?;
        indexed.finish()?;
        Ok(outcome)
    }

    fn apply_op(&mut self, op: &Op, place: InEntry, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        if self.slots.as_ref().is_some_and(|slots| !op.is_within(slots)) && !planted(Bug::TurnAfterSeal) {
            return Ok(OpOutcome::NotOwned);
        }
        let (term, has_refusals, InEntry { is_first, turn_from }) =
            (self.fence.term, self.has_refusals, place);
        let numbers = &mut self.numbers;
        let outcome = match op {
            Op::CommitTurn(op) => {
                let outcome = op.apply(term, has_refusals, numbers, rows)?;
                if self.has_steps
                    && (op.recorded || op.accepted)
                    && matches!(outcome, OpOutcome::Committed { .. } | OpOutcome::Appended(_))
                {
                    steps::delete(rows, &op.agent, op.message_id)?;
                }
                outcome
            }
            Op::CommitTransaction(op) => {
                let outcome = op.apply(term, has_refusals, numbers, rows)?;
                // An earlier attempt of a send may have run a version of the method that had steps.
                if self.has_steps && op.turn.accepted && outcome.commits_events() {
                    steps::delete(rows, &op.turn.agent, op.turn.message_id)?;
                }
                outcome
            }
            Op::PrepareTurn(op) => op.apply(term, has_refusals, rows)?,
            Op::ResolveTurns(op) => op.apply(term, has_refusals, numbers, rows)?,
            Op::ForgetDecisions(op) => op.apply(rows),
            Op::SuspendTurn(op) => op.apply(term, has_refusals, numbers, rows)?,
            Op::RecordStep(op) => {
                self.has_steps = true;
                op.apply(term, has_refusals, rows)?
            }
            Op::CompletePromise(op) => op.apply(rows)?,
            Op::WakeMessages(op) => op.apply(rows)?,
            Op::KeepResult(op) => op.apply(term, has_refusals, rows)?,
            Op::RecordFinished(op) => op.apply(term, has_refusals, rows)?,
            Op::ForgetFinished(op) => op.apply(self.slots.as_ref(), rows)?,
            Op::EraseAgent(op) => op.apply(term, has_refusals, turn_from, numbers, rows)?,
            Op::PurgeReplies(op) => op.apply(self.slots.as_ref(), rows)?,
            Op::NoteCompletion(op) => op.apply(rows)?,
            Op::MarkIdle(op) => op.apply(self.slots.as_ref(), rows)?,
            Op::RecordTurn(op) => op.apply(term, has_refusals, rows)?,
            Op::MarkStuck(op) => op.apply(term, has_refusals, rows)?,
            Op::AcceptSend(op) => op.apply(numbers, rows)?,
            Op::FailAttempt(op) => op.apply(term, has_refusals, numbers, rows)?,
            Op::SettleSends(op) => op.apply(numbers, rows)?,
            Op::SettleDeadLetter(op) => op.apply(numbers, rows)?,
            Op::FireSchedule(op) => op.apply(numbers, rows)?,
            Op::CancelSchedule(op) => op.apply(rows)?,
            Op::KeepId(op) => op.apply(rows)?,
            Op::ForgetIds(op) => op.apply(rows)?,
            Op::CollectGarbage(op) => {
                let slots = self.slots.clone().filter(|_| !planted(Bug::GarbageOfUnownedSlot));
                op.apply(&mut OwnedRows::new(&mut *rows, slots.unwrap_or_else(SlotSet::all)))?
            }
            Op::ReleaseVersion(op) => op.apply(rows)?,
            Op::TrimPartition(op) => op.apply(rows)?,
            Op::CompactRecords(op) => op.apply(rows)?,
            Op::RemoveTombstones(op) => op.apply(rows)?,
            Op::RemoveChosenTombstones(op) => op.apply(rows)?,
            Op::AcceptRecords(op) => op.apply(0, numbers, rows)?,
            Op::ReplayRecords(op) => op.accept.apply(op.until, numbers, rows)?,
            Op::SavePositions(op) => op.apply(self.slots.as_ref(), rows)?,
            Op::FollowDefinitions(op) => {
                let outcome = op.apply(rows)?;
                self.restore_indexes(rows)?;
                outcome
            }
            Op::Upkeep(op) => {
                let outcome = op.apply(rows)?;
                self.restore_indexes(rows)?;
                outcome
            }
            Op::Recover(op) => {
                // Includes sealed slots, because they may be reopened.
                let held = self.ownership.as_deref().map_or_else(SlotSet::all, Ownership::held_slots);
                op.apply(&held, numbers, rows)?
            }
            Op::Shift(ShiftStep::Expect { .. } | ShiftStep::Seal { .. }) if self.is_restoring => {
                OpOutcome::NotShifted
            }
            Op::Shift(op) => {
                let outcome = op.apply(is_first, numbers, rows)?;
                self.numbers = Numbers::restore(rows)?;
                self.restore_ownership(rows)?;
                self.has_steps |= matches!(op, ShiftStep::Adopt { .. }) && steps::any(rows)?;
                outcome
            }
            Op::Restore(op) => {
                let outcome = op.apply(self.ownership.as_deref(), numbers, rows)?;
                self.is_restoring = restore::is_running(rows)?;
                self.has_steps = true;
                outcome
            }
        };
        if matches!(op, Op::MarkIdle(_) | Op::Shift(_) | Op::Restore(_)) {
            self.marked_types = idle::types(rows)?;
        }
        self.note_refusal(&outcome);
        Ok(outcome)
    }

    fn note_refusal(&mut self, outcome: &OpOutcome) {
        match outcome {
            OpOutcome::Duplicate { .. } | OpOutcome::RefusedOccupied => self.has_refusals = true,
            OpOutcome::Committed { .. }
            | OpOutcome::Resolved { .. }
            | OpOutcome::TransactionCommitted { .. }
            | OpOutcome::Appended(_)
            | OpOutcome::RefusedBase
            | OpOutcome::RefusedGone
            | OpOutcome::Recorded
            | OpOutcome::Accepted
            | OpOutcome::RecordsAccepted { .. }
            | OpOutcome::OtherGeneration
            | OpOutcome::AcceptedAgain { .. }
            | OpOutcome::SentAgain { .. }
            | OpOutcome::LetterIsOver { .. }
            | OpOutcome::Fired { .. }
            | OpOutcome::Erased { .. }
            | OpOutcome::NotFired
            | OpOutcome::Suspended { .. }
            | OpOutcome::Completed { .. }
            | OpOutcome::Woken { .. }
            | OpOutcome::NotCompleted
            | OpOutcome::NotRestored
            | OpOutcome::NotShifted
            | OpOutcome::NotOwned
            | OpOutcome::Cancelled { .. }
            | OpOutcome::Done { .. } => {}
        }
    }
}

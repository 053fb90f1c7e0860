//! The operations that an entry can contain, one per file.
//!
//! Their `apply` functions share these parameters:
//!
//! | parameter | meaning |
//! | --- | --- |
//! | `term` | the term in which the entry was proposed and committed |
//! | `has_refusals` | whether a turn of any agent was refused in this leadership |
//! | `numbers` | assigns the numbers of sends, dead letters and schedules |
//! | `rows` | the region's replicated state |

mod accept_records;
mod accept_send;
mod cancel_schedule;
mod collect_garbage;
mod commit_transaction;
mod commit_turn;
mod compact_records;
mod complete_promise;
mod earlier;
mod erase_agent;
mod fail_attempt;
mod fire_schedule;
mod follow_definitions;
mod forget_decisions;
mod forget_finished;
mod forget_ids;
mod keep_id;
mod keep_result;
mod mark_idle;
mod mark_stuck;
mod note_completion;
mod part_effects;
mod prepare_turn;
mod publication;
mod purge_replies;
mod record_finished;
mod record_step;
mod record_turn;
mod recover;
mod release_version;
mod remove_chosen_tombstones;
mod resolve_turns;
mod restore;
mod save_positions;
mod schedule_change;
mod settle_dead_letter;
mod settle_sends;
mod shift;
mod suspend_turn;
mod trim_partition;
mod upkeep;
mod wake_messages;

pub use accept_records::{AcceptRecords, ReplayRecords, SubscribedRecord};
pub use accept_send::AcceptSend;
pub use cancel_schedule::CancelSchedule;
pub use collect_garbage::{CollectGarbage, GARBAGE_ROWS_PER_OP};
pub use commit_transaction::CommitTransaction;
pub use commit_turn::{CommitTurn, RowChange};
pub use compact_records::CompactRecords;
pub use complete_promise::CompletePromise;
pub use earlier::RemoveTombstones;
pub use erase_agent::EraseAgent;
pub use fail_attempt::{FailAttempt, Next};
pub use fire_schedule::{FireSchedule, Placed};
pub use follow_definitions::FollowDefinitions;
pub use forget_decisions::ForgetDecisions;
pub use forget_finished::ForgetFinished;
pub use forget_ids::{FORGET_IDS_PER_OP, ForgetIds};
pub use keep_id::KeepId;
pub use keep_result::KeepResult;
pub use mark_idle::MarkIdle;
pub use mark_stuck::MarkStuck;
pub use note_completion::NoteCompletion;
pub use part_effects::PartEffects;
pub use prepare_turn::PrepareTurn;
pub(crate) use publication::EventBatches;
pub use publication::{Appended, Content, Event, KeyedEvent, Publication};
pub use purge_replies::PurgeReplies;
pub use record_finished::RecordFinished;
pub use record_step::RecordStep;
pub use record_turn::RecordTurn;
pub use recover::Recover;
pub use release_version::ReleaseVersion;
pub use remove_chosen_tombstones::RemoveChosenTombstones;
pub use resolve_turns::ResolveTurns;
pub use restore::{Restore, RestoreStep};
pub use save_positions::SavePositions;
pub use schedule_change::{NewSchedule, ScheduleChange};
pub use settle_dead_letter::{LetterVerdict, SettleDeadLetter};
pub use settle_sends::{GivenUp, SettleSends};
pub use shift::{Counters, ShiftStep, StepEffect};
pub use suspend_turn::SuspendTurn;
pub use trim_partition::TrimPartition;
pub use upkeep::{UPKEEP_ROWS_PER_OP, Upkeep};
pub use wake_messages::WakeMessages;

use crate::table::{finished::Scope, inbox::AcceptedSend, replies::TurnReply};
use afdg_types::{AgentRef, Feature, MessageId, Origin, Slot, SlotSet, limits::FORMAT_VERSION_MIN};
use serde::{Deserialize, Serialize};

/// One operation. Variants are stored by position: add new ones at the end.
///
/// With a new variant, raise [`afdg_types::limits::FORMAT_VERSION`]. A leader may propose the operation only once the
/// routing table says that the cluster has this version. Otherwise, replicas with an older program would stop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    CommitTurn(CommitTurn),
    RecordTurn(RecordTurn),
    MarkStuck(MarkStuck),
    AcceptSend(AcceptSend),
    FailAttempt(FailAttempt),
    SettleSends(SettleSends),
    SettleDeadLetter(SettleDeadLetter),
    FireSchedule(FireSchedule),
    CancelSchedule(CancelSchedule),
    KeepId(KeepId),
    ForgetIds(ForgetIds),
    CollectGarbage(CollectGarbage),
    Restore(Restore),
    ReleaseVersion(ReleaseVersion),
    RecordStep(RecordStep),
    CompletePromise(CompletePromise),
    SuspendTurn(Box<SuspendTurn>),
    TrimPartition(TrimPartition),
    Recover(Recover),
    Shift(ShiftStep),
    CompactRecords(CompactRecords),
    RemoveTombstones(RemoveTombstones),
    FollowDefinitions(FollowDefinitions),
    Upkeep(Upkeep),
    AcceptRecords(AcceptRecords),
    SavePositions(SavePositions),
    WakeMessages(WakeMessages),
    RemoveChosenTombstones(RemoveChosenTombstones),
    ReplayRecords(ReplayRecords),
    KeepResult(KeepResult),
    RecordFinished(Box<RecordFinished>),
    ForgetFinished(ForgetFinished),
    NoteCompletion(NoteCompletion),
    MarkIdle(MarkIdle),
    PrepareTurn(PrepareTurn),
    CommitTransaction(Box<CommitTransaction>),
    ResolveTurns(ResolveTurns),
    ForgetDecisions(ForgetDecisions),
    EraseAgent(EraseAgent),
    PurgeReplies(PurgeReplies),
}

impl Op {
    /// Returns the format version that the cluster needs before this operation may be proposed.
    pub fn format_version(&self) -> u32 {
        match self {
            Self::EraseAgent(_) | Self::PurgeReplies(_) => Feature::Erasure.version(),
            Self::RecordTurn(op) if op.turn.seed.has_secret() => Feature::SecretSeeds.version(),
            Self::FailAttempt(FailAttempt { run: Some(run), .. }) if run.seed.has_secret() => {
                Feature::SecretSeeds.version()
            }
            _ => FORMAT_VERSION_MIN,
        }
    }

    /// Returns the agent whose rows the operation changes, or `None` if it is not for one agent.
    pub fn agent(&self) -> Option<&AgentRef> {
        match self {
            Self::CommitTurn(op) => Some(&op.agent),
            Self::RecordTurn(op) => Some(&op.agent),
            Self::RecordStep(op) => Some(&op.key.agent),
            Self::CompletePromise(op) => Some(&op.key.agent),
            Self::SuspendTurn(op) => Some(&op.turn.agent),
            Self::MarkStuck(op) => Some(&op.agent),
            Self::ReleaseVersion(op) => Some(&op.agent),
            Self::AcceptSend(op) => Some(&op.agent),
            Self::FailAttempt(op) => Some(&op.agent),
            Self::SettleSends(op) => Some(&op.sender),
            Self::SettleDeadLetter(op) => Some(&op.agent),
            Self::FireSchedule(op) => Some(&op.agent),
            Self::CancelSchedule(op) => Some(&op.agent),
            Self::WakeMessages(op) => Some(&op.agent),
            Self::KeepResult(op) => Some(&op.agent),
            Self::EraseAgent(op) => Some(&op.agent),
            Self::RecordFinished(op) => Some(&op.key.agent),
            Self::NoteCompletion(op) => Some(&op.agent),
            Self::PrepareTurn(op) => Some(&op.agent),
            Self::CommitTransaction(op) => Some(&op.turn.agent),
            Self::ResolveTurns(op) => Some(&op.agent),
            Self::ForgetFinished(ForgetFinished { scope: Scope::Agent(agent), .. }) => Some(agent),
            Self::ForgetFinished(ForgetFinished { scope: Scope::Type(_), .. }) => None,
            Self::KeepId(_)
            | Self::ForgetIds(_)
            | Self::CollectGarbage(_)
            | Self::TrimPartition(_)
            | Self::CompactRecords(_)
            | Self::RemoveTombstones(_)
            | Self::RemoveChosenTombstones(_)
            | Self::ReplayRecords(_)
            | Self::FollowDefinitions(_)
            | Self::Upkeep(_)
            | Self::AcceptRecords(_)
            | Self::SavePositions(_)
            | Self::MarkIdle(_)
            | Self::PurgeReplies(_)
            | Self::ForgetDecisions(_)
            | Self::Recover(_)
            | Self::Restore(_)
            | Self::Shift(_) => None,
        }
    }

    /// Returns `true` if the agents and the partitions whose rows the operation changes are in `slots`.
    pub(crate) fn is_within(&self, slots: &SlotSet) -> bool {
        if let Self::TrimPartition(TrimPartition { partition, .. })
        | Self::CompactRecords(CompactRecords { partition, .. })
        | Self::RemoveChosenTombstones(RemoveChosenTombstones { partition, .. })
        | Self::RemoveTombstones(RemoveTombstones { partition, .. }) = self
        {
            return slots.contains(partition.slot);
        }
        if let Self::AcceptRecords(op) | Self::ReplayRecords(ReplayRecords { accept: op, .. }) = self {
            return op.records.iter().all(|record| slots.contains(Slot::of(&record.agent)));
        }
        if let Self::ForgetDecisions(op) = self {
            return op.attempts.iter().all(|(root, _)| slots.contains(Slot::of(root)));
        }
        let mut publications = self.effects().flat_map(|effects| effects.publications);
        let mut agents = self.agent().into_iter().chain(self.parts().iter().map(|part| &part.agent));
        publications.all(|one| slots.contains(one.partition.slot))
            && agents.all(|agent| slots.contains(Slot::of(agent)))
    }

    /// Returns the effects of all turns that the operation commits.
    pub(crate) fn effects(&self) -> impl Iterator<Item = commit_turn::Effects<'_>> {
        self.turn().map(CommitTurn::effects).into_iter().chain(self.parts().iter().map(PartEffects::effects))
    }

    /// Returns the parts of a transaction that the operation commits. They may be of other agents than [`Op::agent`].
    pub fn parts(&self) -> &[PartEffects] {
        match self {
            Self::CommitTransaction(op) => &op.parts,
            Self::ResolveTurns(op) => &op.parts,
            _ => &[],
        }
    }

    /// Returns the effects of a turn, if the operation commits them.
    pub(crate) fn turn(&self) -> Option<&CommitTurn> {
        match self {
            Self::CommitTurn(turn) => Some(turn),
            Self::SuspendTurn(op) => Some(&op.turn),
            Self::CommitTransaction(op) => Some(&op.turn),
            _ => None,
        }
    }

    pub(crate) fn turn_mut(&mut self) -> Option<&mut CommitTurn> {
        match self {
            Self::CommitTurn(turn) => Some(turn),
            Self::SuspendTurn(op) => Some(&mut op.turn),
            Self::CommitTransaction(op) => Some(&mut op.turn),
            _ => None,
        }
    }

    /// See [`RecordedTurn::overlaps`](crate::table::recorded_turns::RecordedTurn::overlaps).
    pub(crate) fn overlaps(&self) -> bool {
        match self {
            Self::RecordTurn(op) => op.turn.overlaps,
            Self::FailAttempt(op) => op.run.as_ref().is_some_and(|run| run.overlaps),
            _ => false,
        }
    }

    pub(crate) fn overlaps_mut(&mut self) -> Option<&mut bool> {
        match self {
            Self::RecordTurn(op) => Some(&mut op.turn.overlaps),
            Self::FailAttempt(op) => Some(&mut op.run.as_mut()?.overlaps),
            _ => None,
        }
    }

    /// See [`RecordedTurn::parent`](crate::table::recorded_turns::RecordedTurn::parent).
    pub(crate) fn parent(&self) -> Option<MessageId> {
        if let Self::RecordTurn(op) = self { op.turn.parent } else { None }
    }

    /// Returns the operation's field for the version of an agent type, if it has one.
    pub(crate) fn version(&self) -> Option<&Option<u32>> {
        match self {
            Self::RecordTurn(op) => Some(&op.turn.version),
            Self::FailAttempt(op) => Some(&op.run.as_ref()?.version),
            Self::CommitTurn(_)
            | Self::MarkStuck(_)
            | Self::AcceptSend(_)
            | Self::SettleSends(_)
            | Self::SettleDeadLetter(_)
            | Self::FireSchedule(_)
            | Self::CancelSchedule(_)
            | Self::KeepId(_)
            | Self::ForgetIds(_)
            | Self::CollectGarbage(_)
            | Self::Recover(_)
            | Self::Restore(_)
            | Self::Shift(_)
            | Self::ReleaseVersion(_)
            | Self::TrimPartition(_)
            | Self::CompactRecords(_)
            | Self::RemoveTombstones(_)
            | Self::RemoveChosenTombstones(_)
            | Self::ReplayRecords(_)
            | Self::FollowDefinitions(_)
            | Self::Upkeep(_)
            | Self::AcceptRecords(_)
            | Self::SavePositions(_)
            | Self::MarkIdle(_)
            | Self::EraseAgent(_)
            | Self::PurgeReplies(_)
            | Self::WakeMessages(_)
            | Self::KeepResult(_)
            | Self::RecordFinished(_)
            | Self::ForgetFinished(_)
            | Self::NoteCompletion(_)
            | Self::RecordStep(_)
            | Self::CompletePromise(_)
            | Self::PrepareTurn(_)
            | Self::CommitTransaction(_)
            | Self::ResolveTurns(_)
            | Self::ForgetDecisions(_)
            | Self::SuspendTurn(_) => None,
        }
    }

    pub(crate) fn version_mut(&mut self) -> Option<&mut Option<u32>> {
        match self {
            Self::RecordTurn(op) => Some(&mut op.turn.version),
            Self::FailAttempt(op) => Some(&mut op.run.as_mut()?.version),
            Self::CommitTurn(_)
            | Self::MarkStuck(_)
            | Self::AcceptSend(_)
            | Self::SettleSends(_)
            | Self::SettleDeadLetter(_)
            | Self::FireSchedule(_)
            | Self::CancelSchedule(_)
            | Self::KeepId(_)
            | Self::ForgetIds(_)
            | Self::CollectGarbage(_)
            | Self::Recover(_)
            | Self::Restore(_)
            | Self::Shift(_)
            | Self::ReleaseVersion(_)
            | Self::TrimPartition(_)
            | Self::CompactRecords(_)
            | Self::RemoveTombstones(_)
            | Self::RemoveChosenTombstones(_)
            | Self::ReplayRecords(_)
            | Self::FollowDefinitions(_)
            | Self::Upkeep(_)
            | Self::AcceptRecords(_)
            | Self::SavePositions(_)
            | Self::MarkIdle(_)
            | Self::EraseAgent(_)
            | Self::PurgeReplies(_)
            | Self::WakeMessages(_)
            | Self::KeepResult(_)
            | Self::RecordFinished(_)
            | Self::ForgetFinished(_)
            | Self::NoteCompletion(_)
            | Self::RecordStep(_)
            | Self::CompletePromise(_)
            | Self::PrepareTurn(_)
            | Self::CommitTransaction(_)
            | Self::ResolveTurns(_)
            | Self::ForgetDecisions(_)
            | Self::SuspendTurn(_) => None,
        }
    }

    /// Returns the operation's origin field, if it has one. [`crate::Command`] encodes exactly these origins.
    pub fn origin(&self) -> Option<&Origin> {
        match self {
            Self::CommitTurn(op) => Some(&op.origin),
            Self::SuspendTurn(op) => Some(&op.turn.origin),
            Self::CommitTransaction(op) => Some(&op.turn.origin),
            Self::RecordTurn(op) => Some(&op.turn.origin),
            Self::AcceptSend(op) => Some(&op.send.origin),
            Self::MarkStuck(_)
            | Self::FailAttempt(_)
            | Self::SettleSends(_)
            | Self::SettleDeadLetter(_)
            | Self::FireSchedule(_)
            | Self::CancelSchedule(_)
            | Self::KeepId(_)
            | Self::ForgetIds(_)
            | Self::CollectGarbage(_)
            | Self::Recover(_)
            | Self::Restore(_)
            | Self::Shift(_)
            | Self::ReleaseVersion(_)
            | Self::TrimPartition(_)
            | Self::CompactRecords(_)
            | Self::RemoveTombstones(_)
            | Self::RemoveChosenTombstones(_)
            | Self::ReplayRecords(_)
            | Self::FollowDefinitions(_)
            | Self::Upkeep(_)
            | Self::AcceptRecords(_)
            | Self::SavePositions(_)
            | Self::MarkIdle(_)
            | Self::EraseAgent(_)
            | Self::PurgeReplies(_)
            | Self::WakeMessages(_)
            | Self::KeepResult(_)
            | Self::RecordFinished(_)
            | Self::ForgetFinished(_)
            | Self::NoteCompletion(_)
            | Self::RecordStep(_)
            | Self::PrepareTurn(_)
            | Self::ResolveTurns(_)
            | Self::ForgetDecisions(_)
            | Self::CompletePromise(_) => None,
        }
    }

    pub(crate) fn origin_mut(&mut self) -> Option<&mut Origin> {
        match self {
            Self::CommitTurn(op) => Some(&mut op.origin),
            Self::SuspendTurn(op) => Some(&mut op.turn.origin),
            Self::CommitTransaction(op) => Some(&mut op.turn.origin),
            Self::RecordTurn(op) => Some(&mut op.turn.origin),
            Self::AcceptSend(op) => Some(&mut op.send.origin),
            Self::MarkStuck(_)
            | Self::FailAttempt(_)
            | Self::SettleSends(_)
            | Self::SettleDeadLetter(_)
            | Self::FireSchedule(_)
            | Self::CancelSchedule(_)
            | Self::KeepId(_)
            | Self::ForgetIds(_)
            | Self::CollectGarbage(_)
            | Self::Recover(_)
            | Self::Restore(_)
            | Self::Shift(_)
            | Self::ReleaseVersion(_)
            | Self::TrimPartition(_)
            | Self::CompactRecords(_)
            | Self::RemoveTombstones(_)
            | Self::RemoveChosenTombstones(_)
            | Self::ReplayRecords(_)
            | Self::FollowDefinitions(_)
            | Self::Upkeep(_)
            | Self::AcceptRecords(_)
            | Self::SavePositions(_)
            | Self::MarkIdle(_)
            | Self::EraseAgent(_)
            | Self::PurgeReplies(_)
            | Self::WakeMessages(_)
            | Self::KeepResult(_)
            | Self::RecordFinished(_)
            | Self::ForgetFinished(_)
            | Self::NoteCompletion(_)
            | Self::RecordStep(_)
            | Self::PrepareTurn(_)
            | Self::ResolveTurns(_)
            | Self::ForgetDecisions(_)
            | Self::CompletePromise(_) => None,
        }
    }
}

/// The result of one operation. An entry's outcomes have the order of its operations.
#[derive(Clone, Debug, PartialEq)]
pub enum OpOutcome {
    /// The turn's effects are committed. Its sends have consecutive numbers, starting with `first_send`, which
    /// is `None` if the turn has no sends.
    Committed { first_send: Option<u64> },
    /// The turn of a partition's agent is committed, and its batch or deletion is carried out or refused.
    Appended(Appended),
    /// Like `Committed`, but the message waits in the inbox as `send`.
    Suspended { first_send: Option<u64>, send: Box<AcceptedSend> },
    /// The parts are committed. Contains the number of each one's first send.
    Resolved { first_sends: Vec<Option<u64>> },
    /// `Committed` for the transaction's first turn, and `Resolved` for its parts.
    TransactionCommitted { first_send: Option<u64>, first_sends: Vec<Option<u64>> },
    /// The promise has its result. If its message has become due, `was_due_ms` is the previous due time.
    Completed { was_due_ms: Option<u64> },
    /// These messages have become due. Contains their previous due times.
    Woken { was_due_ms: Vec<(MessageId, u64)> },
    /// The promise is not open. Nothing was changed.
    NotCompleted,
    /// The message id was already answered. The turn's effects are discarded, and `reply` is the recorded
    /// reply.
    Duplicate { digest: u128, reply: TurnReply },
    /// An earlier turn of this agent was refused in this leadership, so this turn ran on effects that were
    /// never committed.
    RefusedBase,
    /// The turn is recorded, so its calls may be sent. Or its part is stored, so its answer may be.
    Recorded,
    /// Another turn of the agent is already recorded. An agent has at most one recorded turn.
    RefusedOccupied,
    /// The send whose attempt has failed is not in the inbox, or the turn is not recorded.
    RefusedGone,
    /// The send is in the inbox, or has already taken effect.
    Accepted,
    /// All records are accepted, now or before. `sends` are those that have entered the inbox now, with their receivers.
    RecordsAccepted { sends: Vec<(AgentRef, AcceptedSend)> },
    /// The region does not have the subscription with this generation. Nothing was changed.
    OtherGeneration,
    /// A dead letter is back in the inbox.
    AcceptedAgain { send: Box<AcceptedSend> },
    /// A dead letter is back in the outbox.
    SentAgain { to: AgentRef, number: u64, bytes: usize },
    /// The dead letter is deleted without a retry: its message is in the inbox, or has already taken effect.
    LetterIsOver { message_id: MessageId },
    /// The schedule has sent its messages and has moved to its next due time.
    Fired { placed: Vec<Placed> },
    /// The schedule has another generation or due time, or is gone. Nothing was sent.
    NotFired,
    /// The schedule with this generation is gone. `was_there` tells whether this operation has deleted it.
    Cancelled { was_there: bool },
    /// The messages and replies of a deleted agent are erased.
    Erased { agent: AgentRef },
    /// The region has other data than that of the backup, or a row is malformed. Nothing was changed.
    NotRestored,
    /// The step does not fit the state of the shift. The region's slots are unchanged.
    NotShifted,
    /// The operation is for a slot that the region does not serve. Nothing was changed.
    NotOwned,
    /// The operation is complete. For housekeeping, `more` tells whether another operation is needed.
    Done { more: bool },
}

impl OpOutcome {
    /// Returns `true` if the effects of the operation's turns are committed, and their events have to be appended.
    pub(crate) fn commits_events(&self) -> bool {
        matches!(
            self,
            Self::Committed { .. }
                | Self::Suspended { .. }
                | Self::Resolved { .. }
                | Self::TransactionCommitted { .. }
        )
    }
}

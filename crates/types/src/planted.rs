//! Bugs that the simulator plants to prove that it finds them, marks of the rare branches that it must reach, and faults
//! that it can't cause from outside.
//!
//! They exist only in builds with both the feature `planted-bugs` and debug assertions, and do nothing until the
//! simulator switches them on. In all other builds [`planted`] and [`simulating`] are `false` at compile time, so the
//! compiler removes the code that depends on them.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, AtomicU8, Ordering},
};

macro_rules! bugs {
    ($($(#[doc = $doc:literal])* $bug:ident = $name:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum Bug {
            $($(#[doc = $doc])* $bug,)*
        }

        impl Bug {
            pub const ALL: &'static [Bug] = &[$(Bug::$bug),*];

            pub fn name(self) -> &'static str {
                match self { $(Bug::$bug => $name,)* }
            }

            /// Returns a description of the bug.
            pub fn words(self) -> &'static str {
                match self { $(Bug::$bug => concat!($($doc),*),)* }
            }
        }
    };
}

bugs! {
    /// A log write is acknowledged before it is on disk.
    AcknowledgeBeforeFsync = "acknowledge-before-fsync";
    /// sled reuses the old place of a page before the new one is durable.
    SledWriteNotSynced = "sled-write-not-synced";
    /// sled opens damaged files for writing.
    DamagedStoreOpened = "damaged-store-opened";
    /// After an interrupted checkpoint, any blocks count as intact.
    AnySumAdopted = "any-sum-adopted";
    /// Every scan reads the same deleted rows again.
    DeletedRowsWalkedAgain = "deleted-rows-walked-again";
    /// An entry is applied without checking its term and sequence number.
    ApplyWithoutFence = "apply-without-fence";
    /// For one id in eight, a turn's reply is recorded without its effects.
    ReplyWithoutEffects = "reply-without-effects";
    /// A snapshot lacks the reply table.
    SnapshotWithoutReplies = "snapshot-without-replies";
    /// A read-only turn reads uncommitted data.
    ReadUncommitted = "read-uncommitted";
    /// A reply is sent before its entry is committed.
    ReplyBeforeCommit = "reply-before-commit";
    /// A replica answers a read without confirming that it leads.
    ReadWithoutLease = "read-without-lease";
    /// A checkpoint counts as durable before it is.
    CheckpointNotDurable = "checkpoint-not-durable";
    /// The log is purged past the last checkpoint.
    PurgePastCheckpoint = "purge-past-checkpoint";
    /// Recorded replies are ignored: a known id runs again.
    RunKnownIdAgain = "run-known-id-again";
    /// The id of an agent's call depends on the time.
    CallIdFromTime = "call-id-from-time";
    /// A follower applies two commands in the wrong order.
    ApplyOutOfOrder = "apply-out-of-order";
    /// A vote is not written to disk.
    VoteNotWritten = "vote-not-written";
    /// A turn's first call leaves before the turn is recorded.
    CallBeforeRecord = "call-before-record";
    /// A new leader does not re-run recorded turns.
    RecordedTurnForgotten = "recorded-turn-forgotten";
    /// The router reports an unknown outcome as no effect.
    UnknownToldAsNothing = "unknown-told-as-nothing";
    /// Conflicting entries are truncated in memory but not on disk.
    TruncateNotWritten = "truncate-not-written";
    /// Lost rows are replaced with a peer's rows that end before the log begins.
    RebuildBehindLog = "rebuild-behind-log";
    /// A send is reported as accepted before its entry is committed.
    AcceptBeforeCommit = "accept-before-commit";
    /// A new leader ignores the inbox.
    InboxForgotten = "inbox-forgotten";
    /// A new leader ignores the outbox.
    OutboxForgotten = "outbox-forgotten";
    /// A send is accepted although its predecessor is unknown.
    AcceptOutOfOrder = "accept-out-of-order";
    /// A send does not wait for its failed predecessor.
    FailedOvertaken = "failed-overtaken";
    /// A send stays in the inbox after its turn is committed.
    InboxNotLeft = "inbox-not-left";
    /// Deadlocks between independent calls are not detected.
    RingsLeft = "rings-left";
    /// A new leader ignores the schedules.
    SchedulesForgotten = "schedules-forgotten";
    /// A schedule sends its message twice, under two ids.
    FiredAgain = "fired-again";
    /// A request's digest depends on the order of its encoded map entries.
    DigestOfMapOrder = "digest-of-map-order";
    /// A server keeps using the first address that it learned for a peer.
    AddressNotFollowed = "address-not-followed";
    /// A server that has left a group and is added again has forgotten its vote and its entries.
    PromiseForgotten = "promise-forgotten";
    /// A moved replica counts before it has the data, so the old replica is deleted too early.
    ReplicaCountedEarly = "replica-counted-early";
    /// A program skips an entry of a newer format version instead of stopping.
    NewerEntrySkipped = "newer-entry-skipped";
    /// A recorded turn runs again with the current version of its type, although the node has the turn's own version.
    TurnOfWrongVersion = "turn-of-wrong-version";
    /// A backup lacks the recorded replies.
    BackupWithoutReplies = "backup-without-replies";
    /// A handler continues without recording its action's result.
    ActionNotRecorded = "action-not-recorded";
    /// A checkpoint counts as durable although a topic's segment is not synced.
    SegmentNotSynced = "segment-not-synced";
    /// After a crash, a topic's segment keeps the bytes that were written after the last checkpoint.
    SegmentNotTruncated = "segment-not-truncated";
    /// A producer's repeated batch is stored again.
    BatchCountedTwice = "batch-counted-twice";
    /// A region continues to run turns of slots that it has sealed.
    TurnAfterSeal = "turn-after-seal";
    /// A shift sends its last changes before the slots are sealed.
    LastRoundBeforeSeal = "last-round-before-seal";
    /// The source of a shift serves sealed slots again without knowing the target's decision.
    ReopenOnTimeout = "reopen-on-timeout";
    /// The target of a shift adopts slots after it has refused them.
    AdoptAfterRefuse = "adopt-after-refuse";
    /// The rows of a refused shift stay, and become part of the next one.
    PieceOfOldShift = "piece-of-old-shift";
    /// A row that is deleted during a shift is not deleted in the target.
    DeletionNotShifted = "deletion-not-shifted";
    /// A shift omits the recorded replies.
    RepliesNotShifted = "replies-not-shifted";
    /// A reply that a shift replaces keeps its earlier expiry.
    OldExpiryKept = "old-expiry-kept";
    /// The target of a shift continues with its own numbers for sends and schedules.
    NumbersNotRaised = "numbers-not-raised";
    /// The target of a shift ignores the recorded turns, sends and schedules of its new slots.
    AdoptWithoutBacklog = "adopt-without-backlog";
    /// A region collects the garbage of slots that it does not own.
    GarbageOfUnownedSlot = "garbage-of-unowned-slot";
    /// A stale read trusts the routes instead of the replica's own list of slots.
    StaleReadByRoutes = "stale-read-by-routes";
    /// A backup contains rows of slots that their region does not own.
    BackupWithUnownedRows = "backup-with-unowned-rows";
    /// A scatter takes a region as done although some of its slots have been shifted away.
    ScatterByRegion = "scatter-by-region";
    /// Compaction keeps a key's compacted record, and drops the newer one.
    CompactionKeepsOldest = "compaction-keeps-oldest";
    /// A region accepts a subscription's record again.
    RecordAcceptedTwice = "record-accepted-twice";
    /// A shift omits the offsets up to which its slots have accepted records.
    OffsetsNotShifted = "offsets-not-shifted";
    /// A subscription's reader continues behind records that a region has not accepted.
    UnacceptedRecordsSkipped = "unaccepted-records-skipped";
    /// An index keeps the old entry of a changed value, and gets no new one.
    IndexNotUpdated = "index-not-updated";
    /// The agents that a shift brings are not indexed.
    IndexNotShifted = "index-not-shifted";
    /// After an unfinished segment was removed, the log continues behind the zeros of the previous one.
    AppendsBehindZeros = "appends-behind-zeros";
    /// A region deletes the rows of slots as soon as the catalog lists them elsewhere.
    SlotsReleasedUnconfirmed = "slots-released-unconfirmed";
    /// A region serves all slots that the catalog lists, even if it has never received them.
    MissingSlotsServed = "missing-slots-served";
    /// A node deletes its replica of a merged region as soon as the catalog has removed the region.
    MergedReplicaDeleted = "merged-replica-deleted";
    /// Among old copies of a region, a majority elects a leader without the newest one.
    OlderCopyElected = "older-copy-elected";
    /// When a client leaves, the calls of its turn are cancelled.
    CallsCancelledWithCaller = "calls-cancelled-with-caller";
    /// A turn that completes a named promise wakes none of the handlers that wait for it.
    NamedPromiseNotWoken = "named-promise-not-woken";
    /// The completion of a promise does not wake a handler that waits for the first of several.
    WaitForFirstNotWoken = "wait-for-first-not-woken";
    /// A stream ignores the cursor in its header, and repeats changes after a reconnection.
    CursorHeaderIgnored = "cursor-header-ignored";
    /// The entries of a region without a majority keep all later segments of its nodes' logs.
    LogStaysPinned = "log-stays-pinned";
    /// A node reports a replica for ever if it has deleted it before its first entry.
    EmptyPromiseReported = "empty-promise-reported";
    /// A move that makes no progress is never given up, not even for a repair.
    MoveNeverGivenUp = "move-never-given-up";
    /// Moves and shifts start although their data does not fit on the receiving nodes.
    SizesIgnored = "sizes-ignored";
    /// A shift whose target is lost never ends.
    LostTargetAwaited = "lost-target-awaited";
    /// A source that has not sealed keeps no record of its target's refusal.
    RefusalNotRecorded = "refusal-not-recorded";
    /// Shifts start while a replica is being replaced.
    ShiftBeforeRepair = "shift-before-repair";
    /// A named limit counts only the permits of the node that asks.
    PermitsPerNode = "permits-per-node";
    /// A change of an agent leaves its mark, so that it expires too early.
    IdleMarkKept = "idle-mark-kept";
    /// A staged release handles new messages before it is activated.
    StagedReleaseRuns = "staged-release-runs";
    /// A node that has not loaded the release of a turn runs the turn with another one.
    OtherReleaseRuns = "other-release-runs";
    /// The registration of a node replaces the descriptors of a deployed type.
    RegistrationOverRelease = "registration-over-release";
    /// A deployment retires a release that a waiting workflow needs.
    NeededReleaseRetired = "needed-release-retired";
    /// A layer is deleted with its first release, although a later one shares it.
    SharedLayerDeleted = "shared-layer-deleted";
    /// A call in a transaction is answered before its part is stored.
    AnswerBeforePart = "answer-before-part";
    /// A new leader does not hold the agents that have stored parts.
    PartsForgotten = "parts-forgotten";
    /// A read ignores the stored parts of its agent.
    ReadIgnoresParts = "read-ignores-parts";
    /// A participant drops its parts when it has waited for long.
    PartsTimeOut = "parts-time-out";
    /// A leader reports an attempt as aborted without proving that it still leads.
    VerdictWithoutLog = "verdict-without-log";
    /// A participant that knows no part acknowledges a commit without proving that it still leads.
    ResolvedWithoutLog = "resolved-without-log";
    /// A transaction ends although one of its turns has read a part that is not listed.
    GapInParts = "gap-in-parts";
    /// The parts of repeated calls take effect with the listed ones.
    UnlistedPartsApplied = "unlisted-parts-applied";
    /// The commit of a transaction overtakes earlier operations of its participants' types.
    TransactionOvertakes = "transaction-overtakes";
    /// The refusal of a transaction overtakes the operations whose effects it has read.
    RefusalOvertakes = "refusal-overtakes";
    /// A participant that refuses is released at once.
    RefusalReleases = "refusal-releases";
    /// A handler can catch the refusal of a turn that has changed other agents.
    CaughtRefusalKeepsChanges = "caught-refusal-keeps-changes";
    /// A shift omits the decisions of transactions.
    DecisionsNotShifted = "decisions-not-shifted";
    /// Participants learn of a commit before it is in the log.
    ResolveBeforeCommit = "resolve-before-commit";
}

/// Whether this build supports planted bugs.
pub const BUILT_IN: bool = cfg!(all(feature = "planted-bugs", debug_assertions));

static PLANTED: AtomicU8 = AtomicU8::new(u8::MAX);
/// Set only in a simulator. Receives the name of each mark that is reached.
static ON_MARK: OnceLock<Box<dyn Fn(&'static str) + Send + Sync>> = OnceLock::new();
static IS_SETTLING: AtomicBool = AtomicBool::new(false);

/// Plants a bug in this process. Replaces the one planted before. Has no effect unless [`BUILT_IN`].
pub fn plant(bug: Bug) {
    PLANTED.store(bug as u8, Ordering::SeqCst);
}

/// Returns whether this bug is planted.
#[inline(always)]
pub fn planted(bug: Bug) -> bool {
    BUILT_IN && PLANTED.load(Ordering::Relaxed) == bug as u8
}

/// Makes this process a simulator, which `on_mark` tells of each mark that it reaches. Has no effect unless [`BUILT_IN`].
pub fn begin_simulation(on_mark: impl Fn(&'static str) + Send + Sync + 'static) {
    ON_MARK.get_or_init(|| Box::new(on_mark));
}

/// Returns whether this process is a simulator, in which servers make rare situations frequent.
#[inline(always)]
pub fn simulating() -> bool {
    BUILT_IN && ON_MARK.get().is_some()
}

/// Sets the result of [`settling`].
#[doc(hidden)] // For `afdg-sim`.
pub fn set_settling(is_settling: bool) {
    IS_SETTLING.store(is_settling, Ordering::SeqCst);
}

/// Returns whether the simulator waits for an idle grid. Servers then simulate no refusals of shifts, because the
/// catalog's backoff after them could exceed the simulator's time limit.
#[doc(hidden)] // For `afdg-region-node`.
pub fn settling() -> bool {
    BUILT_IN && IS_SETTLING.load(Ordering::Relaxed)
}

/// Use [`sometimes!`](crate::sometimes), by which the simulator knows the marks that it has not reached.
#[doc(hidden)]
#[inline(always)]
pub fn reach(mark: &'static str) {
    if BUILT_IN && let Some(on_mark) = ON_MARK.get() {
        on_mark(mark);
    }
}

/// Marks a rare branch with a name. A long batch of simulations fails unless one of its seeds reaches it.
///
/// With a condition, the mark is reached only if that holds. Only a simulator evaluates the condition.
#[macro_export]
macro_rules! sometimes {
    ($mark:literal) => {
        $crate::planted::reach($mark)
    };
    ($mark:literal, $condition:expr) => {
        if $crate::planted::simulating() && $condition {
            $crate::planted::reach($mark)
        }
    };
}

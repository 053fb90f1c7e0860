//! The features that each [format version](crate::limits::FORMAT_VERSION) adds.
//!
//! `docs/reference/compatibility.md` says how a cluster behaves without them.

/// A feature that a cluster can only use from a certain format version on. Never stored or sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Moving replicas, draining nodes and recovering regions.
    Moves,
    /// Access rules. An older extension would ignore them.
    AccessRules,
    /// A non-empty [`Origin`](crate::Origin) in a stored message.
    Origins,
    /// The nodes' versions of agent types in the catalog, and those of recorded turns in the regions.
    TypeVersions,
    /// Restores and imports.
    Restores,
    /// Actions and promises.
    Steps,
    /// The setting `history_messages_max`.
    HistoryLimit,
    /// Topics and consumer groups.
    Topics,
    /// Pauses and quarantines.
    Holds,
    /// A recovered region skips the offsets that it may have lost.
    SkippedOffsets,
    /// The command that rebuilds the catalog. The cluster then keeps the format version of the copy.
    CatalogRebuild,
    /// Restoring a backup that lacks some regions.
    PartialBackups,
    /// Copies of a node's rows, which an older program would not find.
    RowCopies,
    /// Shifts of slots between regions, and thus splits and merges.
    Shifts,
    /// Options of topics other than the defaults, added partitions and the deletion of records.
    TopicOptions,
    /// Subscriptions, indexes and records with their own key.
    Definitions,
    /// Waits for several promises, labelled promises, stored timelines and rules with a subject.
    Workflows,
    /// The catalog records each region's [`Provenance`](crate::shift::Provenance), and repairs slots.
    Provenance,
    /// Entries that a node's log carries to a newer segment, which an older program can't read.
    CarriedEntries,
    /// Cancelling moves, splits and merges, and interrupting their shifts.
    Cancellations,
    /// The removal of some tombstones, while others stay.
    ChosenTombstones,
    /// Records that a rebuild replays without their sends and publications.
    Replays,
    /// The pause of a subscription outlasts its topic.
    LastingPauses,
    /// The properties that Kafka clients have set on a topic.
    TopicProperties,
    /// Turns whose waits, actions and calls overlap, the notes of messages, and signals.
    Overlap,
    /// Stored timelines of finished workflows, and the completions of promises in timelines and in the audit log.
    WorkflowHistory,
    /// Named limits of actions.
    NamedLimits,
    /// The marks by which unchanged agents expire.
    Expiry,
    /// The generation of a list in the cursors of its items.
    ListCursors,
    /// A wait that has timed out keeps its [deadline](crate::waits::PassedDeadline).
    PassedDeadlines,
    /// Each [use](crate::MessageId::of_use) of an idempotency key has its own calls and sends.
    UsesOfKeys,
    /// Apps, their layers, and the permission to deploy them.
    Apps,
    /// Transactions across agents.
    Transactions,
    /// A grid without access rules is closed.
    ClosedByDefault,
    /// The audit log keeps its records by age.
    AuditByAge,
    /// Each identity has its own idempotency keys.
    KeysPerCaller,
    /// A token's claims have [a limit of their own](crate::limits::CLAIMS_BYTES_MAX).
    LargeClaims,
    /// Turns have seeds that can't be guessed.
    SecretSeeds,
    /// The deletion of an agent erases its messages and replies.
    Erasure,
}

impl Feature {
    /// Returns the first format version with this feature.
    pub const fn version(self) -> u32 {
        match self {
            Self::Moves => 2,
            Self::AccessRules => 3,
            Self::Origins => 4,
            Self::TypeVersions | Self::Restores => 5,
            Self::Steps | Self::HistoryLimit => 6,
            Self::Topics => 7,
            Self::Holds
            | Self::SkippedOffsets
            | Self::CatalogRebuild
            | Self::PartialBackups
            | Self::RowCopies => 8,
            Self::Shifts => 9,
            Self::TopicOptions => 10,
            Self::Definitions => 11,
            Self::Workflows => 12,
            Self::Provenance => 13,
            Self::CarriedEntries | Self::Cancellations => 14,
            Self::ChosenTombstones | Self::Replays | Self::LastingPauses | Self::TopicProperties => 15,
            Self::Overlap | Self::WorkflowHistory => 16,
            Self::NamedLimits | Self::Expiry | Self::ListCursors => 17,
            Self::PassedDeadlines | Self::UsesOfKeys => 18,
            Self::Apps => 19,
            Self::Transactions => 20,
            Self::ClosedByDefault
            | Self::AuditByAge
            | Self::KeysPerCaller
            | Self::LargeClaims
            | Self::SecretSeeds
            | Self::Erasure => 21,
        }
    }

    /// Returns `true` if a cluster, program or backup of `format_version` has this feature.
    pub const fn is_in(self, format_version: u32) -> bool {
        format_version >= self.version()
    }
}

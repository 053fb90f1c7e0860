//! Effects: the actions that the leader requests from the region's task.

use crate::{
    compactions::Compaction,
    input::{Arrival, Signal, Ticket},
    lane::LaneKey,
    overlay::{Overlay, TurnNumber},
    pace::RunningHandlers,
    program::Program,
    review::Review,
};
use afdg_agent::host::Turn;
use afdg_region_machine::{
    CallsMade, Command,
    op::{ForgetIds, SettleDeadLetter},
    table::steps::StepKey,
};
use afdg_types::{
    AgentRef, CallError, GridError, MessageId, Slot, TypeLimits,
    topics::PartitionId,
    transactions::{Attempt, PartId},
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An action outside of the leader. Effects must be carried out in order.
#[derive(Debug)]
pub enum Effect<R> {
    Reply {
        to: R,
        result: Result<Bytes, CallError>,
    },
    StartTurn(Box<StartTurn>),
    /// Starts a read-only turn on committed rows. The region's task replies, and reports [`crate::Input::ReadEnded`].
    StartRead(Box<StartRead<R>>),
    /// A promise of the turn has its result.
    PromiseCompleted {
        turn: TurnNumber,
    },
    /// Lets the host check the value for a promise, and reports [`crate::Input::PromiseChecked`].
    CheckPromise(CheckPromise),
    /// The turn's oldest request for a record, of itself or of a step, is carried out. So the turn may continue.
    TurnRecorded {
        turn: TurnNumber,
    },
    /// The response to [`crate::Input::TurnWantsAttempt`].
    AttemptBegun {
        turn: TurnNumber,
        attempt: Arc<Attempt>,
    },
    /// Asks the root of the attempt that holds `agent` for its verdict, and reports [`crate::Input::VerdictLearned`].
    AskVerdict {
        agent: AgentRef,
        attempt: Arc<Attempt>,
    },
    /// Tells a participant that these parts are committed, until it has acknowledged that. Then reports
    /// [`crate::Input::Resolved`].
    Resolve {
        agent: AgentRef,
        attempt: MessageId,
        parts: Vec<PartId>,
    },
    /// Aborts an inner turn, because its outer turn has ended. Its message gets another turn.
    AbortTurn {
        turn: TurnNumber,
    },
    /// Asks a turn's handler to stop. The turn ends with this error, unless its result is on its way already.
    StopTurn {
        turn: TurnNumber,
        error: GridError,
    },
    /// Inner turns up to `number` are committed, so the outer turn may read again.
    InnerTurnsCommitted {
        outer: TurnNumber,
        number: TurnNumber,
    },
    /// Appends an entry to the log. Entries are committed in the order in which they are proposed.
    Propose(Command),
    ReadRows(ReadRows),
    /// Reads segments, hands their surviving records to the leader as [`crate::OperatorCommand::Compact`], one operation at
    /// a time, and reports [`crate::Input::CompactionEnded`].
    Compact(Compaction),
    /// Finds the tombstones that were compacted by `until_ms` and are no longer needed, hands them to the leader as
    /// [`crate::OperatorCommand::RemoveTombstones`], and reports [`crate::Input::ExpiryEnded`].
    ExpireTombstones {
        partition: PartitionId,
        until_ms: u64,
    },
    /// Sends messages from the outbox to their receiver's region.
    Deliver {
        lane: LaneKey,
        numbers: Vec<u64>,
        oldest_ms: u64,
    },
    /// Sends a control message to an agent's region. It may get lost.
    Signal {
        agent: AgentRef,
        message_id: MessageId,
        signal: Signal,
    },
    /// Waits for the final result of an earlier message to another agent.
    AwaitEnd {
        agent: AgentRef,
        message_id: MessageId,
    },
    /// Checks with a quorum that this replica still leads.
    ConfirmLead,
    /// The result of an operator's command: whether it has changed anything.
    OperatorDone {
        ticket: Ticket,
        is_done: bool,
    },
    /// The reply to [`crate::Input::Offer`]: the number of its first records that are committed, at least 1.
    OfferEnded {
        ticket: Ticket,
        result: Result<u32, GridError>,
    },
    Found {
        ticket: Ticket,
        known: Option<Known>,
    },
    /// A turn could not read its agent's rows, so this node must stop.
    StorageFailed {
        why: String,
    },
    /// The leader's state can't be relied on. The leadership has to end, and may begin again in the same term.
    StartOver {
        why: &'static str,
    },
}

#[derive(Debug)]
pub struct StartTurn {
    pub number: TurnNumber,
    pub turn: Turn,
    pub role: Role,
    /// The agents that wait for the turn, outermost first.
    pub chain: Vec<AgentRef>,
    pub reentries: Vec<MessageId>,
    /// Present if the message is a call in a transaction.
    pub attempt: Option<Arc<Attempt>>,
    /// The message's digest.
    pub digest: u128,
    /// The ordinal of the turn's first call or send. Above 0 only after a suspension.
    pub first_ordinal: u32,
    /// Number of the message's suspensions so far.
    pub suspensions: u32,
    /// See [`RecordedTurn::overlaps`](afdg_region_machine::table::recorded_turns::RecordedTurn::overlaps).
    pub overlaps: bool,
    /// Calls of earlier runs, which this run must repeat.
    pub past_calls: CallsMade,
    /// Nobody waits for the turn, so it is retried later instead of at once.
    pub is_send: bool,
    /// The time from which the age of the turn's calls counts, milliseconds since the Unix epoch.
    pub age_from_ms: u64,
    /// Another version of the agent type has begun the turn.
    pub lacks_version: bool,
    /// The types as the leader sees them.
    pub program: Arc<Program>,
    /// The agent's uncommitted rows.
    pub overlay: Overlay,
    pub turn_ms_max: u64,
    pub handlers: RunningHandlers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The turn has to be recorded before its first call.
    New,
    /// The turn is recorded, and runs again.
    Recorded,
    /// The turn runs while another turn of its agent waits for a call. It can't make calls.
    Inner { outer: TurnNumber },
}

#[derive(Debug)]
pub struct StartRead<R> {
    pub number: TurnNumber,
    pub message: Box<Arrival<R>>,
    pub turn: Turn,
    pub turn_ms_max: u64,
    pub handlers: RunningHandlers,
    /// Always empty, unless a bug is planted.
    pub overlay: Overlay,
    /// The response has to begin with [`HAS_OVERTAKEN`](afdg_types::http::HAS_OVERTAKEN).
    pub is_overtaking_trial: bool,
}

/// The arguments of [`afdg_agent::host::AgentHost::check_promise`].
#[derive(Debug)]
pub struct CheckPromise {
    /// Id of the message that completes the promise.
    pub completion: MessageId,
    pub agent: AgentRef,
    pub version: Option<u32>,
    pub label: String,
    /// JSON.
    pub value: Bytes,
    /// Time limit of the check, which runs the program's code.
    pub time_ms_max: u64,
}

/// Stored rows that the leader needs. Answered with the variant of [`crate::RowsRead`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadRows {
    /// The recorded reply to a message, and whether the sender's previous message is known.
    Message {
        message_id: MessageId,
        previous: Option<MessageId>,
    },
    DueSends(Vec<MessageId>),
    ParkedSends(Vec<(AgentRef, MessageId)>),
    Schedule {
        agent: AgentRef,
        name: Arc<str>,
    },
    DeadLetter {
        ticket: Ticket,
        op: SettleDeadLetter,
    },
    RecordedTurn {
        ticket: Ticket,
        agent: AgentRef,
        retry: bool,
    },
    /// A message that is cancelled, by the operator's command `ticket` or together with its schedule.
    Send {
        agent: AgentRef,
        message_id: MessageId,
        ticket: Option<Ticket>,
    },
    /// The promise for which the message `completion` has a value.
    Promise {
        completion: MessageId,
        key: StepKey,
    },
    /// One page of the messages that a deleted agent has sent to itself, from a number in its inbox on.
    OwnSends {
        agent: AgentRef,
        from: u64,
    },
    Housekeeping(ForgetIds),
    /// Finds the types with finished messages beyond their `limits`, or beyond the default ones.
    Finished {
        now_ms: u64,
        limits: BTreeMap<String, TypeLimits>,
    },
    Partitions(Review),
}

/// The agent's slot and the digest of a message that the region has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Known {
    /// Slot of the agent that the message is for.
    pub slot: Slot,
    pub digest: u128,
}

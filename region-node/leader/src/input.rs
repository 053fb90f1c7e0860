//! Inputs: the events that the region's task reports to the leader.

use crate::{key_ids::KeyIds, lane::LaneKey, offers::Offer, overlay::TurnNumber, review::Reviewed};
use afdg_agent::host::{PromiseWait, TurnFailure, TurnOutput};
use afdg_region_machine::{
    CallsMade, OpOutcome,
    op::ForgetFinished,
    op::{
        CancelSchedule, CompactRecords, RecordStep, RemoveChosenTombstones, SavePositions, SettleDeadLetter,
        ShiftStep,
    },
    table::{
        dead_letters::DeadLetter,
        inbox::AcceptedSend,
        recorded_turns::RecordedTurn,
        replies::{self, Reply},
        schedules::{Progress, Schedule},
        steps::StepState,
    },
};
use afdg_types::{
    AgentRef, CallError, Cancel, ClusterSettings, GridError, MessageId, Origin, Probe, Sending, Slot,
    TraceContext, TypeLimits,
    access::AccessRules,
    apps::Apps,
    definitions::Definitions,
    holds::Holds,
    shift::Ownership,
    steps::StepResult,
    timeline::{EventEnd, Timeline},
    topics::{PartitionId, Topics},
    transactions::{Attempt, ListedPart, Verdict},
    waits::{Awaiting, WAIT_BIT},
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// An event. `R` identifies the recipient of a reply; the leader only stores it and hands it back.
#[derive(Debug)]
pub enum Input<R> {
    /// A call or a send.
    Message(Box<Arrival<R>>),
    /// A request for the outcome of an earlier message.
    Attach(Attach<R>),
    /// A request for what the region knows of a message, of which only the id is known.
    Find {
        ticket: Ticket,
        message_id: MessageId,
        method: String,
        caller: Option<Caller<R>>,
    },
    /// A control message about the message `message_id` to `agent`. Except for transactions, the reply says only that the
    /// right leader has got it.
    Signal {
        agent: AgentRef,
        message_id: MessageId,
        signal: Signal,
        reply_to: R,
    },
    /// Records of a subscription, answered with [`crate::Effect::OfferEnded`]. Offers with lower tickets get room first.
    Offer {
        ticket: Ticket,
        offer: Offer,
    },
    TurnEnded {
        agent: AgentRef,
        turn: TurnNumber,
        end: TurnEnd,
    },
    /// A turn is about to make its first call, and waits until it is recorded.
    TurnWantsRecord {
        agent: AgentRef,
        turn: TurnNumber,
    },
    /// A turn of a method with the option `(afdg.transaction)` is about to make its first call, and waits for its attempt.
    TurnWantsAttempt {
        agent: AgentRef,
        turn: TurnNumber,
    },
    /// The response to [`crate::Effect::AskVerdict`]. `None` if the attempt is undecided, or its root has not answered.
    VerdictLearned {
        agent: AgentRef,
        attempt: MessageId,
        verdict: Option<Verdict>,
    },
    /// The response to [`crate::Effect::Resolve`].
    Resolved {
        agent: AgentRef,
        attempt: MessageId,
    },
    /// A turn waits until one of its steps is recorded.
    TurnWantsStep {
        turn: TurnNumber,
        op: RecordStep,
        /// The step is a wait that suspends its message, and no promise of the message has checked the room for that.
        suspends: bool,
    },
    /// The response to [`crate::Effect::CheckPromise`].
    PromiseChecked {
        completion: MessageId,
        result: Result<(), GridError>,
    },
    /// A turn waits for the response to a call. `ordinal` numbers the turn's calls.
    CallStarted {
        agent: AgentRef,
        turn: TurnNumber,
        ordinal: u32,
        call: WaitingCall,
    },
    CallEnded {
        agent: AgentRef,
        turn: TurnNumber,
        ordinal: u32,
    },
    /// A read-only turn has ended and is answered. If turns of its agent were committed meanwhile and its reads do not
    /// fit together, the message comes back in `again`, to be handled by a turn like others.
    ReadEnded {
        read: TurnNumber,
        waited: Duration,
        again: Option<Box<Arrival<R>>>,
        /// The error that the caller got.
        error: Option<Box<CallError>>,
    },
    /// The oldest entry in flight is committed and applied.
    EntryApplied(Vec<OpOutcome>),
    /// The response to [`crate::Effect::ReadRows`].
    RowsRead(RowsRead),
    /// The response to [`crate::Effect::Deliver`].
    Delivered {
        lane: LaneKey,
        delivery: Delivery,
    },
    /// The response to [`crate::Effect::AwaitEnd`]. `is_known` is `false` if the receiver's region does not know the message.
    MessageEnded {
        agent: AgentRef,
        message_id: MessageId,
        is_known: bool,
    },
    /// The response to [`crate::Effect::ExpireTombstones`].
    ExpiryEnded {
        partition: PartitionId,
        has_kept_some: bool,
    },
    /// The response to [`crate::Effect::Compact`].
    CompactionEnded {
        partition: PartitionId,
        has_failed: bool,
    },
    /// The response to [`crate::Effect::ConfirmLead`].
    LeadConfirmed {
        is_confirmed: bool,
    },
    Operator {
        ticket: Ticket,
        command: OperatorCommand,
    },
    ClusterChanged(Cluster),
    ConditionChanged(Condition),
    /// Once per second. `retained_ms` is the time by which ids expire, in milliseconds since the Unix epoch, or `None`
    /// until the cluster's time is known.
    KeepHouse {
        retained_ms: Option<u64>,
    },
    /// Four times per second: checks what waits for calls.
    CheckWaits,
}

impl<R> Input<R> {
    /// Returns the agent of a message or of a request about one.
    pub fn agent(&self) -> Option<&AgentRef> {
        match self {
            Self::Message(arrival) => Some(&arrival.agent),
            Self::Attach(attach) => Some(&attach.agent),
            Self::Signal { agent, .. } => Some(agent),
            _ => None,
        }
    }

    /// Returns the sender of a message or of a request about one.
    pub fn into_reply_to(self) -> Option<R> {
        match self {
            Self::Message(arrival) => Some(arrival.caller.reply_to),
            Self::Attach(attach) => Some(attach.caller.reply_to),
            Self::Signal { reply_to, .. } => Some(reply_to),
            _ => None,
        }
    }
}

/// A control message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Signal {
    /// A search for a cycle of waiting agents has reached the message.
    Probe(Probe),
    /// A caller no longer waits for the message.
    Cancel(Cancel),
    /// See [`afdg_types::Control::AskVerdict`].
    AskVerdict,
    /// See [`afdg_types::Control::Resolve`].
    Resolve(Verdict),
}

/// Identifies a request of an operator or another server until its result is known.
pub type Ticket = u64;

/// A message that asks for a turn.
#[derive(Debug)]
pub struct Arrival<R> {
    pub agent: AgentRef,
    pub method: String,
    pub message_id: MessageId,
    /// Present for a client's message with an idempotency key. `message_id` is the one that a new message gets.
    pub key_ids: Option<KeyIds<R>>,
    pub request: Bytes,
    /// See [`afdg_region_machine::table::replies::digest_of`].
    pub digest: u128,
    /// The agents that wait for this message, outermost first.
    pub chain: Vec<AgentRef>,
    /// Those calls of the chain during which this message may enter the waiting agent.
    pub reentries: Vec<MessageId>,
    /// Present if the sender does not wait for the turn.
    pub send: Option<Sending>,
    /// Present for a call in a transaction.
    pub attempt: Option<Arc<Attempt>>,
    /// The caller accepts data of this age, so any replica can respond. Such calls don't reach the leader.
    pub max_staleness: Option<Duration>,
    pub origin: Origin,
    pub caller: Caller<R>,
    /// Monotonic time at which the message reached this node.
    pub arrived: Duration,
}

impl<R> Arrival<R> {
    /// Returns `true` if this is the request with the digest `known`.
    pub(crate) fn repeats(&self, known: u128) -> bool {
        known == self.digest || crate::earlier::is_digest_of(known, self)
    }
}

/// Somebody who waits for the outcome of a message.
#[derive(Debug)]
pub struct Caller<R> {
    pub reply_to: R,
    /// Monotonic time until which the caller waits, or `None` for a turn that waits as long as necessary.
    pub deadline: Option<Duration>,
    /// Distinguishes the callers of one message, so that one of them can cancel. 0 if it can't.
    pub number: u64,
}

#[derive(Debug)]
pub struct Attach<R> {
    pub agent: AgentRef,
    /// Empty if the caller accepts a message of any method.
    pub method: String,
    pub message_id: MessageId,
    /// Present if the message is named by its idempotency key.
    pub key_ids: Option<KeyIds<R>>,
    /// If present, a message with another [identity](replies::digest_with_identity) counts as unknown.
    pub identity_hash: Option<u128>,
    pub caller: Caller<R>,
}

impl<R> Attach<R> {
    /// Returns `true` if the caller means the message with this slot and digest.
    pub(crate) fn is_for(&self, slot: Slot, digest: u128) -> bool {
        let is_own =
            |hash| !replies::has_identity(digest) || replies::digest_with_identity(digest, hash) == digest;
        slot == Slot::of(&self.agent)
            && replies::is_for(digest, &self.agent)
            && self.identity_hash.is_none_or(is_own)
    }
}

/// The result of a turn, with measurements of its run.
#[derive(Debug)]
pub struct TurnEnd {
    pub result: Result<TurnOutput, RunFailure>,
    /// How long the turn has waited for a thread.
    pub waited: Duration,
    /// Monotonic time at which the turn ended.
    pub ended: Duration,
    /// The turn's calls, or `None` if no run of the turn has made any.
    pub calls: Option<Box<CallSummary>>,
    /// The disk is nearly full, and the turn does not reduce the size of the agent's data.
    pub needs_space: bool,
    /// For an inner turn: an entity that it would change and that the outer turn has read.
    pub conflict: Option<String>,
    /// The turn's span, if the turn is traced.
    pub trace: Option<TraceContext>,
    /// `None` if there is nothing to note.
    pub notes: Option<Box<TurnNotes>>,
}

/// What the executor has observed of a turn, besides its result.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TurnNotes {
    /// The turn's calls, actions and promises, and the waits that have held its agent.
    pub events: Timeline,
    /// The end of the wait for which the message was suspended before this turn.
    pub wait_end: Option<EventEnd>,
    /// The turn's last wait that releases its agent.
    pub awaiting: Option<Awaiting>,
    /// The name of that wait's event.
    pub wait_name: String,
    /// The names and results of the named promises that the turn has reset.
    pub resets: Vec<(String, StepResult)>,
    /// If the turn has failed, another attempt with the same code would fail too.
    pub is_hopeless: bool,
    pub called: CalledParts,
}

/// The answers to the calls of a turn in a transaction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CalledParts {
    pub parts: Vec<ListedPart>,
    /// The error that has ended the transaction. It replaces the turn's result.
    pub fatal: Option<CallError>,
}

impl TurnNotes {
    /// Returns what a suspension is for, unless that is a single promise.
    pub(crate) fn awaiting_for(&self, wait: PromiseWait) -> Option<&Awaiting> {
        self.awaiting.as_ref().filter(|awaiting| wait.promise == WAIT_BIT | awaiting.number)
    }
}

/// The calls of all runs of a turn.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CallSummary {
    pub made: CallsMade,
    /// The turn may have changed other agents.
    pub may_have_effect: bool,
    /// See [`CallsMade::after_refusal`].
    pub after_refusal: Option<CallsMade>,
    /// See [`CallsMade::unrepeated`].
    pub unrepeated: CallsMade,
    /// Descriptions of the cycles for which calls of this turn, or of the turns that it has called, were refused.
    pub cycles: String,
}

/// Why a turn has no output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunFailure {
    Turn(TurnFailure),
    /// The handler ran for longer than its limit without waiting for a call.
    TimedOut {
        limit_ms: u64,
    },
    /// A call of the handler can't get the response that it would get in any other run.
    Stopped(GridError),
    /// The turn's release does not run on this node. That is no result: the turn has to begin again.
    NoCode(GridError),
}

/// A call for whose response a turn waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingCall {
    pub id: MessageId,
    pub callee: AgentRef,
    pub method: Arc<str>,
    /// Monotonic time at which the call was sent.
    pub since: Duration,
}

/// Rows that the leader has requested.
#[derive(Debug)]
pub enum RowsRead {
    Message {
        message_id: MessageId,
        reply: Option<Reply>,
        /// The reply's agent has been deleted since.
        is_erased: bool,
        /// The reply to the other id of the lookup. That of an idempotency key is as a client may see it.
        previous: Option<Box<Reply>>,
    },
    /// Those of the requested sends that are still in the inbox.
    DueSends(Vec<(AgentRef, AcceptedSend)>),
    ParkedSends(Vec<(AgentRef, Option<AcceptedSend>)>),
    Schedule {
        agent: AgentRef,
        name: Arc<str>,
        schedule: Option<(Schedule, Progress)>,
    },
    DeadLetter {
        ticket: Ticket,
        op: SettleDeadLetter,
        letter: Option<Box<DeadLetter>>,
    },
    /// The agent's recorded turn, with its message if that is in the inbox.
    RecordedTurn {
        ticket: Ticket,
        agent: AgentRef,
        retry: bool,
        turn: Option<Box<(RecordedTurn, Option<AcceptedSend>)>>,
    },
    /// `send` is the message if it is in the agent's inbox.
    Send {
        agent: AgentRef,
        message_id: MessageId,
        ticket: Option<Ticket>,
        send: Option<AcceptedSend>,
    },
    /// `state` is `None` if the promise does not exist.
    Promise {
        completion: MessageId,
        state: Option<StepState>,
    },
    OwnSends {
        agent: AgentRef,
        sends: Vec<AcceptedSend>,
        next: Option<u64>,
    },
    Housekeeping {
        has_expired_ids: bool,
        has_garbage: bool,
        needs_upkeep: bool,
    },
    Partitions(Vec<Reviewed>),
    Finished(Vec<ForgetFinished>),
}

/// The result of sending a lane's first messages.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Numbers of the sends that their receiver's region has accepted.
    pub accepted: Vec<u64>,
    /// The first send that was not accepted.
    pub failed: Option<FailedDelivery>,
}

#[derive(Debug)]
pub struct FailedDelivery {
    pub number: u64,
    /// Time of the turn that made the send, milliseconds since the Unix epoch.
    pub sent_ms: u64,
    /// The same time, or the end of the send's delay. Milliseconds since the Unix epoch.
    pub ready_ms: u64,
    pub error: CallError,
}

/// A decision of an operator, or of the node.
#[derive(Clone, Debug, PartialEq)]
pub enum OperatorCommand {
    SettleDeadLetter(SettleDeadLetter),
    /// Runs a stuck turn again, or ends it with an error.
    SettleStuck {
        agent: AgentRef,
        message_id: MessageId,
        retry: bool,
    },
    CancelSchedule(CancelSchedule),
    /// Stops the message's turn, or removes the message before it has a turn.
    CancelMessage {
        agent: AgentRef,
        message_id: MessageId,
    },
    /// Ends the backoff of a send whose attempt has failed. Changes nothing for any other message.
    RetryNow {
        agent: AgentRef,
        message_id: MessageId,
    },
    /// A step of a shift that leaves the served slots as they are.
    Shift(ShiftStep),
    /// A step of a [`crate::Compaction`]. Refused if that has to stop.
    Compact(CompactRecords),
    /// A step of [`crate::Effect::ExpireTombstones`].
    RemoveTombstones(RemoveChosenTombstones),
    /// The progress of subscriptions' readers. Refused while the leader knows no definitions.
    SavePositions(SavePositions),
    /// Begins the time after which these agents expire. Refused while disks are nearly full.
    MarkIdle(Vec<AgentRef>),
    /// Removes the content of these replies, if their agents were deleted.
    PurgeReplies(Vec<MessageId>),
    /// Deletes some rows that are never read again. Done if none are left.
    CollectGarbage,
}

impl OperatorCommand {
    /// Returns the agent that the command is about.
    pub fn agent(&self) -> Option<&AgentRef> {
        match self {
            Self::SettleDeadLetter(op) => Some(&op.agent),
            Self::CancelSchedule(op) => Some(&op.agent),
            Self::SettleStuck { agent, .. }
            | Self::CancelMessage { agent, .. }
            | Self::RetryNow { agent, .. } => Some(agent),
            Self::Shift(_)
            | Self::Compact(_)
            | Self::RemoveTombstones(_)
            | Self::SavePositions(_)
            | Self::MarkIdle(_)
            | Self::PurgeReplies(_)
            | Self::CollectGarbage => None,
        }
    }
}

/// The parts of the cluster's state on which a leader depends.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The slots that it serves never change during a leadership.
    pub ownership: Arc<Ownership>,
    /// Limits per region apply to each of this many equal parts of all slots. 0: to each region.
    pub limit_units: u32,
    pub settings: ClusterSettings,
    /// The limits of types that do not have the default limits.
    pub limits: BTreeMap<String, TypeLimits>,
    /// The version of each type that should handle new messages: see [`afdg_types::RegionPrograms::current`].
    pub versions: BTreeMap<String, u32>,
    pub format_version: u32,
    pub topics: Arc<Topics>,
    pub definitions: Arc<Definitions>,
    pub holds: Arc<Holds>,
    pub apps: Arc<Apps>,
    /// Once there are rules, each caller gets only a share of the limits.
    pub rules: Arc<AccessRules>,
}

/// The state of this node, and of the disks of the region's other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The node is stopping. Another one takes over.
    pub is_draining: bool,
    /// Turns in progress should end soon, because the next leader lacks their code. Only calls of agents and
    /// read-only calls are admitted.
    pub is_handing_over: bool,
    /// Nothing may be proposed, because all regions take a snapshot. Turns continue on uncommitted effects.
    pub is_paused: bool,
    /// Checkpoints are behind, so rows accumulate in memory.
    pub is_storage_behind: bool,
    /// A lost replica is being replaced somewhere in the cluster, so other work in the background slows down.
    pub is_repairing: bool,
    /// Disks are nearly full. Contains the error for messages that would add data.
    pub disk_full: Option<GridError>,
}

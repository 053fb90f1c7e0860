//! Operations on their way into the log.
//!
//! Operations wait in a fair queue between agent types. There is no timer: while the window is full, operations
//! accumulate, and the next entry contains more of them.
//!
//! The operation of a transaction has to keep its place among those of all its agents. So while one waits, their types share
//! one flow of the queue.

use crate::{
    history::Handled,
    input::Ticket,
    lane::LaneKey,
    leadership::{CommittedPart, CommittedTransaction, Part, Resolution},
    miscount::Miscount,
    now::Now,
    overlay::TurnNumber,
    window::Window,
};
use afdg_region_machine::{
    Command, Op,
    op::{
        CommitTurn, ForgetFinished, ForgetIds, KeepResult, Next, Publication, ReplayRecords, RowChange,
        ScheduleChange, TrimPartition,
    },
    table::{
        fence::Fence, outbox::OutgoingSend, parts::PostponedEffects, replies::TurnReply, schedules::Schedule,
        steps::StepState,
    },
};
use afdg_types::{
    AgentRef, CallError, FairQueue, MessageId, Origin, limits,
    planted::{Bug, planted},
    steps::{PromiseId, StepResult},
    timeline::EVENT_RESULT_BYTES_MAX,
};
use bytes::Bytes;
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// Estimated size of an operation without the parts that can be large.
const OP_BYTES: usize = 128;
/// Estimated size of the rows of a subscription's record, without its request and its names.
const RECORD_BYTES: usize = 256;
/// Maximum number of operations that are attached to another one. Further ones may go into the next entry. Enough for the
/// refusals of all named sends of an agent.
const ATTACHED_MAX: usize = 4 * limits::AGENT_SCHEDULES_MAX;
/// The flow of the types that transactions connect. No type has this name.
const SHARED_FLOW: &str = "/";

pub(crate) struct Entries {
    term: u64,
    next_sequence: u64,
    waiting: FairQueue<Waiting>,
    /// The operations since [`Entries::begin_group`].
    group: Option<Vec<(Op, Then)>>,
    /// The types in the [`SHARED_FLOW`], and the number of waiting operations that connect types.
    shared_types: BTreeSet<String>,
    connecting: usize,
    /// Number of waiting [`Op::KeepId`].
    waiting_keep_ids: usize,
    /// The follow-ups of each entry in flight, oldest entry first.
    in_flight: VecDeque<Vec<Then>>,
    window: Window,
}

struct Waiting {
    op: Op,
    then: Then,
    /// Operations that follow in the same entry.
    attached: Vec<(Op, Then)>,
    /// It waits in the [`SHARED_FLOW`].
    is_shared: bool,
}

/// The leader's next step after an operation is applied.
#[derive(Debug)]
pub(crate) enum Then {
    Nothing,
    TurnCommitted {
        turn: CommittedTurn,
        reply: TurnReply,
    },
    /// The reply follows from the operation's outcome.
    BatchAppended(CommittedTurn),
    TurnSuspended(CommittedTurn),
    /// The call `id` in a transaction gets its answer. `bytes` is the size of its request.
    PartStored {
        agent: AgentRef,
        id: MessageId,
        bytes: usize,
        answer: Result<Bytes, CallError>,
    },
    TransactionCommitted(Box<CommittedTransaction>),
    Resolved(Resolution),
    SendAccepted {
        message_id: MessageId,
        due_ms: Option<u64>,
    },
    AttemptFailed {
        agent: AgentRef,
        handled: Handled,
        failure: TurnReply,
        next: Next,
        bytes: usize,
    },
    /// `blocked` is the lane that waits until its dead letter is committed.
    SendsSettled {
        blocked: Option<LaneKey>,
    },
    LetterSettled {
        agent: AgentRef,
        number: u64,
        ticket: Ticket,
    },
    TurnRecorded {
        turn: TurnNumber,
    },
    PromiseCompleted {
        promise: PromiseId,
        bytes: usize,
    },
    /// `bytes` is the size of the rows that the operation writes again.
    MessagesWoken {
        agent: AgentRef,
        bytes: usize,
        ticket: Option<Ticket>,
    },
    ScheduleFired {
        agent: AgentRef,
        name: String,
        schedule: Schedule,
        now_ms: u64,
    },
    ScheduleCancelled {
        agent: AgentRef,
        name: String,
        ticket: Ticket,
    },
    StuckMarked {
        agent: AgentRef,
        message_id: MessageId,
    },
    IdsForgotten(ForgetIds),
    GarbageCollected,
    FinishedForgotten(ForgetFinished),
    AgentErased,
    /// An operator learns whether nothing more is left to do.
    Purged {
        ticket: Ticket,
    },
    RefusalNoted,
    PartitionTrimmed(TrimPartition),
    Compacted {
        ticket: Ticket,
    },
    Shifted {
        ticket: Ticket,
    },
    DefinitionsFollowed {
        revision: u64,
    },
    UpkeepDone,
    RecordsAccepted(Part),
    PositionsSaved {
        ticket: Ticket,
    },
    MarkedIdle {
        ticket: Ticket,
    },
}

/// A turn whose effects are in the log.
#[derive(Debug)]
pub(crate) struct CommittedTurn {
    pub effects: CommittedEffects,
    pub handled: Handled,
    /// Size of the message's request.
    pub bytes: usize,
    /// Monotonic time at which the turn ended.
    pub ended: Duration,
}

/// The effects of a turn that need the leader once they are committed.
#[derive(Debug)]
pub(crate) struct CommittedEffects {
    pub agent: AgentRef,
    /// 0 for a message that was answered without a turn.
    pub number: TurnNumber,
    /// Receiver and request size of each send.
    pub sends: Vec<(AgentRef, usize)>,
    /// Names of the schedules that the turn has set (`true`) or cancelled (`false`).
    pub schedules: Vec<(String, bool)>,
}

impl Then {
    /// Returns the agent and the request size of the message that is in flight until the operation is applied.
    pub fn message_in_flight(&self) -> Option<(&AgentRef, usize)> {
        match self {
            Self::TurnCommitted { turn, .. } | Self::BatchAppended(turn) | Self::TurnSuspended(turn) => {
                Some((&turn.effects.agent, turn.bytes))
            }
            Self::TransactionCommitted(committed) => {
                Some((&committed.root.effects.agent, committed.root.bytes))
            }
            Self::AttemptFailed { agent, bytes, .. } | Self::PartStored { agent, bytes, .. } => {
                Some((agent, *bytes))
            }
            Self::PromiseCompleted { promise, bytes } => Some((&promise.agent, *bytes)),
            _ => None,
        }
    }

    /// Returns the agent of each turn that is uncommitted until the operation is applied.
    pub fn agents_of_turns(&self) -> impl Iterator<Item = &AgentRef> {
        let has_turn = !matches!(self, Self::PromiseCompleted { .. } | Self::PartStored { .. });
        let parts: &[CommittedPart] = match self {
            Self::TransactionCommitted(committed) => &committed.parts,
            Self::Resolved(resolution) => &resolution.parts,
            _ => &[],
        };
        let own = self.message_in_flight().filter(|_| has_turn).map(|(agent, _)| agent);
        own.into_iter().chain(parts.iter().map(|part| &part.effects.agent))
    }
}

impl Entries {
    pub fn new(term: u64, leadership: u64, now: Now) -> Self {
        Self {
            term,
            next_sequence: Fence::first_of(leadership) + 1,
            waiting: FairQueue::new(
                |waiting| if waiting.is_shared { SHARED_FLOW } else { agent_type_of(&waiting.op) },
                |waiting| {
                    let attached = waiting.attached.iter().map(|(op, then)| bytes_of(op, then));
                    bytes_of(&waiting.op, &waiting.then) + attached.sum::<usize>()
                },
            ),
            group: None,
            shared_types: BTreeSet::new(),
            connecting: 0,
            waiting_keep_ids: 0,
            in_flight: VecDeque::new(),
            window: Window::new(now.elapsed()),
        }
    }

    /// Adds an operation to one of the next entries. Operations on agents of one type keep their order.
    pub fn push(&mut self, op: Op, then: Then) {
        self.waiting_keep_ids += usize::from(matches!(op, Op::KeepId(_)));
        match &mut self.group {
            Some(group) => group.push((op, then)),
            None => self.enqueue(op, then, Vec::new()),
        }
    }

    #[inline]
    fn enqueue(&mut self, op: Op, then: Then, attached: Vec<(Op, Then)>) {
        let is_shared = self.enter_shared_flow(&op);
        self.waiting.push(Waiting { op, then, attached, is_shared });
    }

    /// Returns `true` if a new operation has to wait in the [`SHARED_FLOW`].
    fn enter_shared_flow(&mut self, op: &Op) -> bool {
        if connects_types(op) {
            self.connecting += 1;
            for agent in op.agent().into_iter().chain(op.parts().iter().map(|part| &part.agent)) {
                if self.shared_types.insert(agent.agent_type().to_owned()) {
                    self.move_flow(agent.agent_type(), true);
                }
            }
        }
        self.connecting > 0 && self.shared_types.contains(agent_type_of(op))
    }

    fn leave_shared_flow(&mut self, op: &Op) {
        if connects_types(op) {
            self.connecting -= 1;
            if self.connecting == 0 {
                self.shared_types.clear();
                self.move_flow(SHARED_FLOW, false);
            }
        }
    }

    /// Moves the operations of a flow into the shared one, or back into their types' own.
    fn move_flow(&mut self, name: &str, is_shared: bool) {
        for waiting in self.waiting.take_flow(name) {
            self.waiting.push(Waiting { is_shared, ..waiting });
        }
    }

    /// [`Entries::push`] with an operation that precedes this one in the same entry, and needs no follow-up.
    pub fn push_after(&mut self, first: Option<Op>, op: Op, then: Then) {
        match (first, &mut self.group) {
            (None, _) => self.push(op, then),
            (Some(first), Some(group)) => group.extend([(first, Then::Nothing), (op, then)]),
            (Some(first), None) => self.enqueue(first, Then::Nothing, vec![(op, then)]),
        }
    }

    /// If `is_needed`, the operations until [`Entries::end_group`] go into one entry. They must be on the agents of the
    /// first one.
    pub fn begin_group(&mut self, is_needed: bool) {
        self.group = is_needed.then(Vec::new);
    }

    pub fn end_group(&mut self) {
        let mut ops = self.group.take().into_iter().flatten();
        while let Some((op, then)) = ops.next() {
            self.enqueue(op, then, ops.by_ref().take(ATTACHED_MAX).collect());
        }
    }

    pub fn waiting_keep_ids(&self) -> usize {
        self.waiting_keep_ids
    }

    /// Returns `true` if there may be another entry in flight.
    pub fn may_propose(&self) -> bool {
        self.in_flight.len() < limits::REGION_ENTRIES_IN_FLIGHT_MAX
    }

    /// Returns the next entry, or `None` if there is nothing to propose or no room. Omits operations for which `is_needed`
    /// returns `false`.
    pub fn next(&mut self, mut is_needed: impl FnMut(&Op) -> bool) -> Option<Command> {
        if self.waiting.is_empty() || !self.may_propose() {
            return None;
        }
        let room = self.window.room();
        if room == 0 {
            self.window.record_full();
            return None;
        }
        let most = room.min(self.waiting.len());
        let (mut ops, mut follow_ups, mut bytes) = (Vec::with_capacity(most), Vec::with_capacity(most), 0);
        // The last operation may exceed the target. The entry still fits into a frame.
        while ops.len() < room && bytes < limits::ENTRY_BYTES_TARGET {
            let Some(Waiting { op, then, attached, is_shared }) = self.waiting.pop() else { break };
            if is_shared {
                self.leave_shared_flow(&op);
            }
            let mut add = |op: Op, then: Then| {
                self.waiting_keep_ids -= usize::from(matches!(op, Op::KeepId(_)));
                if is_needed(&op) {
                    bytes += bytes_of(&op, &then);
                    ops.push(op);
                    follow_ups.push(then);
                }
            };
            add(op, then);
            attached.into_iter().for_each(|(op, then)| add(op, then));
        }
        if ops.is_empty() {
            return None;
        }
        self.window.add(ops.len());
        self.in_flight.push_back(follow_ups);
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        Some(Command { term: self.term, sequence, ops })
    }

    /// Removes the oldest entry in flight, and returns its follow-ups.
    pub fn applied(&mut self) -> Vec<Then> {
        let follow_ups = self.in_flight.pop_front().unwrap_or_default();
        self.window.remove(follow_ups.len());
        follow_ups
    }

    pub fn record_wait(&mut self, wait: Duration) {
        self.window.record_wait(wait);
    }

    pub fn adjust_window(&mut self, now: Now) {
        self.window.adjust(now.elapsed());
    }

    /// Returns the follow-ups of all operations that wait or are in flight.
    pub fn follow_ups(&self) -> impl Iterator<Item = &Then> {
        let waiting = self.waiting.iter().flat_map(|waiting| {
            std::iter::once(&waiting.then).chain(waiting.attached.iter().map(|(_, then)| then))
        });
        waiting.chain(self.in_flight.iter().flatten())
    }

    pub fn validate(&self) -> Result<(), Miscount> {
        self.window.validate(self.in_flight.iter().map(Vec::len).sum())
    }
}

/// Returns the agent type whose share of the entries an operation uses. Empty for the region's own operations.
fn agent_type_of(op: &Op) -> &str {
    let agent = match op {
        Op::AcceptRecords(op) | Op::ReplayRecords(ReplayRecords { accept: op, .. }) => {
            op.records.first().map(|record| &record.agent)
        }
        op => op.agent(),
    };
    agent.map_or("", AgentRef::agent_type)
}

/// Returns `true` if the operation is on agents of several types.
fn connects_types(op: &Op) -> bool {
    op.parts().iter().any(|part| part.agent.agent_type() != agent_type_of(op))
        && !planted(Bug::TransactionOvertakes)
}

/// Returns the approximate number of bytes that an operation adds to an entry and to the rows.
fn bytes_of(op: &Op, then: &Then) -> usize {
    let large = match op {
        Op::CommitTurn(op) => turn_bytes(op),
        Op::SuspendTurn(op) => turn_bytes(&op.turn) + op.request.len(),
        Op::CommitTransaction(op) => {
            let listed = op.decision.iter().flat_map(|decision| &decision.participants);
            turn_bytes(&op.turn)
                + listed.map(|(agent, parts)| agent.as_str().len() + 10 * parts.len()).sum::<usize>()
        }
        Op::PrepareTurn(op) => {
            op.part.attempt.root.as_str().len() + op.part.effects.as_deref().map_or(0, postponed_bytes)
        }
        Op::ForgetDecisions(op) => {
            op.attempts.iter().map(|(root, _)| root.as_str().len() + MessageId::BYTES).sum()
        }
        Op::RecordStep(op) => match &op.step.state {
            StepState::Open { .. } => 0,
            StepState::Labelled { label } => label.len(),
            StepState::Done(result) => result_bytes(result.clone()),
            StepState::Failed(error) => result_bytes(Err(error.clone())),
        },
        Op::CompletePromise(op) => result_bytes(op.result.clone()),
        Op::RecordTurn(op) => {
            let chain = op.turn.chain.iter().map(|agent| agent.as_str().len() + size_of::<MessageId>());
            op.turn.request.len() + chain.sum::<usize>()
        }
        Op::Shift(step) => step.bytes(),
        Op::CompactRecords(op) => op.bytes(),
        Op::RemoveChosenTombstones(op) => size_of::<u64>() * op.offsets.len(),
        Op::MarkStuck(op) => op.stuck.calls.bytes(),
        Op::AcceptSend(op) => op.send.request.len(),
        Op::AcceptRecords(op) | Op::ReplayRecords(ReplayRecords { accept: op, .. }) => {
            let records = op.records.iter();
            let sizes = records.map(|one| one.agent.as_str().len() + one.method.len() + one.request.len());
            sizes.sum::<usize>() + op.records.len() * (RECORD_BYTES + op.topic.len())
        }
        Op::FollowDefinitions(op) => 16 * op.subscriptions.len() + 256 * op.indexes.len(),
        Op::MarkIdle(op) => op.agents.iter().map(|agent| OP_BYTES + agent.as_str().len()).sum(),
        Op::EraseAgent(op) => MessageId::BYTES * op.deletion.suspended.len(),
        Op::PurgeReplies(op) => OP_BYTES * op.message_ids.len(),
        Op::SavePositions(op) => 48 * op.positions.len(),
        Op::FailAttempt(op) => op.failure.bytes() + op.run.as_ref().map_or(0, |run| run.calls.bytes()),
        Op::SettleSends(op) => {
            op.accepted.len() * 10 + op.given_up.as_ref().map_or(0, |given_up| given_up.failure.bytes())
        }
        // The operation is small, but writes the schedule's request once per message.
        Op::FireSchedule(op) => match then {
            Then::ScheduleFired { schedule, .. } => {
                op.firings.len() * (128 + schedule.request.len() + schedule.origin.bytes())
            }
            _ => 0,
        },
        Op::RecordFinished(op) => {
            let bodies = op.finished.request.iter().chain(&op.finished.response);
            op.finished.timeline.bytes() + bodies.map(|body| body.len()).sum::<usize>()
        }
        Op::NoteCompletion(op) => op.event.caller.len() + 2 * EVENT_RESULT_BYTES_MAX,
        Op::KeepResult(op) => op.message_ids.len() * (OP_BYTES + result_bytes(op.result.clone())),
        Op::WakeMessages(_) => match then {
            Then::MessagesWoken { bytes, .. } => *bytes,
            _ => 0,
        },
        Op::SettleDeadLetter(_)
        | Op::CancelSchedule(_)
        | Op::KeepId(_)
        | Op::ForgetIds(_)
        | Op::ForgetFinished(_)
        | Op::CollectGarbage(_)
        | Op::ResolveTurns(_)
        | Op::Upkeep(_)
        | Op::Recover(_)
        | Op::Restore(_)
        | Op::TrimPartition(_)
        | Op::RemoveTombstones(_)
        | Op::ReleaseVersion(_) => 0,
    };
    let parts = op.parts().iter().map(|part| {
        let bytes = effect_bytes(&part.changes, &part.sends, &part.schedules, &part.origin);
        part.agent.as_str().len() + part.origin.bytes() + bytes + publication_bytes(&part.publications)
    });
    OP_BYTES + large + parts.sum::<usize>() + op.origin().map_or(0, Origin::bytes)
}

fn turn_bytes(op: &CommitTurn) -> usize {
    effect_bytes(&op.changes, &op.sends, &op.schedules, &op.origin)
        + publication_bytes(&op.publications)
        + op.reply.bytes()
}

fn postponed_bytes(effects: &PostponedEffects) -> usize {
    let PostponedEffects { changes, sends, schedules, records, copies, origin, .. } = effects;
    let others =
        records.iter().map(|record| 64 + record.content.bytes()).chain(copies.iter().map(KeepResult::bytes));
    effect_bytes(changes, sends, schedules, origin) + origin.bytes() + others.sum::<usize>()
}

fn publication_bytes(publications: &[Publication]) -> usize {
    publications.iter().map(|publication| 64 + publication.bytes()).sum()
}

/// Returns the approximate size of a change, without the origin that its row has too.
pub(crate) fn schedule_bytes(change: &ScheduleChange) -> usize {
    match change {
        ScheduleChange::Set(new) => limits::SCHEDULE_CRON_BYTES_MAX + new.request.len(),
        ScheduleChange::Cancel { name } => name.len(),
    }
}

fn effect_bytes(
    changes: &[RowChange],
    sends: &[OutgoingSend],
    schedules: &[ScheduleChange],
    origin: &Origin,
) -> usize {
    let rows = changes.iter().map(|change| match change {
        RowChange::Put { key, value } => key.len() + value.len(),
        RowChange::Delete { key } => key.len(),
        RowChange::DropPrefix { prefix, .. } => prefix.len(),
    });
    let origin = origin.bytes();
    let sends = sends.iter().map(|send| 64 + send.method.len() + send.request.len() + origin);
    let schedules = schedules.iter().map(|change| schedule_bytes(change) + origin);
    rows.chain(sends).chain(schedules).sum()
}

fn result_bytes(result: StepResult) -> usize {
    result.map_or_else(TurnReply::Refused, TurnReply::Response).bytes()
}

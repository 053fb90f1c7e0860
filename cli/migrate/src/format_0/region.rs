//! The commands and rows of a region.
//!
//! Version 1 stores three values that old rows don't contain: when a send became ready, the last message of a schedule,
//! and the time up to which routers' ids are forgotten. A replica that applies a converted entry computes them, and one
//! that converts a row estimates them. Only leaders read these values, so no entry has different effects because of them.

use super::{convert, decode, encode};
use crate::error::Failure;
use afdg_region_machine::{
    self as new,
    op::{
        self, CancelSchedule, CollectGarbage, FireSchedule, KeepId, Next, ScheduleChange, SettleDeadLetter,
        SettleSends,
    },
    table::{
        dead_letters::{self, Side},
        inbox,
        outbox::OutgoingSend,
        recorded_turns,
        replies::TurnReply,
        schedules,
    },
};
use afdg_types::{AgentRef, MessageId, Origin, encoding};
use bytes::Bytes;
use serde::Deserialize;

/// First bytes of the keys of the tables whose values have changed.
const RECORDED_TURNS: u8 = 0x20;
const INBOX: u8 = 0x21;
const DEAD_LETTERS: u8 = 0x24;
const SCHEDULE_PROGRESS: u8 = 0x26;
const GARBAGE: u8 = 0x40;
/// First byte of a recorded turn that is followed by its reentries.
const WITH_REENTRIES: u8 = 2;
/// Time for which a router's id was kept: 15 minutes, and twice the skew of clocks.
const ROUTER_ID_AGE_MS_MAX: u64 = 15 * 60_000 + 2 * 10_000;
/// Number of ids of each kind that one operation forgot.
const FORGET_IDS_PER_OP: usize = 4_096;
const _: () = assert!(FORGET_IDS_PER_OP.is_multiple_of(op::FORGET_IDS_PER_OP));

pub fn convert_row(key: &[u8], value: &Bytes) -> Result<Bytes, Failure> {
    match key.first().copied() {
        Some(RECORDED_TURNS) if value.first() == Some(&WITH_REENTRIES) => {
            let (turn, reentries): (RecordedTurn, _) = encoding::decode(WITH_REENTRIES, "it", value)?;
            encode(&recorded_turns::RecordedTurn { reentries, ..turn.into() })
        }
        Some(RECORDED_TURNS) => convert::<RecordedTurn, recorded_turns::RecordedTurn>(value),
        Some(INBOX) => convert::<AcceptedSend, inbox::AcceptedSend>(value),
        Some(DEAD_LETTERS) => convert::<DeadLetter, dead_letters::DeadLetter>(value),
        Some(SCHEDULE_PROGRESS) => convert::<Progress, schedules::Progress>(value),
        // The value now names a row to delete last, if there is one.
        Some(GARBAGE) if value.is_empty() => encode(&None::<()>),
        _ => Ok(value.clone()),
    }
}

pub fn convert_command(command: &[u8]) -> Result<Bytes, Failure> {
    let (term, sequence, old): (u64, u64, Vec<Op>) = decode(command)?;
    let ops = old.into_iter().flat_map(|old| {
        // The current operation forgets fewer ids.
        let is_forget = matches!(old, Op::ForgetIds { .. });
        std::iter::repeat_n(old.into(), if is_forget { FORGET_IDS_PER_OP / op::FORGET_IDS_PER_OP } else { 1 })
    });
    Ok(new::Command { term, sequence, ops: ops.collect() }.encode()?)
}

#[derive(Deserialize)]
enum Op {
    CommitTurn(CommitTurn),
    RecordTurn { agent: AgentRef, turn: RecordedTurn },
    KeepId(KeepId),
    ForgetIds { now_s: u64 },
    CollectGarbage(CollectGarbage),
    AcceptSend { agent: AgentRef, send: AcceptedSend },
    CommitMessaging(CommitMessaging),
    FailAttempt { agent: AgentRef, message_id: MessageId, failure: TurnReply, next: Next, now_ms: u64 },
    SettleSends(SettleSends),
    SettleDeadLetter(SettleDeadLetter),
    CommitScheduling { messaging: CommitMessaging, schedules: Vec<ScheduleChange> },
    FireSchedule(FireSchedule),
    CancelSchedule(CancelSchedule),
    RecordChainedTurn { agent: AgentRef, turn: RecordedTurn, reentries: Vec<MessageId> },
}

impl From<Op> for new::Op {
    fn from(old: Op) -> Self {
        match old {
            Op::CommitTurn(turn) => Self::CommitTurn(turn.into()),
            Op::CommitMessaging(messaging) => Self::CommitTurn(messaging.into()),
            Op::CommitScheduling { messaging, schedules } => {
                Self::CommitTurn(op::CommitTurn { schedules, ..messaging.into() })
            }
            Op::RecordTurn { agent, turn } => Self::RecordTurn(op::RecordTurn { agent, turn: turn.into() }),
            Op::RecordChainedTurn { agent, turn, reentries } => {
                let turn = recorded_turns::RecordedTurn { reentries, ..turn.into() };
                Self::RecordTurn(op::RecordTurn { agent, turn })
            }
            Op::ForgetIds { now_s } => {
                let routers_until_ms = now_s.saturating_mul(1_000).saturating_sub(ROUTER_ID_AGE_MS_MAX);
                Self::ForgetIds(op::ForgetIds { now_s, routers_until_ms })
            }
            Op::AcceptSend { agent, send } => Self::AcceptSend(op::AcceptSend { agent, send: send.into() }),
            Op::FailAttempt { agent, message_id, failure, next, now_ms } => {
                Self::FailAttempt(op::FailAttempt {
                    agent,
                    message_id,
                    failure,
                    had_turn: true,
                    next,
                    now_ms,
                    run: None,
                })
            }
            Op::KeepId(op) => Self::KeepId(op),
            Op::CollectGarbage(op) => Self::CollectGarbage(op),
            Op::SettleSends(op) => Self::SettleSends(op),
            Op::SettleDeadLetter(op) => Self::SettleDeadLetter(op),
            Op::FireSchedule(op) => Self::FireSchedule(op),
            Op::CancelSchedule(op) => Self::CancelSchedule(op),
        }
    }
}

#[derive(Deserialize)]
struct CommitTurn {
    agent: AgentRef,
    message_id: MessageId,
    digest: u128,
    expires_at_s: u64,
    changes: Vec<RowChange>,
    reply: TurnReply,
    recorded: bool,
}

impl From<CommitTurn> for op::CommitTurn {
    fn from(old: CommitTurn) -> Self {
        Self {
            agent: old.agent,
            message_id: old.message_id,
            digest: old.digest,
            expires_at_s: old.expires_at_s,
            changes: old.changes.into_iter().map(Into::into).collect(),
            reply: old.reply,
            recorded: old.recorded,
            accepted: false,
            sends: Vec::new(),
            schedules: Vec::new(),
            origin: Origin::EMPTY,
            publications: Vec::new(),
        }
    }
}

#[derive(Deserialize)]
struct CommitMessaging {
    turn: CommitTurn,
    accepted: bool,
    sends: Vec<OutgoingSend>,
}

impl From<CommitMessaging> for op::CommitTurn {
    fn from(old: CommitMessaging) -> Self {
        Self { accepted: old.accepted, sends: old.sends, ..old.turn.into() }
    }
}

#[derive(Deserialize)]
enum RowChange {
    Put { key: Bytes, value: Bytes },
    Delete { key: Bytes },
    DropPrefix { prefix: Bytes },
}

impl From<RowChange> for op::RowChange {
    fn from(old: RowChange) -> Self {
        match old {
            RowChange::Put { key, value } => Self::Put { key, value },
            RowChange::Delete { key } => Self::Delete { key },
            RowChange::DropPrefix { prefix } => Self::DropPrefix { prefix, head: None },
        }
    }
}

#[derive(Deserialize)]
struct RecordedTurn {
    message_id: MessageId,
    method: String,
    request: Bytes,
    digest: u128,
    chain: Vec<AgentRef>,
    now_ms: u64,
    seed: u64,
}

impl From<RecordedTurn> for recorded_turns::RecordedTurn {
    fn from(old: RecordedTurn) -> Self {
        Self {
            message_id: old.message_id,
            method: old.method,
            request: old.request,
            digest: old.digest,
            chain: old.chain,
            now_ms: old.now_ms,
            seed: old.seed.into(),
            reentries: Vec::new(),
            stuck: None,
            origin: Origin::EMPTY,
            version: None,
            overlaps: false,
            parent: None,
        }
    }
}

#[derive(Deserialize)]
struct AcceptedSend {
    message_id: MessageId,
    method: String,
    request: Bytes,
    digest: u128,
    sender: Option<AgentRef>,
    accepted_ms: u64,
    due_ms: u64,
    attempts: u32,
    refusals: u32,
    last_failure: Option<TurnReply>,
}

impl From<AcceptedSend> for inbox::AcceptedSend {
    fn from(old: AcceptedSend) -> Self {
        Self {
            message_id: old.message_id,
            method: old.method,
            request: old.request,
            digest: old.digest,
            sender: old.sender,
            accepted_ms: old.accepted_ms,
            // Later than the truth after a failed attempt, so the send never expires early.
            ready_ms: old.accepted_ms.max(old.due_ms),
            due_ms: old.due_ms,
            attempts: old.attempts,
            refusals: old.refusals,
            last_failure: old.last_failure,
            run: None,
            origin: Origin::EMPTY,
        }
    }
}

#[derive(Deserialize)]
struct DeadLetter {
    to: AgentRef,
    side: Side,
    send: AcceptedSend,
    died_ms: u64,
}

impl From<DeadLetter> for dead_letters::DeadLetter {
    fn from(old: DeadLetter) -> Self {
        Self { to: old.to, side: old.side, send: old.send.into(), died_ms: old.died_ms }
    }
}

#[derive(Deserialize)]
struct Progress {
    generation: u64,
    due_ms: u64,
    fired: u64,
}

impl From<Progress> for schedules::Progress {
    fn from(old: Progress) -> Self {
        Self { generation: old.generation, due_ms: old.due_ms, fired: old.fired, last: None }
    }
}

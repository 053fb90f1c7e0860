//! Rows as a backup contains them. A restore moves each row to the region that owns its slot, so the new cluster may have
//! other regions.

use super::{
    ACCEPTED, ACCEPTED_OFFSETS, DEAD_LETTERS, DECISIONS, DEFINITIONS, ENTITIES, EXPIRIES, FENCE, FINISHED,
    FINISHED_BY_ID, FINISHED_BY_TIME, FINISHED_BYTES, GARBAGE, IDLE, IDLE_TYPES, INBOX, INDEX_ENTRIES,
    INDEX_STATES, INHERITED_GAP, LASTING_REPLIES, NUMBERS, NUMBERS_REPLIES, OUTBOX, OWNERSHIP,
    PARTITION_HEADS, PARTS, POSITIONS, PURGE_POSITION, RECORDED_TURNS, REFUSALS, RESTORE,
    ROUTER_IDS_FORGOTTEN, ROUTER_REPLIES, SCHEDULE_PROGRESS, SCHEDULES, STEPS, TOMBSTONES, accepted_offsets,
    dead_letters::{self, DeadLetter},
    decisions::{self, Decision},
    decode_value, decode_with_origin, definitions, entities, finished, garbage, idle,
    inbox::{self, AcceptedSend, Place},
    outbox::{self, OutgoingSend},
    partitions,
    parts::{self, Part},
    positions::{self, Position},
    put_agent,
    recorded_turns::{self, RecordedTurn},
    replies::{self, Reply, TurnReply},
    restore::Gap,
    schedules::{self, Progress, Schedule},
    steps::{self, StepKey, StoredStep},
    take_numbered,
};
use afdg_types::{
    AgentRef, MessageId, Origin, Reason, RowsError, RowsMut, Slot, SubscriptionId,
    planted::{Bug, planted},
    segments::{self, CHUNKS, Extent, SEGMENTS, SegmentId},
    topics::PartitionId,
};
use bytes::Bytes;

/// Returns `true` if backups contain the table of this key. They omit indexes, which a restore creates again, and rows
/// that describe the region itself.
pub fn is_backed_up(key: &[u8]) -> bool {
    match key.first().copied() {
        Some(FENCE | RESTORE | OWNERSHIP | PURGE_POSITION | INHERITED_GAP | NUMBERS_REPLIES) => false,
        Some(ACCEPTED | EXPIRIES | REFUSALS) => false,
        Some(FINISHED_BY_TIME | FINISHED_BY_ID | FINISHED_BYTES | IDLE_TYPES) => false,
        Some(DEFINITIONS | INDEX_STATES | INDEX_ENTRIES) => false,
        Some(LASTING_REPLIES) => !planted(Bug::BackupWithoutReplies),
        _ => true,
    }
}

/// Returns `true` if the key is that of a subscription's accepted offset or position.
pub fn is_of_subscription(key: &[u8]) -> bool {
    matches!(key.first().copied(), Some(ACCEPTED_OFFSETS | POSITIONS))
}

/// Returns `true` if the row needs [`Feature::Erasure`](afdg_types::Feature::Erasure), or has a seed with a secret.
pub fn is_of_erasure_or_secret(row: &BackupRow) -> bool {
    let has_secret = |send: &AcceptedSend| send.run.as_ref().is_some_and(|run| run.seed.has_secret());
    match row {
        BackupRow::Reply { reply, .. } => {
            reply.number > 0 || matches!(reply.reply, TurnReply::Failed { reason: Reason::ReplyErased, .. })
        }
        BackupRow::Garbage { key, .. } => key.get(1) == Some(&FINISHED),
        BackupRow::RecordedTurn { turn, .. } => turn.seed.has_secret(),
        BackupRow::Inbox { send, .. } => has_secret(send),
        BackupRow::DeadLetter { letter, .. } => letter.is_erased() || has_secret(&letter.send),
        _ => false,
    }
}

/// Returns the key prefixes of an agent's entities, unfinished messages and schedules, in order. Without an agent, returns
/// those of all agents.
pub fn agent_prefixes(agent: Option<&AgentRef>) -> Vec<Vec<u8>> {
    let prefix = |table| {
        let mut key = Vec::new();
        match agent {
            Some(agent) => put_agent(table, agent, &mut key),
            None => key.push(table),
        }
        key
    };
    [ENTITIES, RECORDED_TURNS, INBOX, OUTBOX, SCHEDULES, SCHEDULE_PROGRESS, PARTS].map(prefix).into()
}

/// A decoded row of a backup.
#[derive(Debug)]
pub enum BackupRow {
    /// A number that never decreases. Each restored region gets the largest one of all regions in the backup.
    Counter {
        table: u8,
        value: u64,
    },
    /// `key` is relative to the agent.
    Entity {
        agent: AgentRef,
        key: Bytes,
        value: Bytes,
    },
    RecordedTurn {
        agent: AgentRef,
        turn: RecordedTurn,
    },
    Inbox {
        agent: AgentRef,
        number: u64,
        send: AcceptedSend,
    },
    Outbox {
        agent: AgentRef,
        number: u64,
        send: OutgoingSend,
        origin: Origin,
    },
    DeadLetter {
        agent: AgentRef,
        number: u64,
        letter: DeadLetter,
    },
    Schedule {
        agent: AgentRef,
        name: String,
        schedule: Schedule,
    },
    Progress {
        agent: AgentRef,
        name: String,
        progress: Progress,
    },
    Step {
        key: StepKey,
        step: StoredStep,
    },
    Finished {
        key: finished::Key,
        finished: Box<finished::Finished>,
    },
    Idle {
        agent: AgentRef,
        since_ms: u64,
    },
    Part {
        agent: AgentRef,
        number: u64,
        part: Part,
    },
    Decision {
        root: AgentRef,
        decision: Decision,
    },
    Reply {
        id: MessageId,
        reply: Reply,
    },
    Garbage {
        agent: AgentRef,
        key: Bytes,
        value: Bytes,
    },
    /// A row of [`partitions`], of their producers or of their compacted records.
    Partition {
        partition: PartitionId,
        key: Bytes,
        value: Bytes,
    },
    /// A row of [`accepted_offsets`] or of [`positions`].
    Subscription {
        id: SubscriptionId,
        slot: Slot,
        key: Bytes,
        value: Bytes,
    },
    /// Only verifies the segment's chunks. Restoring them creates this row again.
    Segment {
        id: SegmentId,
        extent: Extent,
    },
    /// A part of a segment's file. Chunks must be restored in order.
    Chunk {
        id: SegmentId,
        position: u64,
        bytes: Bytes,
    },
}

impl BackupRow {
    /// Decodes a row from untrusted bytes.
    pub fn decode(key: &Bytes, value: &Bytes) -> Result<Self, RowsError> {
        let malformed = || RowsError(format!("the row {:?} is malformed", key.slice(..key.len().min(64))));
        Ok(match *key.first().ok_or_else(malformed)? {
            table @ (NUMBERS | ROUTER_IDS_FORGOTTEN) => {
                let value = value.as_ref().try_into().ok().map(u64::from_be_bytes);
                // Leaves room for counting on.
                Self::Counter {
                    table,
                    value: value.filter(|value| *value < u64::MAX / 2).ok_or_else(malformed)?,
                }
            }
            ENTITIES => {
                let (agent, relative) = entities::parse(key).ok_or_else(malformed)?;
                Self::Entity { agent, key: key.slice_ref(relative), value: value.clone() }
            }
            RECORDED_TURNS => {
                let (agent, turn) = recorded_turns::read((key.clone(), value.clone()))?;
                Self::RecordedTurn { agent, turn }
            }
            INBOX => {
                let (agent, number) = take_numbered("inbox", key)?;
                Self::Inbox { agent, number, send: inbox::decode(value)? }
            }
            OUTBOX => {
                let (agent, number) = take_numbered("outbox", key)?;
                let (send, origin) = decode_with_origin("outgoing send", value)?;
                Self::Outbox { agent, number, send, origin }
            }
            DEAD_LETTERS => {
                let (agent, number) = take_numbered("dead letter", key)?;
                Self::DeadLetter { agent, number, letter: dead_letters::decode(value)? }
            }
            SCHEDULES => {
                let (agent, name) = schedules::parse(key)?;
                Self::Schedule { agent, name, schedule: schedules::decode(value)? }
            }
            SCHEDULE_PROGRESS => {
                let (agent, name) = schedules::parse(key)?;
                Self::Progress { agent, name, progress: decode_value("schedule's progress", value)? }
            }
            STEPS => {
                let (key, step) = steps::read(key, value)?;
                Self::Step { key, step }
            }
            FINISHED => Self::Finished {
                key: finished::Key::decode(key).ok_or_else(malformed)?,
                finished: Box::new(finished::decode(value)?),
            },
            IDLE => {
                let (agent, since_ms) = idle::decode(key, value).ok_or_else(malformed)?;
                Self::Idle { agent, since_ms }
            }
            PARTS => {
                let (agent, number, part) = parts::read(key, value)?;
                Self::Part { agent, number, part }
            }
            DECISIONS => {
                let (root, decision) = decisions::read(key, value)?;
                Self::Decision { root, decision }
            }
            ROUTER_REPLIES | LASTING_REPLIES => {
                let id = MessageId::from_bytes(&key[1..]).map_err(|_| malformed())?;
                Self::Reply { id, reply: replies::decode(value)? }
            }
            GARBAGE => {
                let agent = garbage::agent_of(key, value)?.ok_or_else(malformed)?;
                Self::Garbage { agent, key: key.clone(), value: value.clone() }
            }
            PARTITION_HEADS..=TOMBSTONES => {
                let partition = partitions::check_row(key, value).ok_or_else(malformed)?;
                Self::Partition { partition, key: key.clone(), value: value.clone() }
            }
            ACCEPTED_OFFSETS | POSITIONS => Self::of_subscription(key, value).ok_or_else(malformed)?,
            SEGMENTS => {
                let (id, extent) = segments::decode(key, value)?;
                Self::Segment { id, extent }
            }
            CHUNKS if !value.is_empty() => {
                let (id, position) = SegmentId::from_key(key).ok_or_else(malformed)?;
                let position = position.try_into().map(u64::from_be_bytes).map_err(|_| malformed())?;
                Self::Chunk { id, position, bytes: value.clone() }
            }
            _ => return Err(malformed()),
        })
    }

    fn of_subscription(key: &Bytes, value: &Bytes) -> Option<Self> {
        let (table, rest) = key.split_first()?;
        let (id, rest) = rest.split_first_chunk()?;
        let slot =
            if *table == POSITIONS { positions::check_key(rest) } else { accepted_offsets::check_key(rest) }?;
        decode_value::<Position>("position", value).ok()?;
        let id = SubscriptionId(u64::from_be_bytes(*id));
        Some(Self::Subscription { id, slot, key: key.clone(), value: value.clone() })
    }

    /// Returns the agent that the row belongs to, if the row names it.
    pub fn agent(&self) -> Option<&AgentRef> {
        match self {
            Self::Counter { .. }
            | Self::Reply { .. }
            | Self::Partition { .. }
            | Self::Subscription { .. }
            | Self::Segment { .. }
            | Self::Chunk { .. } => None,
            Self::Entity { agent, .. }
            | Self::RecordedTurn { agent, .. }
            | Self::Inbox { agent, .. }
            | Self::Outbox { agent, .. }
            | Self::DeadLetter { agent, .. }
            | Self::Schedule { agent, .. }
            | Self::Progress { agent, .. }
            | Self::Step { key: StepKey { agent, .. }, .. }
            | Self::Finished { key: finished::Key { agent, .. }, .. }
            | Self::Idle { agent, .. }
            | Self::Part { agent, .. }
            | Self::Decision { root: agent, .. }
            | Self::Garbage { agent, .. } => Some(agent),
        }
    }

    /// Returns the partition that the row describes, if any.
    pub fn partition(&self) -> Option<PartitionId> {
        if let Self::Segment { id, .. } | Self::Chunk { id, .. } = self {
            return Some(id.partition);
        }
        if let Self::Partition { partition, .. } = self { Some(*partition) } else { None }
    }

    /// Returns the row's slot, or `None` if every region needs the row.
    pub fn slot(&self) -> Option<Slot> {
        match self {
            Self::Reply { reply, .. } => Some(reply.slot),
            Self::Subscription { slot, .. } => Some(*slot),
            row => row.agent().map(Slot::of).or_else(|| Some(row.partition()?.slot)),
        }
    }

    /// Writes the row and its index. Writing the same row again changes nothing.
    ///
    /// Returns `false` for a chunk whose predecessor is missing.
    pub(crate) fn put(self, gap: Gap, rows: &mut dyn RowsMut) -> Result<bool, RowsError> {
        match self {
            Self::Counter { table, value } => {
                // Big-endian bytes have the order of their numbers.
                let value = Bytes::copy_from_slice(&value.to_be_bytes());
                rows.put(vec![table].into(), rows.get(&[table])?.unwrap_or_default().max(value));
            }
            Self::Entity { agent, key, value } => rows.put(entities::key(&agent, &key), value),
            Self::RecordedTurn { agent, turn } => recorded_turns::put(rows, &agent, &turn)?,
            Self::Inbox { agent, number, mut send } => {
                send.ready_ms = gap.skip(send.ready_ms);
                inbox::put(rows, &Place { agent, number }, &send)?;
            }
            Self::Outbox { agent, number, mut send, origin } => {
                send.sent_ms = gap.skip(send.sent_ms);
                outbox::put(rows, &agent, number, &send, &origin)?;
            }
            Self::DeadLetter { agent, number, letter } => dead_letters::put(rows, &agent, number, &letter)?,
            Self::Schedule { agent, name, schedule } => schedules::put(rows, &agent, &name, &schedule)?,
            Self::Progress { agent, name, mut progress } => {
                if let Some(last) = &mut progress.last {
                    last.sent_ms = gap.skip(last.sent_ms);
                }
                schedules::put_progress(rows, &agent, &name, progress)?;
            }
            Self::Reply { id, mut reply } => {
                reply.expires_at_s = reply.expires_at_s.saturating_add(gap.length_ms.div_ceil(1_000));
                replies::adopt(rows, id, reply)?;
            }
            Self::Step { key, step } => steps::put(rows, &key, &step)?,
            Self::Finished { key, finished } => finished::put(rows, &key, &finished)?,
            Self::Idle { agent, since_ms } => idle::put(rows, &agent, gap.skip(since_ms))?,
            Self::Part { agent, number, part } => parts::put(rows, &agent, number, &part)?,
            Self::Decision { root, decision } => decisions::put(rows, &root, &decision)?,
            Self::Garbage { key, value, .. } => rows.put(key, value),
            Self::Partition { key, value, .. } => partitions::restore_row(rows, key, value, gap)?,
            Self::Subscription { id, key, value, .. } => {
                definitions::keep_restored(rows, id)?;
                rows.put(key, value);
            }
            Self::Segment { .. } => {}
            Self::Chunk { id, position, bytes } => return segments::append_at(rows, id, position, bytes),
        }
        Ok(true)
    }
}

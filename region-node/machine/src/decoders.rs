//! Properties of a region's log entries that must hold for arbitrary bytes. Used by property tests
//! (`tests/grid/decoders.rs`) and fuzzers (`tests/fuzz`).

use crate::{
    CallsMade, Command, Op, RegionMachine, Suspended,
    op::{
        AcceptRecords, CollectGarbage, CommitTransaction, CommitTurn, CompactRecords, Content, Counters,
        EraseAgent, Event, FireSchedule, FollowDefinitions, ForgetDecisions, ForgetIds, KeyedEvent,
        MarkStuck, NewSchedule, PartEffects, PrepareTurn, Publication, PurgeReplies, RecordStep, RecordTurn,
        RemoveChosenTombstones, RemoveTombstones, ReplayRecords, ResolveTurns, RowChange, SavePositions,
        ScheduleChange, ShiftStep, SubscribedRecord, SuspendTurn, TrimPartition, Upkeep, WakeMessages,
    },
    table::{
        compacted::CompactedRecord,
        decisions::Decision,
        deletions::Deletion,
        entities,
        fence::Fence,
        ownership,
        partitions::Rollover,
        parts::Part,
        positions::Position,
        recorded_turns::{RecordedTurn, Stuck},
        replies::TurnReply,
        steps::{StepKey, StepState, StoredStep},
    },
    validate,
};
use afdg_agent::row::{Head, Row};
use afdg_records::{BatchBuilder, Producer, Record};
use afdg_types::{
    AgentRef, IndexId, MessageId, Missed, Origin, Reason, RegionId, SLOTS, Slot, SlotRange, SlotSet,
    SubscriptionId, Timing, TopicId, When,
    indexes::Index,
    shift::{Ownership, Transfer},
    steps::{Resumed, promise_step},
    topics::PartitionId,
    transactions::{Age, Attempt, PartId},
    waits::{Awaiting, WAIT_BIT, wait_step},
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Asserts that a machine and a restored copy of it handle any bytes in the same way, and that the rows stay
/// valid.
pub fn command(data: &[u8]) {
    if let Ok(command) = Command::decode(data) {
        let encoded = command.encode();
        let again = encoded.as_ref().ok().and_then(|bytes| Command::decode(bytes).ok());
        assert_eq!(again, Some(command));
    }
    let mut rows = BTreeMap::new();
    let mut machine = RegionMachine::default();
    let first = machine.apply(1, data, &mut rows);
    let mut restored = RegionMachine::default();
    assert_eq!(restored.restore(&rows), Ok(()));
    let mut other_rows = rows.clone();
    // A machine that can't decode an entry stops there. Its rows are unchanged.
    let (second, other) = (machine.apply(1, data, &mut rows), restored.apply(1, data, &mut other_rows));
    assert_eq!((second, &rows), (other, &other_rows));
    if first.is_ok() {
        assert_eq!(validate(&rows), Ok(()));
    }
}

pub fn commands() -> Vec<Vec<u8>> {
    let Ok(agent) = "bank.v1.Account/alice".parse::<AgentRef>() else { return Vec::new() };
    let turn = CommitTurn {
        message_id: MessageId::from_idempotency_key(&agent, "key"),
        agent,
        digest: 7,
        expires_at_s: 9,
        changes: vec![
            RowChange::Put { key: Bytes::from("key"), value: Bytes::from("value") },
            RowChange::Delete { key: Bytes::from("other") },
            RowChange::DropPrefix { prefix: Bytes::from("pre"), head: Some(Bytes::from("h")) },
        ],
        reply: TurnReply::Response(Bytes::from("reply")),
        recorded: false,
        accepted: false,
        sends: Vec::new(),
        schedules: Vec::new(),
        origin: Origin::EMPTY,
        publications: Vec::new(),
    };
    let schedule = NewSchedule {
        name: "rent".to_owned(),
        when: When { timing: Timing::Every { period_ms: 1_000 }, start_ms: None, until_ms: None },
        missed: Missed::All,
        to: turn.agent.clone(),
        method: "Do".to_owned(),
        request: Bytes::from("request"),
        first_due_ms: 5,
        set_ms: 4,
    };
    let fire = FireSchedule {
        agent: turn.agent.clone(),
        name: "rent".to_owned(),
        generation: 0,
        due_ms: 5,
        firings: vec![5, 6],
        next_due_ms: Some(7),
        now_ms: 6,
    };
    let scheduling = CommitTurn {
        message_id: MessageId::from_idempotency_key(&turn.agent, "other"),
        schedules: vec![ScheduleChange::Set(schedule), ScheduleChange::Cancel { name: "x".to_owned() }],
        ..turn.clone()
    };
    let recorded = RecordedTurn {
        message_id: MessageId::from_idempotency_key(&turn.agent, "recorded"),
        method: "Do".to_owned(),
        request: Bytes::from("request"),
        digest: 7,
        chain: vec![turn.agent.clone()],
        now_ms: 6,
        seed: afdg_types::Seed::with_secret(8, 9),
        reentries: vec![turn.message_id],
        stuck: None,
        origin: Origin::EMPTY,
        version: None,
        overlaps: false,
        parent: None,
    };
    let record = RecordTurn { agent: turn.agent.clone(), turn: recorded };
    let stuck = Stuck {
        reason: Reason::HandlerPanicked,
        error: "why".to_owned(),
        since_ms: 6,
        calls: CallsMade::unknown(),
    };
    let mark = MarkStuck { agent: turn.agent.clone(), message_id: record.turn.message_id, stuck };
    let ops = vec![
        Op::RecordTurn(record),
        Op::MarkStuck(mark),
        Op::CommitTurn(turn),
        Op::CommitTurn(scheduling),
        Op::FireSchedule(fire),
        Op::ForgetIds(ForgetIds { now_s: 100, routers_until_ms: 1_000 }),
        Op::CollectGarbage(CollectGarbage {}),
    ];
    let command = Command { term: 1, sequence: 1, ops };
    let (with_definitions, with_wait) = (with_definitions(command.clone()), with_wait(command.clone()));
    let mut with_origins = command.clone();
    let origin = Origin::new(Some("cert:ann".into()), [("a".into(), "b".into())].into()).unwrap_or_default();
    with_origins.ops.iter_mut().filter_map(Op::origin_mut).for_each(|field| *field = origin.clone());
    let mut with_records = command.clone();
    let partition = PartitionId { slot: Slot(1), topic: TopicId(2), index: 3 };
    let event = Event { time_ms: 4, message: "m.M".into(), value: "value".into() };
    let mut batch = BatchBuilder::default();
    batch.push(&Record::default());
    let batch = batch.finish(Some(Producer { id: 1, epoch: 2, sequence: 3 }));
    let contents =
        batch.map(|batch| Content::Batch { batch: batch.bytes().clone(), bytes_max: Some(9) }).into_iter();
    for (turn, content) in
        with_records.ops.iter_mut().filter_map(Op::turn_mut).zip(contents.chain([Content::Event(event)]))
    {
        turn.publications.push(Publication {
            partition,
            rollover: Rollover { now_ms: 5, after_bytes: 6, after_ms: None },
            content,
        });
    }
    let mut with_compaction = with_records.clone();
    with_records.ops.push(Op::TrimPartition(TrimPartition { partition, keep_from: Some(1) }));
    let records = vec![(0, CompactedRecord { key: Some("key".into()), ..CompactedRecord::default() })];
    with_compaction.ops.extend([
        Op::CompactRecords(CompactRecords { partition, offsets: 0..1, records, now_ms: 6 }),
        Op::RemoveTombstones(RemoveTombstones { partition, until_ms: 6 }),
        Op::RemoveChosenTombstones(RemoveChosenTombstones { partition, offsets: vec![0] }),
    ]);
    [
        with_transaction(with_records.clone()),
        command,
        with_origins,
        with_records,
        with_compaction,
        with_definitions,
        with_wait,
    ]
    .iter()
    .flat_map(Command::encode)
    .map(|bytes| bytes.to_vec())
    .collect()
}

/// Suspends and wakes a message, and gives the command's recorded turn a promise with a label and a wait.
fn with_wait(mut command: Command) -> Command {
    let (Some(Op::RecordTurn(record)), Some(turn)) =
        (command.ops.first(), command.ops.iter().find_map(Op::turn))
    else {
        return command;
    };
    let (agent, message_id) = (record.agent.clone(), record.turn.message_id);
    let waiting = MessageId::from_idempotency_key(&agent, "waiting");
    let turn = CommitTurn { message_id: waiting, ..turn.clone() };
    let step = |name, state| {
        let key = StepKey { agent: agent.clone(), message_id, name };
        Op::RecordStep(RecordStep { key, step: StoredStep { course: 1, digest: 7, state } })
    };
    let suspended = Suspended {
        count: 1,
        version: None,
        chain: Vec::new(),
        reentries: Vec::new(),
        next_ordinal: 0,
        inherited: None,
        journal: Bytes::from("journal"),
        awaiting: Some(Awaiting {
            number: 0,
            promises: vec![0],
            names: vec!["name".to_owned()],
            until_ms: 9,
        }),
        timeline: Default::default(),
    };
    let method = Resumed { method: "Do", is_call: true }.to_string();
    let request = suspended.encode().unwrap_or_default();
    let suspend = SuspendTurn { turn, method, request, promise: WAIT_BIT, timeout_ms: 3, now_ms: 6 };
    // The steps come last. A damaged turn after them could delete their record, which no leader proposes.
    command.ops.extend([
        Op::SuspendTurn(Box::new(suspend)),
        Op::WakeMessages(WakeMessages { agent: agent.clone(), message_ids: vec![waiting], now_ms: 5 }),
        step(promise_step(0), StepState::Labelled { label: "label".to_owned() }),
        step(wait_step(0), StepState::Open { until_ms: Some(9) }),
    ]);
    command
}

/// Makes the command's first turn the root of a transaction, and adds the other operations of that.
fn with_transaction(mut command: Command) -> Command {
    let turn = command.ops.iter_mut().find_map(Op::turn_mut).cloned();
    let (Some(turn), Ok(agent)) = (turn, "t.T/other".parse::<AgentRef>()) else { return command };
    let (id, root) = (turn.message_id, turn.agent.clone());
    let attempt = Attempt { id, root: root.clone(), age: Age { since_ms: 5, message_id: id } };
    let parts = vec![PartEffects { changes: turn.changes.clone(), ..PartEffects::none(agent.clone()) }];
    let decision = Some(Decision { attempt: id, participants: vec![(agent.clone(), vec![PartId(1)])] });
    command.ops = vec![
        Op::CommitTransaction(Box::new(CommitTransaction { turn, parts: parts.clone(), decision })),
        Op::ResolveTurns(ResolveTurns { agent: agent.clone(), stored: 1, parts }),
        Op::ForgetDecisions(ForgetDecisions { attempts: vec![(root.clone(), id)] }),
        Op::EraseAgent(EraseAgent {
            agent: root,
            deletion: Deletion { by: Some(id), suspended: vec![id] },
            expires_at_s: 9,
        }),
        Op::PurgeReplies(PurgeReplies { message_ids: vec![id] }),
        Op::PrepareTurn(PrepareTurn {
            agent,
            number: 0,
            part: Part { attempt, id: PartId(1), effects: None },
        }),
    ];
    command
}

/// Makes the command's turns change an indexed entity, and adds the operations of subscriptions.
fn with_definitions(mut command: Command) -> Command {
    let Some(agent) = command.ops.iter().find_map(Op::agent).cloned() else { return command };
    let (subscription, partition) =
        (SubscriptionId(1), PartitionId { slot: Slot(1), topic: TopicId(2), index: 3 });
    for (turn, number) in command.ops.iter_mut().filter_map(Op::turn_mut).zip(0..) {
        // The entity `e` gets the item `{"f": number}`.
        let head = Head { length: 1, tail: vec![vec![0x81, 0xa1, b'f', number].into()], ..Head::default() };
        turn.changes
            .push(RowChange::Put { key: Bytes::from_static(b"\x01e\x00"), value: Row::Head(head).encode() });
        let event = KeyedEvent { time_ms: 4, key: "key".into(), message: "m.M".into(), value: None };
        let rollover = Rollover { now_ms: 5, after_bytes: 6, after_ms: None };
        turn.publications.push(Publication { partition, rollover, content: Content::KeyedEvent(event) });
    }
    let index = Index { agent_type: agent.agent_type().into(), entity: "e".into(), fields: vec!["f".into()] };
    let follow = FollowDefinitions {
        revision: 2,
        subscriptions: [(subscription, 1)].into(),
        indexes: [(IndexId(2), index)].into(),
    };
    let record = SubscribedRecord {
        offset: 4,
        time_ms: 5,
        message_id: MessageId::from_idempotency_key(&agent, "record"),
        agent,
        method: "Do".to_owned(),
        request: Bytes::from("request"),
    };
    let (topic, records) = ("topic".to_owned(), vec![record]);
    let positions = vec![(partition, subscription, Position { generation: 1, offset: 5 })];
    command.ops.insert(0, Op::FollowDefinitions(follow));
    let accept = AcceptRecords { subscription, generation: 1, topic, partition, now_ms: 6, records };
    command.ops.extend([
        Op::Upkeep(Upkeep),
        Op::AcceptRecords(accept.clone()),
        Op::ReplayRecords(ReplayRecords { accept, until: 5 }),
        Op::SavePositions(SavePositions { positions }),
        Op::MarkIdle(crate::op::MarkIdle { agents: Vec::from_iter("t.T/a".parse()), now_ms: 5 }),
    ]);
    command
}

/// Asserts that no step from another region stops an idle, a receiving or a sealed region, or gives a slot two roles.
pub fn shift_step(data: &[u8]) {
    let Ok(step) = ShiftStep::decode(data) else { return };
    let again = step.encode().ok().and_then(|bytes| ShiftStep::decode(&bytes).ok());
    assert_eq!(again.as_ref(), Some(&step));
    // Only the first operation of a leadership may change the served slots.
    let command = Command { term: 1, sequence: Fence::first_of(1), ops: vec![Op::Shift(step)] };
    let Ok(entry) = command.encode() else { return };
    for before in example_ownerships() {
        let (mut rows, mut machine) = (BTreeMap::new(), RegionMachine::default());
        assert_eq!(ownership::put(&mut rows, &before), Ok(()));
        assert_eq!(machine.restore(&rows), Ok(()));
        let outcome = machine.apply(1, &entry, &mut rows);
        assert!(outcome.is_ok(), "{outcome:?}");
        assert_eq!(validate(&rows), Ok(()));
        let after = machine.ownership();
        assert!(after.is_some_and(|after| has_disjoint_slots(after)), "{after:?}");
    }
}

fn has_disjoint_slots(ownership: &Ownership) -> bool {
    let mut sets: Vec<&SlotSet> = ownership.held.values().chain([&ownership.leftover]).collect();
    if let Some(Transfer::Receiving { slots, .. }) = &ownership.transfer {
        sets.push(slots);
    }
    let all = sets.iter().fold(SlotSet::default(), |all, some| all.union(some));
    all.len() == sets.iter().map(|some| some.len()).sum::<usize>()
}

/// Returns steps that each change one of the regions of [`shift_step`].
pub fn shift_steps() -> Vec<Vec<u8>> {
    let Ok(agent) = "bank.v1.Account/alice".parse::<AgentRef>() else { return Vec::new() };
    let key = entities::key(&agent, b"key");
    let rows = vec![(key.clone(), Some(Bytes::from("value"))), (key, None)];
    let steps = [
        ShiftStep::Follow { slots: slots(0, 4), settled: 1 },
        ShiftStep::Expect { number: 2, attempt: 7, slots: slots(30, 39).union(&slots(50, 59)) },
        ShiftStep::Fill { number: 1, attempt: 7, piece: 0, rows },
        ShiftStep::Seal { number: 2, slots: slots(5, 9), to: RegionId(2) },
        ShiftStep::Adopt { number: 1, attempt: 7, pieces: 0, counters: Counters::default() },
        ShiftStep::Refuse { number: 1 },
        ShiftStep::Reopen { number: 1 },
        ShiftStep::Purge,
    ];
    steps.iter().flat_map(ShiftStep::encode).map(|bytes| bytes.to_vec()).collect()
}

/// Asserts that any stored list of slots has only valid ranges, and serves exactly the slots that it says.
pub fn ownership_row(data: &[u8]) {
    let Ok(decoded) = ownership::decode(data) else { return };
    for set in decoded.held.values().chain([&decoded.leftover]) {
        assert_eq!(set.len() + set.complement().len(), usize::from(SLOTS), "{set}");
    }
    let served = decoded.slots();
    for slot in decoded.held_slots().ranges().iter().flat_map(|range| [range.first, range.last]) {
        assert_eq!(decoded.check(RegionId(1), slot).is_ok(), served.contains(slot), "{slot} of {decoded:?}");
    }
    let mut rows = BTreeMap::new();
    assert_eq!(ownership::put(&mut rows, &decoded), Ok(()));
    assert_eq!(ownership::get(&rows), Ok(Some(decoded)));
}

pub fn ownership_rows() -> Vec<Vec<u8>> {
    let row = |example: &Ownership| {
        let mut rows: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        ownership::put(&mut rows, example).ok()?;
        rows.get(ownership::KEY).map(|value| value.to_vec())
    };
    example_ownerships().iter().filter_map(row).collect()
}

/// Returns the ownerships of an idle, a receiving and a sealed region.
fn example_ownerships() -> [Ownership; 3] {
    let receiving = Transfer::Receiving { slots: slots(20, SLOTS - 1), attempt: 7, pieces: 0, bytes: 0 };
    let sealed = Transfer::Sealed { slots: slots(5, 9), to: RegionId(2) };
    [None, Some(receiving), Some(sealed)].map(|transfer| Ownership {
        last_shift: 1,
        transfer,
        leftover: slots(10, 19),
        ..Ownership::of(slots(0, 9))
    })
}

fn slots(first: u16, last: u16) -> SlotSet {
    SlotRange { first: Slot(first), last: Slot(last) }.into()
}

pub fn entity_key(data: &[u8]) {
    if let Some((agent, own)) = entities::parse(data) {
        assert_eq!(entities::key(&agent, own), data);
    }
}

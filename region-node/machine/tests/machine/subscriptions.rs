//! Accepted records and positions across generations, shifts and restores. Add new frozen bytes, but never edit existing ones.

use crate::{
    cluster::{DONE, MORE, apply, backup, finish_upkeep, restore, shift, step, with_slots},
    frozen_bytes::{alice, is_row, op_is},
    partitions::PARTITION,
    region::{Region, agent, id, number_of},
    script::commit,
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{
        AcceptRecords, CommitTurn, FollowDefinitions, ReplayRecords, SavePositions, ShiftStep,
        SubscribedRecord, UPKEEP_ROWS_PER_OP,
    },
    table::{
        backup_row::{BackupRow, is_of_subscription},
        definitions, inbox,
        owned_rows::slot_of,
        positions::{self, Position},
    },
};
use afdg_types::{
    AgentRef, RegionId, Slot, SlotRange, SlotSet, SubscriptionId, subscriptions::record_metadata,
};
use std::collections::BTreeMap;

const ACCEPTED_OFFSETS: u8 = 0x28;
const POSITIONS: u8 = 0x29;
const ID: SubscriptionId = SubscriptionId(3);

/// `subscriptions` are ids with their generations.
fn follow(revision: u64, subscriptions: &[(u64, u64)]) -> Op {
    let subscriptions =
        subscriptions.iter().map(|(id, generation)| (SubscriptionId(*id), *generation)).collect();
    Op::FollowDefinitions(FollowDefinitions { revision, subscriptions, indexes: BTreeMap::new() })
}

fn record(offset: u64, agent: AgentRef, message: u64) -> SubscribedRecord {
    SubscribedRecord {
        offset,
        time_ms: -1,
        agent,
        message_id: id(message),
        method: "On".into(),
        request: "r".into(),
    }
}

fn accept(generation: u64, records: Vec<SubscribedRecord>) -> AcceptRecords {
    AcceptRecords {
        subscription: ID,
        generation,
        topic: "t".into(),
        partition: PARTITION,
        now_ms: 9,
        records,
    }
}

/// Delivers records, each with an offset, an agent's key and a message. Returns the new messages, or the refusal.
fn deliver(region: &mut Region, generation: u64, records: &[(u64, &str, u64)]) -> String {
    let records =
        records.iter().map(|(offset, key, message)| record(*offset, agent(key), *message)).collect();
    match apply(region, Op::AcceptRecords(accept(generation, records))) {
        OpOutcome::RecordsAccepted { sends } => {
            format!("{:?}", sends.iter().map(|(_, send)| number_of(send.message_id)).collect::<Vec<_>>())
        }
        refusal => format!("{refusal:?}"),
    }
}

fn save_op(generation: u64, offset: u64) -> Op {
    Op::SavePositions(SavePositions { positions: vec![(PARTITION, ID, Position { generation, offset })] })
}

/// Saves a position, and returns the generation and the offset that are stored afterwards.
fn save(region: &mut Region, generation: u64, offset: u64) -> Option<(u64, u64)> {
    assert_eq!(apply(region, save_op(generation, offset)), DONE);
    positions::get(&region.rows, PARTITION, ID).unwrap().map(|stored| (stored.generation, stored.offset))
}

fn only(slot: Slot) -> SlotSet {
    SlotRange { first: slot, last: slot }.into()
}

/// Returns a region with all slots that has accepted the offset 5 for the agent `a`, and has the position 6.
fn subscribed() -> Region {
    let mut region = with_slots(SlotSet::all());
    assert_eq!(apply(&mut region, follow(3, &[(3, 3)])), DONE);
    assert_eq!(deliver(&mut region, 3, &[(5, "a", 1)]), "[1]");
    assert_eq!(save(&mut region, 3, 6), Some((3, 6)));
    region
}

fn progress_rows(region: &Region) -> [usize; 2] {
    [ACCEPTED_OFFSETS, POSITIONS].map(|table| region.rows_of_table(table))
}

#[test]
fn a_record_becomes_a_send_of_its_partition() {
    let sends = inbox::all(&subscribed().rows).unwrap();
    let [(receiver, send)] = &sends[..] else { panic!("{sends:?}") };
    assert_eq!((receiver, send.method.as_str(), send.ready_ms), (&agent("a"), "On", 9));
    assert_eq!(send.sender, Some(PARTITION.agent().unwrap()));
    assert_eq!(send.origin.metadata(), &record_metadata("t", 1, 5, -1));
}

#[test]
fn each_slot_accepts_an_offset_once_per_partition() {
    let mut region = subscribed();
    let repeated = [(4, "b", 2), (5, "a", 3), (5, "{a}x", 4), (6, "a", 5), (6, "a", 6)];
    assert_eq!(deliver(&mut region, 3, &repeated), "[2, 5]");
    let mut other = accept(3, vec![record(0, agent("a"), 7)]);
    other.partition.index = 2;
    apply(&mut region, Op::AcceptRecords(other));
    let waiting = inbox::of_agent(&region.rows, &agent("a"), 9).unwrap();
    assert_eq!(Vec::from_iter(waiting.iter().map(|send| number_of(send.message_id))), [1, 5, 7]);
}

#[test]
fn a_known_id_is_dropped_and_its_offset_counts() {
    let mut region = subscribed();
    assert_eq!(deliver(&mut region, 3, &[(6, "a", 1), (7, "a", 2), (8, "a", 2)]), "[2]");
    apply(&mut region, Op::CommitTurn(CommitTurn { accepted: true, ..commit(agent("a"), 1) }));
    assert_eq!(deliver(&mut region, 3, &[(9, "a", 1)]), "[]");
    assert_eq!(deliver(&mut region, 3, &[(9, "a", 3)]), "[]");
}

#[test]
fn only_the_current_generation_counts() {
    assert_eq!(deliver(&mut Region::default(), 3, &[(0, "a", 1)]), "OtherGeneration");
    let mut region = subscribed();
    assert_eq!(deliver(&mut region, 4, &[(0, "a", 2)]), "OtherGeneration");
    assert_eq!([save(&mut region, 4, 9), save(&mut region, 3, 2)], [Some((3, 6)); 2]);
    apply(&mut region, follow(4, &[(3, 4)]));
    apply(&mut region, follow(3, &[(3, 3)]));
    assert_eq!(definitions::revision(&region.rows), Ok(4));
    assert_eq!(deliver(&mut region, 3, &[(6, "a", 2)]), "OtherGeneration");
    assert_eq!(deliver(&mut region, 4, &[(0, "a", 2)]), "[2]");
    assert_eq!([save(&mut region, 4, 1), save(&mut region, 3, 9)], [Some((4, 1)); 2]);
}

#[test]
fn a_catalog_that_has_lost_a_seek_delivers_nothing_until_the_next_one() {
    let mut region = subscribed();
    apply(&mut region, follow(4, &[(3, 4)]));
    apply(&mut region, follow(9, &[(3, 3)]));
    assert_eq!(deliver(&mut region, 3, &[(0, "b", 2)]), "OtherGeneration");
    apply(&mut region, follow(10, &[(3, 10)]));
    assert_eq!(deliver(&mut region, 10, &[(0, "b", 2)]), "[2]");
}

#[test]
fn offsets_and_positions_shift_with_their_slots() {
    let (mut source, mut target) = (subscribed(), with_slots(SlotSet::default()));
    shift(&mut source, &mut target, &only(Slot::of(&agent("a"))).union(&only(PARTITION.slot)), 9);
    assert_eq!(deliver(&mut source, 3, &[(6, "b", 2), (7, "a", 3)]), "NotOwned");
    assert_eq!((save(&mut source, 3, 8), progress_rows(&source)), (None, [0, 0]));

    assert_eq!(apply(&mut target, follow(2, &[])), DONE, "the subscription is unknown, not deleted");
    apply(&mut target, follow(3, &[(3, 3)]));
    assert_eq!(deliver(&mut target, 3, &[(5, "a", 2), (7, "a", 3)]), "[3]");
    assert_eq!(save(&mut target, 3, 1), Some((3, 6)));
}

#[test]
fn an_outdated_copy_does_not_overwrite_a_shifted_generation() {
    let (mut source, mut target) = (subscribed(), with_slots(SlotSet::default()));
    apply(&mut target, follow(3, &[(3, 3)]));
    apply(&mut source, follow(4, &[(3, 4)]));
    deliver(&mut source, 4, &[(0, "a", 2)]);
    save(&mut source, 4, 1);
    shift(&mut source, &mut target, &SlotSet::all(), 9);
    assert_eq!(deliver(&mut target, 3, &[(6, "b", 3), (7, "a", 4)]), "OtherGeneration");
    assert_eq!((save(&mut target, 3, 8), progress_rows(&target)), (Some((4, 1)), [1, 1]));
}

#[test]
fn the_rows_of_a_deleted_subscription_are_removed_in_bounded_steps() {
    let mut region = subscribed();
    apply(&mut region, follow(4, &[(2, 3), (3, 3), (4, 3)]));
    for (subscription, messages) in [(2, 10..11), (3, 100..1_400), (4, 20..21)] {
        let records = messages.map(|number| record(number, agent(&number.to_string()), number)).collect();
        let subscription = SubscriptionId(subscription);
        apply(&mut region, Op::AcceptRecords(AcceptRecords { subscription, ..accept(3, records) }));
    }
    assert!(region.rows_of_table(ACCEPTED_OFFSETS) > UPKEEP_ROWS_PER_OP + 2);
    assert_eq!(apply(&mut region, follow(5, &[(2, 3), (4, 3)])), MORE);
    assert_eq!((finish_upkeep(&mut region), progress_rows(&region)), (2, [2, 0]));
}

#[test]
fn obsolete_rows_are_removed_only_while_their_slots_are_served() {
    let (mut source, mut target) = (subscribed(), with_slots(SlotSet::default()));
    step(&mut source, ShiftStep::Seal { number: 1, slots: only(PARTITION.slot), to: RegionId(2) });
    apply(&mut source, follow(4, &[]));
    assert_eq!((finish_upkeep(&mut source), progress_rows(&source)), (1, [0, 1]));
    step(&mut source, ShiftStep::Reopen { number: 1 });
    assert_eq!(definitions::needs_upkeep(&source.rows), Ok(true));

    assert_eq!(apply(&mut target, follow(4, &[])), DONE);
    shift(&mut source, &mut target, &SlotSet::all(), 9);
    assert_eq!((finish_upkeep(&mut target), progress_rows(&target)), (1, [0, 0]));
}

#[test]
fn copies_from_before_a_restore_delete_no_restored_rows() {
    let (rows, mut region) = (backup(&subscribed()), Region::default());
    apply(&mut region, follow(7, &[(7, 7)]));
    restore(&mut region, &rows, 1);
    assert_eq!(apply(&mut region, follow(8, &[])), DONE);
    assert_eq!(apply(&mut region, follow(9, &[(3, 3)])), DONE);
    assert_eq!(deliver(&mut region, 3, &[(5, "a", 2), (6, "a", 3)]), "[3]");
    assert_eq!(save(&mut region, 3, 1), Some((3, 6)));
    apply(&mut region, follow(10, &[]));
    assert_eq!((finish_upkeep(&mut region), progress_rows(&region)), (1, [0, 0]));
}

#[test]
fn malformed_rows_of_a_backup_are_refused() {
    let rows: Vec<_> = backup(&subscribed()).into_iter().filter(|(key, _)| is_of_subscription(key)).collect();
    assert_eq!(rows.len(), 2);
    for (key, value) in rows {
        assert_eq!(BackupRow::decode(&key, &value).unwrap().slot(), slot_of(&key, &value));
        let mut without_slot = key.to_vec();
        without_slot[9] = 0xff;
        assert!(BackupRow::decode(&without_slot.into(), &value).is_err());
        assert!(BackupRow::decode(&key.slice(..key.len() - 1), &value).is_err());
        assert!(BackupRow::decode(&key, &value.slice(..2)).is_err());
    }
}

#[test]
fn the_bytes_are_frozen() {
    let record_bytes = "05 01 05742e542f61 00000000000180008000000000000000 024f6e 0172";
    for (op, bytes) in [
        (follow(5, &[(3, 4)]), "16 05 010304 00".to_owned()),
        (
            Op::AcceptRecords(accept(4, vec![record(5, agent("a"), 1)])),
            format!("18 03 04 0174 040201 09 01 {record_bytes}"),
        ),
        (save_op(4, 6), "19 01 040201 03 0406".to_owned()),
    ] {
        op_is(op, &format!("0103ac0201 {bytes}"));
    }
    let replay =
        Op::ReplayRecords(ReplayRecords { accept: accept(4, vec![record(5, agent("a"), 1)]), until: 6 });
    op_is(replay, &format!("0103ac0201 1c 03 04 0174 040201 09 01 {record_bytes} 06"));
    let mut region = Region::default();
    apply(&mut region, follow(5, &[(3, 4)]));
    apply(&mut region, Op::AcceptRecords(accept(4, vec![record(5, alice(), 1)])));
    apply(&mut region, save_op(4, 7));
    is_row(&region.rows, 0x07, "07", "01 05 010304 00");
    is_row(&region.rows, ACCEPTED_OFFSETS, "28 0000000000000003 3cf4 00000001", "01 0406");
    is_row(&region.rows, POSITIONS, "29 0000000000000003 0004 0000000000000002 00000001", "01 0407");

    let mut restored = Region::default();
    restore(&mut restored, &backup(&region), 9);
    is_row(&restored.rows, 0x07, "07", "01 00 00 0103");
}

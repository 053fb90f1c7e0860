//! The steps of a restore, repeated and out of order.

use crate::{
    frozen_bytes::{alice, hex, lasting_id, op_is, response, turn},
    region::{Region, Table},
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{
        CommitTurn, Restore,
        RestoreStep::{self, Begin, Finish, Put},
        RowChange,
    },
    table::{backup_row::is_backed_up, fence, replies, restore::Gap},
};
use afdg_types::{
    MessageId, Slot, TopicId,
    segments::{self, Extent, SegmentId},
    topics::PartitionId,
};

const GAP: Gap = Gap { start_ms: 5, length_ms: 3_000 };

fn step(backup: &str, step: RestoreStep) -> Op {
    Op::Restore(Restore { backup: backup.to_owned(), step })
}

/// Returns `false` if the operation is a step that is refused.
fn apply(region: &mut Region, op: Op) -> bool {
    let sequence = fence::get(&region.rows).unwrap().next_in(1);
    region.apply_ops(1, sequence, vec![op]) != [OpOutcome::NotRestored]
}

fn write(message_id: MessageId, value: &'static str) -> Op {
    let changes = vec![RowChange::Put { key: "k".into(), value: value.into() }];
    Op::CommitTurn(CommitTurn { message_id, ..turn(response(), changes) })
}

fn put(rows: &Table) -> RestoreStep {
    Put(rows.clone().into_iter().filter(|(key, _)| is_backed_up(key)).collect())
}

#[test]
fn rows_are_restored_only_between_the_first_and_the_last_step() {
    let (mut old, mut new) = (Region::default(), Region::default());
    apply(&mut old, write(lasting_id(), "old"));
    assert!(!apply(&mut old, step("a", Begin(GAP))));
    assert!(!apply(&mut new, step("a", put(&old.rows))));
    for repeated in [Begin(GAP), put(&old.rows), Begin(Gap::default()), put(&old.rows)] {
        assert!(apply(&mut new, step("a", repeated)));
    }
    assert!(!apply(&mut new, step("b", Finish)));
    assert!(!apply(&mut new, step("a", Put(vec![("junk".into(), "junk".into())]))));
    assert!(apply(&mut new, step("a", Finish)));
    assert_eq!(new.row(&alice(), "k"), Some("old".into()));
    let expiry = |region: &Region| replies::get(&region.rows, lasting_id()).unwrap().unwrap().expires_at_s;
    assert_eq!(expiry(&new), expiry(&old) + 3);

    apply(&mut new, write(crate::region::id(1), "new"));
    apply(&mut new, step("a", put(&old.rows)));
    assert_eq!(new.row(&alice(), "k"), Some("new".into()));
}

#[test]
fn merged_regions_continue_with_the_largest_number() {
    let mut region = Region::default();
    apply(&mut region, step("a", Begin(GAP)));
    let numbers = [255_u64, 256, 7].map(|number| (vec![0x02].into(), number.to_be_bytes().to_vec().into()));
    apply(&mut region, step("a", Put(numbers.into())));
    assert_eq!(region.rows[&[0x02][..]], 256_u64.to_be_bytes()[..]);
}

#[test]
fn each_chunk_of_a_segment_is_appended_once_and_in_order() {
    let id =
        SegmentId { partition: PartitionId { slot: Slot(0), topic: TopicId(1), index: 0 }, base_offset: 0 };
    let chunk = |position, bytes: &'static str| step("a", Put(vec![(id.chunk_key(position), bytes.into())]));
    let mut region = Region::default();
    apply(&mut region, step("a", Begin(GAP)));
    let steps =
        [chunk(2, "cd"), chunk(0, "ab"), chunk(1, "bc"), chunk(2, "cd"), chunk(0, "ab"), chunk(2, "cd")];
    assert_eq!(steps.map(|step| apply(&mut region, step)), [false, true, false, true, true, true]);
    assert_eq!(segments::get(&region.rows, id).unwrap(), Some(Extent::default().extended(b"abcd")));
}

#[test]
fn the_bytes_are_frozen() {
    op_is(step("a", Begin(GAP)), "0103ac02010c 0161 00 05b817");
    op_is(step("a", Put(vec![("k".into(), "v".into())])), "0103ac02010c 0161 01 01016b0176");
    op_is(step("a", Finish), "0103ac02010c 0161 02");
    let mut region = Region::default();
    apply(&mut region, step("a", Begin(GAP)));
    assert_eq!(hex(&region.rows[&[0x03][..]]), "01016105b81700");
}

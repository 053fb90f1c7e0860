//! The marks of idle agents. Logs and disks contain the literals, so never edit them.

use crate::{
    cluster::{self, apply, restore_step},
    frozen_bytes::{alice, hex, op_is, record, recorded, response, turn},
    region::{Region, agent, id},
};
use afdg_region_machine::{
    Op,
    op::{CommitTurn, MarkIdle, RestoreStep, RowChange},
    table::{idle, restore::Gap},
};
use afdg_types::{Rows, SlotSet};

fn mark(now_ms: u64) -> Op {
    Op::MarkIdle(MarkIdle { agents: vec![alice(), agent("empty")], now_ms })
}

fn commit(region: &mut Region, number: u64, changes: Vec<RowChange>) {
    apply(region, Op::CommitTurn(CommitTurn { message_id: id(number), ..turn(response(), changes) }));
}

fn change() -> Vec<RowChange> {
    vec![RowChange::Put { key: "k".into(), value: "v".into() }]
}

fn marked(mut region: Region) -> Region {
    commit(&mut region, 1, change());
    apply(&mut region, mark(5));
    region
}

fn mark_of(region: &Region) -> Option<u64> {
    idle::get(&region.rows, &alice()).unwrap()
}

#[test]
fn frozen_operation_and_rows() {
    let rows = marked(Region::default()).rows.scan(&[0x2b], None, usize::MAX).unwrap();
    let rows = rows.iter().filter(|(key, _)| [0x2b, 0x37].contains(&key[0]));
    let rows = Vec::from_iter(rows.map(|(key, value)| format!("{}={}", hex(key), hex(value))));
    assert_eq!(
        rows,
        ["2b3cf40f62616e6b2e76312e4163636f756e740005616c696365=0105", "3762616e6b2e76312e4163636f756e74="]
    );
    op_is(mark(5), "0103ac020121 02 1562616e6b2e76312e4163636f756e742f616c696365 09742e542f656d707479 05");
}

#[test]
fn a_mark_lasts_until_the_next_change_and_a_running_turn_prevents_the_expiry() {
    let mut region = marked(Region::default());
    commit(&mut region, 2, vec![]);
    apply(&mut region, mark(9));
    let is_expired =
        |region: &Region, before_ms| idle::is_expired(&region.rows, &alice(), before_ms).unwrap();
    assert_eq!([4, 5].map(|before_ms| is_expired(&region, before_ms)), [false, true]);
    commit(&mut region, 3, change());
    assert_eq!((mark_of(&region), is_expired(&region, u64::MAX)), (None, false));
    apply(&mut region, mark(9));
    apply(&mut region, record(recorded()));
    assert_eq!((mark_of(&region), is_expired(&region, u64::MAX)), (Some(9), false));
}

#[test]
fn a_mark_is_shifted_and_restored_and_a_change_deletes_it_there() {
    let mut source = marked(cluster::with_slots(SlotSet::all()));
    let (mut target, mut restored) = (cluster::with_slots(SlotSet::default()), Region::default());
    let rows = cluster::backup(&source);
    let gap = Gap { start_ms: 7, length_ms: 3_000 };
    for step in [RestoreStep::Begin(gap), RestoreStep::Put(rows), RestoreStep::Finish] {
        apply(&mut restored, restore_step(step));
    }
    cluster::shift(&mut source, &mut target, &SlotSet::all(), 1);
    assert_eq!([&source, &target, &restored].map(mark_of), [None, Some(5), Some(3_005)]);
    for mut region in [target, restored] {
        commit(&mut region, 2, change());
        assert_eq!(mark_of(&region), None);
    }
}

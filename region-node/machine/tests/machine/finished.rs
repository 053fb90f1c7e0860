//! Overlapping turns and finished workflows. Logs and disks contain the literals, so never edit them.

use crate::{
    frozen_bytes::{alice, hex, id, op_is, record, recorded, response, turn},
    region::Region,
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{ForgetFinished, KeepResult, NoteCompletion, RecordFinished},
    table::{
        finished::{self, Finished, Key, Scope, Stamp},
        recorded_turns::{self, RecordedTurn},
    },
};
use afdg_types::{
    MessageId, Rows,
    timeline::{CompletionEvent, Event, EventEnd, EventKind, Timeline},
};

const OVERLAPPING_TURN: &str = "0503ac0201011562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce9000100010000010103010100";
const TURN_WITH_PARENT: &str = "0503ac0201011562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce9000100010107000201030101000213010100f5d860d848298a9fab5ef1d9dcc3743e";
const ROW_WITH_PARENT: &str = "06018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce90000010701f5d860d848298a9fab5ef1d9dcc3743e";
const KEEP_RESULT: &str =
    "0103ac02011d1562616e6b2e76312e4163636f756e742f616c69636501018bcfe5680070018203040506070809016e000131";
const RECORD_FINISHED: &str = "0103ac02011e1562616e6b2e76312e4163636f756e742f616c69636509018bcfe568007001820304050607080904426f6f6b01000103616e6e01037265710001024e4f026e6f01070370617900050000000000";
const NOTE_COMPLETION: &str = "0103ac0201201562616e6b2e76312e4163636f756e742f616c696365018bcfe56800700182030405060708090203626f6201141400000101310000";
const FORGET_FINISHED: &str = "0103ac02011f010f62616e6b2e76312e4163636f756e740304";
const ROWS: &str = "203cf40f62616e6b2e76312e4163636f756e740005616c696365=05018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce9000000 2a3cf40f62616e6b2e76312e4163636f756e740005616c6963650000000000000009018bcfe5680070018203040506070809=0104426f6f6b01000103616e6e01037265710001024e4f026e6f010703706179000500000000010203626f62011414094e4f545f464f554e4415746865206d6573736167652068616420656e64656401013100 340f62616e6b2e76312e4163636f756e740000000000000009018bcfe5680070018203040506070809=011562616e6b2e76312e4163636f756e742f616c696365 35018bcfe56800700182030405060708090000000000000009=011562616e6b2e76312e4163636f756e742f616c696365 3662616e6b2e76312e4163636f756e74=01ef01";

pub fn finish(message_id: MessageId, ended_ms: u64) -> Op {
    let mut timeline = Timeline::default();
    timeline.push(Event::new(EventKind::Retry, "pay", 5));
    let finished = Finished {
        method: "Book".to_owned(),
        is_send: true,
        sender: None,
        caller: Some("ann".to_owned()),
        request: Some("req".into()),
        response: None,
        failure: Some(("NO".to_owned(), "no".to_owned())),
        timeline,
        completions: Vec::new(),
    };
    let key = Key { agent: alice(), stamp: Stamp { ended_ms, message_id } };
    Op::RecordFinished(Box::new(RecordFinished { key, finished }))
}

fn complete() -> Op {
    let end = EventEnd::success(20, Some(b"1"));
    let event = CompletionEvent { promise: 2, caller: "bob".to_owned(), count: 1, first_ms: 20, end };
    Op::NoteCompletion(NoteCompletion { agent: alice(), message_id: id(), event, is_refused: false })
}

fn forget(before_ms: u64, bytes_max: u64) -> Op {
    let scope = Scope::Type(alice().agent_type().to_owned());
    Op::ForgetFinished(ForgetFinished { scope, before_ms, bytes_max })
}

#[test]
fn frozen_operations_and_rows() {
    let overlapping = RecordedTurn { overlaps: true, ..recorded() };
    let keep =
        KeepResult { agent: alice(), message_ids: vec![id()], name: "n".to_owned(), result: Ok("1".into()) };
    let mut region = Region::default();
    region.apply_ops(1, 1, vec![record(overlapping.clone()), finish(id(), 9), complete()]);
    assert_eq!(recorded_turns::get(&region.rows, &alice()).unwrap(), Some(overlapping.clone()));
    let rows = region.rows.scan(&[0x20], None, usize::MAX).unwrap();
    let rows = Vec::from_iter(rows.iter().map(|(key, value)| format!("{}={}", hex(key), hex(value))));
    assert_eq!(rows.join(" "), ROWS);
    op_is(record(overlapping), OVERLAPPING_TURN);
    op_is(Op::KeepResult(keep), KEEP_RESULT);
    op_is(finish(id(), 9), RECORD_FINISHED);
    op_is(complete(), NOTE_COMPLETION);
    op_is(forget(3, 4), FORGET_FINISHED);
}

#[test]
fn a_turn_keeps_the_parent_of_its_use_of_a_key() {
    let parent = MessageId::of_use(id(), 1_700_000_000_000, 86_400_000);
    let turn = RecordedTurn { overlaps: true, version: Some(7), parent: Some(parent), ..recorded() };
    let mut region = Region::default();
    region.apply_ops(1, 1, vec![record(turn.clone())]);
    assert_eq!(recorded_turns::get(&region.rows, &alice()).unwrap(), Some(turn.clone()));
    assert_eq!(hex(&region.rows.scan(&[0x20], None, 1).unwrap()[0].1), ROW_WITH_PARENT);
    op_is(record(turn), TURN_WITH_PARENT);
}

#[test]
fn a_message_that_has_its_reply_is_not_stored_again() {
    let mut region = Region::default();
    let commit = || Op::CommitTurn(turn(response(), vec![]));
    region.apply_ops(1, 1, vec![record(recorded()), finish(id(), 9), commit()]);
    region.apply_ops(1, 2, vec![finish(id(), 10)]);
    assert_eq!(finished::find(&region.rows, id()).unwrap().unwrap().0.stamp.ended_ms, 9);
}

#[test]
fn the_oldest_are_forgotten_in_bounded_steps_until_no_row_is_left() {
    let mut region = Region::default();
    region.apply_ops(
        1,
        1,
        (0..600u64).map(|number| finish(MessageId::from_router(1, number.into()), 1_000 + number)).collect(),
    );
    let oldest = |region: &Region| Scope::Agent(alice()).oldest(&region.rows, 1).unwrap()[0].stamp.ended_ms;
    let size = finished::sizes(&region.rows).unwrap()[0].1;

    let outcomes = region.apply_ops(1, 2, vec![forget(1_300, u64::MAX), forget(1_300, u64::MAX)]);
    assert_eq!(outcomes, [OpOutcome::Done { more: true }, OpOutcome::Done { more: false }]);
    assert_eq!(oldest(&region), 1_300);
    region.apply_ops(1, 3, vec![forget(0, size / 6)]);
    assert_eq!(oldest(&region), 1_500);
    region.apply_ops(1, 4, vec![forget(0, 0)]);
    assert_eq!([0x2a, 0x34, 0x35, 0x36].map(|table| region.rows_of_table(table)), [0; 4]);
}

//! Encodings of actions and promises that logs, disks and outside services already contain. Add new literals, but never
//! edit existing ones.

use crate::{
    frozen_bytes::{alice, id, is_row, lasting_id, op_is, record, recorded, response, turn},
    region::Region,
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{CommitTurn, CompletePromise, RecordStep, SuspendTurn},
    table::{
        inbox,
        steps::{StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    MessageId,
    steps::{PromiseId, action_step, promise_step, timed_out},
};

const RECORD_STEP: &str = "0103ac02010e1562616e6b2e76312e4163636f756e742f616c696365018bcfe56800700182030405060708090a2470726f6d697365203007080000";
const COMPLETE_PROMISE: &str = "0103ac02010f1562616e6b2e76312e4163636f756e742f616c696365018bcfe56800700182030405060708090a2470726f6d697365203000013114a53817a38c298a5d935dc454a3c69ce90304";
const SUSPEND_TURN: &str = "0103ac0201101562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa060000047265737001000000016d016a005a0a";
const STEP_KEY: &str = "273cf40f62616e6b2e76312e4163636f756e740005616c696365018bcfe56800700182030405060708092470726f6d6973652030";

fn key() -> StepKey {
    StepKey { agent: alice(), message_id: id(), name: promise_step(0) }
}

fn step(state: StepState) -> Op {
    Op::RecordStep(RecordStep { key: key(), step: StoredStep { course: 7, digest: 8, state } })
}

fn create() -> Op {
    step(StepState::Open { until_ms: None })
}

fn complete() -> Op {
    Op::CompletePromise(CompletePromise {
        key: key(),
        result: Ok("1".into()),
        now_ms: 20,
        message_id: lasting_id(),
        digest: 3,
        expires_at_s: 4,
    })
}

fn suspend() -> Op {
    Op::SuspendTurn(Box::new(SuspendTurn {
        turn: turn(response(), vec![]),
        method: "m".into(),
        request: "j".into(),
        promise: 0,
        timeout_ms: 90,
        now_ms: 10,
    }))
}

#[test]
fn commands_and_ids() {
    op_is(create(), RECORD_STEP);
    op_is(complete(), COMPLETE_PROMISE);
    op_is(suspend(), SUSPEND_TURN);
    assert_eq!(
        MessageId::of_step(id(), &action_step("charge")).to_string(),
        "f9260e7e-f37b-84f2-b4b5-66a80faad966"
    );
    assert_eq!(
        "p1_AYvP5WgAcAGCAwQFBgcICQABYmFuay52MS5BY2NvdW50L2FsaWNl".parse(),
        Ok(PromiseId { agent: alice(), message_id: id(), number: 1 })
    );
}

#[test]
fn a_promise_keeps_its_first_result_until_its_message_ends() {
    let timeout = step(StepState::Done(Err(timed_out())));
    for (ops, due_ms, value) in [
        (vec![suspend()], 100, "010708000164"),
        (vec![suspend(), complete(), timeout], 20, "01070801000131"),
        (vec![complete(), suspend()], 10, "01070801000131"),
    ] {
        let mut region = Region::default();
        region.apply_ops(3, 1, [vec![record(recorded()), create()], ops].concat());
        is_row(&region.rows, 0x27, STEP_KEY, value);
        assert_eq!(inbox::find(&region.rows, id()).unwrap().unwrap().1.due_ms, due_ms);
        let last = CommitTurn { recorded: false, accepted: true, ..turn(response(), vec![]) };
        let outcomes = region.apply_ops(3, 2, vec![Op::CommitTurn(last), complete(), create()]);
        assert_eq!(outcomes[1..], [OpOutcome::NotCompleted, OpOutcome::RefusedGone]);
        assert_eq!(region.rows_of_table(0x27), 0);
    }
}

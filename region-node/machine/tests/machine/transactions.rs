//! The operations and rows of transactions. Logs and disks contain the literals, so never edit them.

use crate::{
    cluster::{self, apply, restore_step},
    frozen_bytes::{alice, hex, op_is, origin, response, turn},
    frozen_bytes_sends::outgoing,
    region::{Region, agent, id},
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{
        CommitTransaction, CommitTurn, Content, Event, ForgetDecisions, KeepResult, PartEffects, PrepareTurn,
        ResolveTurns, RestoreStep, RowChange,
    },
    table::{
        decisions::{self, Decision},
        parts::{self, Part, PostponedEffects, PostponedRecord},
        restore::Gap,
    },
};
use afdg_types::{
    Rows, Slot, SlotSet, TopicId,
    topics::PartitionId,
    transactions::{Age, Attempt, PartId},
};

fn change() -> Vec<RowChange> {
    vec![RowChange::Put { key: "k".into(), value: "v".into() }]
}

fn prepare() -> Op {
    let partition = PartitionId { slot: Slot(1), topic: TopicId(2), index: 3 };
    let content = Content::Event(Event { time_ms: 4, message: "m.M".into(), value: "e".into() });
    let copy = KeepResult {
        agent: agent("remote"),
        message_ids: vec![id(5)],
        name: "go".to_owned(),
        result: Ok("r".into()),
    };
    let effects = PostponedEffects {
        changes: change(),
        sends: vec![outgoing()],
        schedules: Vec::new(),
        records: vec![PostponedRecord { message_id: id(6), partition, content }],
        copies: vec![copy],
        is_deletion: true,
        origin: origin(),
    };
    let attempt = Attempt { id: id(7), root: alice(), age: Age { since_ms: 8, message_id: id(9) } };
    let part = Part { attempt, id: PartId(10), effects: Some(Box::new(effects)) };
    Op::PrepareTurn(PrepareTurn { agent: agent("remote"), number: 0, part })
}

fn changing(key: &str) -> Vec<PartEffects> {
    vec![PartEffects { changes: change(), ..PartEffects::none(agent(key)) }]
}

fn commit() -> Op {
    let decision = Some(Decision { attempt: id(7), participants: vec![(agent("remote"), vec![PartId(10)])] });
    let commit = CommitTransaction { turn: turn(response(), change()), parts: changing("local"), decision };
    Op::CommitTransaction(Box::new(commit))
}

fn resolve() -> Op {
    Op::ResolveTurns(ResolveTurns { agent: agent("remote"), stored: 1, parts: changing("remote") })
}

fn forget() -> Op {
    Op::ForgetDecisions(ForgetDecisions { attempts: vec![(alice(), id(7))] })
}

fn decided(mut region: Region) -> Region {
    cluster::apply_all(&mut region, vec![prepare(), commit()]);
    region
}

/// Returns which of the root, the local and the remote participant have changed, and the numbers of parts and decisions.
fn state_of(region: &Region) -> ([bool; 3], usize, usize) {
    let changed = [alice(), agent("local"), agent("remote")].map(|agent| region.row(&agent, "k").is_some());
    (changed, parts::all(&region.rows).unwrap().len(), decisions::all(&region.rows).unwrap().len())
}

#[test]
fn frozen_operations_and_rows() {
    let rows = decided(Region::default()).rows.scan(&[0x2c], Some(&[0x2e]), usize::MAX).unwrap();
    let rows = Vec::from_iter(rows.iter().map(|(key, value)| format!("{}={}", hex(key), hex(value))));
    assert_eq!(
        rows,
        [
            "2c1f1703742e54000672656d6f74650000000000000000=01000000000007800080000000000000001562616e6b2e763\
         12e4163636f756e742f616c69636508000000000009800080000000000000000a010100016b0176011362616e6b2e763\
         12e4163636f756e742f626f62a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657180d095ffbc31000\
         001000000000006800080000000000000000102030004036d2e4d0165010a742e542f72656d6f7465010000000000058\
         000800000000000000002676f00017201010108636572743a616e6e010161016201ababababababababababababababa\
         babcdcdcdcdcdcdcdcd0701",
            "2d3cf40f62616e6b2e76312e4163636f756e740005616c69636500000000000780008000000000000000=01010a742e5\
         42f72656d6f7465010a"
        ]
    );
    op_is(
        prepare(),
        "0103ac0201220a742e542f72656d6f746500000000000007800080000000000000001562616e6b2e76312e4163636f75\
         6e742f616c69636508000000000009800080000000000000000a010100016b0176011362616e6b2e76312e4163636f75\
         6e742f626f62a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657180d095ffbc310000010000000000\
         06800080000000000000000102030004036d2e4d0165010a742e542f72656d6f74650100000000000580008000000000\
         00000002676f00017201010108636572743a616e6e010161016201ababababababababababababababababcdcdcdcdcd\
         cdcdcd0701",
    );
    op_is(
        commit(),
        "0103ac0201231562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8\
         c0e1828589909cb0d080c181820284e9cfaa060100016b0176000472657370010000000109742e542f6c6f63616c0100\
         016b0176000000000100000000000780008000000000000000010a742e542f72656d6f7465010a",
    );
    op_is(resolve(), "0103ac0201240a742e542f72656d6f746501010a742e542f72656d6f74650100016b017600000000");
    op_is(
        forget(),
        "0103ac020125011562616e6b2e76312e4163636f756e742f616c69636500000000000780008000000000000000",
    );
}

#[test]
fn a_decided_transaction_is_shifted_and_restored_and_ends_there() {
    let mut source = decided(cluster::with_slots(SlotSet::all()));
    let (mut target, mut restored) = (cluster::with_slots(SlotSet::default()), Region::default());
    let (gap, rows) = (Gap { start_ms: 7, length_ms: 3_000 }, cluster::backup(&source));
    for step in [RestoreStep::Begin(gap), RestoreStep::Put(rows), RestoreStep::Finish] {
        apply(&mut restored, restore_step(step));
    }
    cluster::shift(&mut source, &mut target, &SlotSet::all(), 1);
    assert_eq!(state_of(&source), ([false; 3], 0, 0));
    for mut region in [target, restored] {
        assert_eq!(state_of(&region), ([true, true, false], 1, 1));
        cluster::apply_all(&mut region, vec![resolve(), forget()]);
        assert_eq!(state_of(&region), ([true; 3], 0, 0));
    }
}

#[test]
fn a_refused_turn_of_a_participant_refuses_the_transaction_and_all_that_builds_on_it() {
    let (mut region, turn_of) = (Region::default(), |agent, number| {
        Op::CommitTurn(CommitTurn { agent, message_id: id(number), ..turn(response(), Vec::new()) })
    });
    // The second one repeats an id.
    cluster::apply_all(&mut region, vec![turn_of(agent("local"), 1), turn_of(agent("local"), 1)]);
    assert_eq!(apply(&mut region, commit()), OpOutcome::RefusedBase);
    assert_eq!(apply(&mut region, turn_of(alice(), 2)), OpOutcome::RefusedBase);
    assert_eq!(state_of(&region), ([false; 3], 0, 0));
}

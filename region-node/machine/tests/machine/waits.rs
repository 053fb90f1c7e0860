//! Waits for several promises, labels and wake-ups. The literals are frozen: add new ones, but never edit existing ones.

use crate::{
    frozen_bytes::{alice, hex, id, lasting_id, op_is, record, recorded, refused, response, turn, unhex},
    region::{Region, agent},
};
use afdg_region_machine::{
    Op, OpOutcome, Suspended,
    op::{
        CommitTurn, CompletePromise, FailAttempt, Next, RecordStep, Restore, RestoreStep, SuspendTurn,
        WakeMessages,
    },
    table::{
        backup_row::is_backed_up,
        fence, inbox,
        restore::Gap,
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    AgentRef,
    steps::{promise_step, timed_out},
    timeline::{Event, EventEnd, EventKind, Timeline},
    waits::{Awaiting, PassedDeadline, WAIT_BIT, WaitEnd, wait_step},
};

const ALICE: &str = "1562616e6b2e76312e4163636f756e742f616c696365";
const ID: &str = "018bcfe5680070018203040506070809";
const METHOD: &str = "$resume-send Do";
const DEADLINE_MS: u64 = 100;

fn key(name: String) -> StepKey {
    StepKey { agent: alice(), message_id: id(), name }
}

fn step(name: String, state: StepState) -> Op {
    Op::RecordStep(RecordStep { key: key(name), step: StoredStep { course: 7, digest: 8, state } })
}

fn create(number: u16) -> Op {
    step(promise_step(number), StepState::Labelled { label: "p".to_owned() })
}

fn begin_wait() -> Op {
    step(wait_step(0), StepState::Open { until_ms: Some(DEADLINE_MS) })
}

fn end_wait(end: &WaitEnd) -> Op {
    step(wait_step(0), StepState::Done(Ok(end.encode().unwrap())))
}

fn complete(number: u16) -> Op {
    Op::CompletePromise(CompletePromise {
        key: key(promise_step(number)),
        result: Ok("1".into()),
        now_ms: 20,
        message_id: lasting_id(),
        digest: 3,
        expires_at_s: 4,
    })
}

fn wake(agent: AgentRef, now_ms: u64) -> Op {
    Op::WakeMessages(WakeMessages { agent, message_ids: vec![id()], now_ms })
}

fn without_wait() -> Suspended {
    Suspended {
        count: 1,
        version: Some(2),
        chain: Vec::new(),
        reentries: Vec::new(),
        next_ordinal: 3,
        inherited: None,
        journal: "j".into(),
        awaiting: None,
        timeline: Timeline::default(),
    }
}

/// Waits for promise 0 and for the name `x`.
fn with_wait() -> Suspended {
    let awaiting =
        Awaiting { number: 0, promises: vec![0], names: vec!["x".to_owned()], until_ms: DEADLINE_MS };
    let mut timeline = Timeline::default();
    let (caused, end) = (Some((alice(), id())), Some(EventEnd::success(11, Some(&b"r"[..]))));
    timeline.push(Event { caused, end, ..Event::new(EventKind::Call, "D", 9) });
    timeline.push(Event { until_ms: Some(DEADLINE_MS), ..Event::new(EventKind::Wait, "x", 10) });
    Suspended { awaiting: Some(awaiting), timeline, ..without_wait() }
}

fn suspend_as(suspended: &Suspended, promise: u16) -> Op {
    let (turn, request) = (turn(response(), vec![]), suspended.encode().unwrap());
    Op::SuspendTurn(Box::new(SuspendTurn {
        turn,
        method: METHOD.into(),
        request,
        promise,
        timeout_ms: 50,
        now_ms: 10,
    }))
}

fn suspend() -> Op {
    suspend_as(&with_wait(), WAIT_BIT)
}

/// Fails an attempt at the time 30. The next one is due at the wait's deadline.
fn fail() -> Op {
    let (failure, next) = (refused(), Next::TryAgain { due_ms: DEADLINE_MS });
    Op::FailAttempt(FailAttempt {
        agent: alice(),
        message_id: id(),
        failure,
        had_turn: true,
        next,
        now_ms: 30,
        run: None,
    })
}

fn apply(region: &mut Region, ops: Vec<Op>) -> Vec<OpOutcome> {
    let sequence = fence::get(&region.rows).unwrap().next_in(1);
    region.apply_ops(1, sequence, ops)
}

/// Returns a region after a turn has created two promises and has begun a wait, and after `ops`.
fn after(ops: Vec<Op>) -> Region {
    let mut region = Region::default();
    apply(&mut region, [vec![record(recorded()), create(0), create(1), begin_wait()], ops].concat());
    region
}

/// Returns the message's due time, and the time from which its age counts.
fn times(region: &Region) -> (u64, u64) {
    let (_, send) = inbox::find(&region.rows, id()).unwrap().unwrap();
    (send.due_ms, send.ready_ms)
}

fn state(region: &Region, name: String) -> StepState {
    steps::get(&region.rows, &key(name)).unwrap().unwrap().state
}

#[test]
fn the_bytes_are_frozen() {
    op_is(wake(alice(), 20), &format!("0103ac0201 1a {ALICE} 01{ID} 14"));
    op_is(create(0), &format!("0103ac0201 0e {ALICE} {ID} 0a2470726f6d6973652030 0708 030170"));
    op_is(begin_wait(), &format!("0103ac0201 0e {ALICE} {ID} 0724776169742030 0708 000164"));
    assert_eq!(hex(&WaitEnd::TimedOut.encode().unwrap()), "0101");
    assert_eq!(hex(&WaitEnd::First { index: 1, result: Ok("1".into()) }.encode().unwrap()), "010001000131");
    let events = format!("02 01014401{ALICE}{ID}090000 010b000001017200 050178000a01640000 00");
    for (suspended, frozen) in [
        (without_wait(), "01 01010200000300016a".to_owned()),
        (with_wait(), format!("02 01010200000300016a 0100010001017864 {events}")),
    ] {
        assert_eq!(hex(&suspended.encode().unwrap()), hex(&unhex(&frozen)));
        assert_eq!(Suspended::of(METHOD, &unhex(&frozen)), Some(Box::new(suspended)));
        assert_eq!(Suspended::of("Do", &unhex(&frozen)), None);
    }
}

#[test]
fn a_suspended_message_is_due_at_the_first_result_or_at_its_deadline() {
    for (ops, due_ms) in [
        (vec![suspend()], DEADLINE_MS),
        (vec![complete(0), suspend()], 10),
        (vec![suspend(), complete(0)], 20),
        (vec![end_wait(&WaitEnd::TimedOut), suspend()], 10),
        // The wait does not list this promise.
        (vec![complete(1), suspend()], DEADLINE_MS),
        (vec![suspend(), complete(1)], DEADLINE_MS),
        // A turn that finds nothing keeps the deadline, unless a completion overtakes its suspension.
        (vec![suspend(), wake(alice(), 5), suspend()], DEADLINE_MS),
        (vec![suspend(), wake(alice(), 5), complete(0), suspend()], 10),
        // Changed code waits for a promise with a label alone.
        (vec![suspend_as(&without_wait(), 0)], 60),
    ] {
        assert_eq!(times(&after(ops.clone())), (due_ms, due_ms), "{ops:?}");
    }
}

#[test]
fn a_completion_does_not_end_a_backoff() {
    let mut region = after(vec![suspend(), wake(alice(), 15), fail()]);
    assert_eq!(apply(&mut region, vec![complete(0)]), [OpOutcome::Completed { was_due_ms: None }]);
    assert_eq!(times(&region), (DEADLINE_MS, 15));
}

#[test]
fn a_wake_up_changes_only_a_later_due_time_of_the_agents_own_message() {
    let mut region = after(vec![suspend(), wake(alice(), 15), fail()]);
    let outcomes = apply(&mut region, vec![wake(agent("other"), 40), wake(alice(), 50), wake(alice(), 60)]);
    assert_eq!(
        outcomes,
        [vec![], vec![(id(), DEADLINE_MS)], vec![]].map(|was_due_ms| OpOutcome::Woken { was_due_ms })
    );
    assert_eq!(times(&region), (50, 15));

    let last = CommitTurn { recorded: false, accepted: true, ..turn(refused(), vec![]) };
    let outcomes = apply(&mut region, vec![Op::CommitTurn(last), wake(alice(), 0)]);
    assert_eq!(outcomes[1], OpOutcome::Woken { was_due_ms: Vec::new() });
    assert_eq!(region.rows_of_table(0x27), 0);
}

#[test]
fn a_wait_keeps_its_first_end_and_leaves_its_promises_open() {
    let first = WaitEnd::First { index: 0, result: Ok("1".into()) };
    let region = after(vec![end_wait(&WaitEnd::TimedOut), end_wait(&first), begin_wait()]);
    assert_eq!(state(&region, wait_step(0)), StepState::Done(Ok(WaitEnd::TimedOut.encode().unwrap())));
    assert!(state(&region, promise_step(0)).is_open());
}

#[test]
fn a_passed_deadline_has_frozen_bytes() {
    let passed = PassedDeadline { until_ms: 300 };
    assert_eq!(hex(&passed.encode().unwrap()), "02ac02");
    assert_eq!(PassedDeadline::decode(&unhex("02ac02")).unwrap(), passed);
}

#[test]
fn the_log_decides_between_closing_and_completing() {
    let close = || step(promise_step(0), StepState::Done(Err(timed_out())));
    assert_eq!(state(&after(vec![complete(0), close()]), promise_step(0)), StepState::Done(Ok("1".into())));
    assert_eq!(apply(&mut after(vec![close()]), vec![complete(0)]), [OpOutcome::NotCompleted]);
}

#[test]
fn a_wait_does_not_end_after_a_refused_turn_of_its_agent() {
    let other = || Op::CommitTurn(CommitTurn { message_id: lasting_id(), ..turn(response(), vec![]) });
    let mut region = after(vec![suspend(), other(), other()]);
    assert_eq!(apply(&mut region, vec![end_wait(&WaitEnd::TimedOut)]), [OpOutcome::RefusedBase]);
}

#[test]
fn a_restored_wait_keeps_its_deadline_and_is_woken_by_its_promise() {
    let rows = after(vec![suspend()]).rows.into_iter().filter(|(key, _)| is_backed_up(key)).collect();
    let steps =
        [RestoreStep::Begin(Gap { start_ms: 12, length_ms: 5 }), RestoreStep::Put(rows), RestoreStep::Finish];
    let mut region = Region::default();
    apply(&mut region, steps.map(|step| Op::Restore(Restore { backup: "b".to_owned(), step })).into());
    assert_eq!(times(&region), (DEADLINE_MS, DEADLINE_MS));
    assert_eq!(
        apply(&mut region, vec![complete(0)]),
        [OpOutcome::Completed { was_due_ms: Some(DEADLINE_MS) }]
    );
}

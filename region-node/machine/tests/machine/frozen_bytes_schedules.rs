//! Encodings of schedules that logs and disks already contain. Add new literals, but never edit existing
//! ones.

use crate::frozen_bytes::{alice, is_row, op_is, origin, response, turn, unhex, with_origin};
use crate::region::{Region, Table};
use afdg_region_machine::{
    Op,
    op::{CancelSchedule, CommitTurn, FireSchedule, NewSchedule, ScheduleChange},
    table::schedules::{self, LastMessage, Progress, Schedule, StoredSchedule},
};
use afdg_types::{AgentRef, MessageId, Missed, Origin, Timing, When};
use bytes::Bytes;

const COMMIT_TURN_WITH_SCHEDULE: &str = "0103ac0201001562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa060000047265737001000001000472656e74010f302039202a202a204d4f4e2d4652490d4575726f70652f4265726c696e0180d095ffbc3100011362616e6b2e76312e4163636f756e742f626f62074465706f73697403726571e0a499ffbc3180d095ffbc31";
const COMMIT_TURN_WITH_OTHERS: &str = "0103ac0201001562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa06000004726573700100000300046865617400e0d403000180a0f1c2b134001362616e6b2e76312e4163636f756e742f626f62074465706f73697403726571e0a499ffbc3180d095ffbc3100046865617400e0d403000180a0f1c2b134021362616e6b2e76312e4163636f756e742f626f62074465706f73697403726571e0a499ffbc3180d095ffbc31010472656e74";
const FIRE_SCHEDULE: &str = "0103ac0201071562616e6b2e76312e4163636f756e742f616c6963650472656e7400e0a499ffbc3101e0a499ffbc3101c0f99cffbc31e7a499ffbc31";
const FIRE_LAST: &str =
    "0103ac0201071562616e6b2e76312e4163636f756e742f616c6963650472656e7400e0a499ffbc310000e7a499ffbc31";
const CANCEL_SCHEDULE: &str = "0103ac0201081562616e6b2e76312e4163636f756e742f616c6963650472656e74ac02";
const SCHEDULE_KEY: &str = "253cf40f62616e6b2e76312e4163636f756e740005616c69636572656e74";
const SCHEDULE_VALUE: &str = "0100010f302039202a202a204d4f4e2d4652490d4575726f70652f4265726c696e0180d095ffbc3100011362616e6b2e76312e4163636f756e742f626f62074465706f7369740372657180d095ffbc31";
const PROGRESS_KEY: &str = "263cf40f62616e6b2e76312e4163636f756e740005616c69636572656e74";
const PROGRESS_VALUE: &str = "0100c0f99cffbc310101bd2b08be54e4804cb39e0c29c5e03531e7a499ffbc31";

fn bob() -> AgentRef {
    "bank.v1.Account/bob".parse().unwrap()
}

fn cron() -> When {
    let timing = Timing::Cron { text: "0 9 * * MON-FRI".to_owned(), zone: "Europe/Berlin".to_owned() };
    When { timing, start_ms: Some(1_700_000_000_000), until_ms: None }
}

fn every() -> When {
    When { timing: Timing::Every { period_ms: 60_000 }, start_ms: None, until_ms: Some(1_800_000_000_000) }
}

fn new(name: &str, when: When, missed: Missed) -> ScheduleChange {
    ScheduleChange::Set(NewSchedule {
        name: name.to_owned(),
        when,
        missed,
        to: bob(),
        method: "Deposit".to_owned(),
        request: Bytes::from_static(b"req"),
        first_due_ms: 1_700_000_060_000,
        set_ms: 1_700_000_000_000,
    })
}

fn scheduling(schedules: Vec<ScheduleChange>) -> Op {
    Op::CommitTurn(CommitTurn { schedules, ..turn(response(), vec![]) })
}

fn fire(firings: Vec<u64>, next_due_ms: Option<u64>) -> Op {
    Op::FireSchedule(FireSchedule {
        agent: alice(),
        name: "rent".to_owned(),
        generation: 0,
        due_ms: 1_700_000_060_000,
        firings,
        next_due_ms,
        now_ms: 1_700_000_060_007,
    })
}

#[test]
fn commands() {
    op_is(scheduling(vec![new("rent", cron(), Missed::Once)]), COMMIT_TURN_WITH_SCHEDULE);
    let others = vec![
        new("heat", every(), Missed::Skip),
        new("heat", every(), Missed::All),
        ScheduleChange::Cancel { name: "rent".to_owned() },
    ];
    op_is(scheduling(others), COMMIT_TURN_WITH_OTHERS);
    op_is(fire(vec![1_700_000_060_000], Some(1_700_000_120_000)), FIRE_SCHEDULE);
    op_is(fire(vec![], None), FIRE_LAST);
    let cancel = CancelSchedule { agent: alice(), name: "rent".to_owned(), generation: 300 };
    op_is(Op::CancelSchedule(cancel), CANCEL_SCHEDULE);
}

#[test]
fn rows() {
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![scheduling(vec![new("rent", cron(), Missed::Once)])]);
    region.apply_ops(3, 2, vec![fire(vec![1_700_000_060_000], Some(1_700_000_120_000))]);
    is_row(&region.rows, 0x25, SCHEDULE_KEY, SCHEDULE_VALUE);
    is_row(&region.rows, 0x26, PROGRESS_KEY, PROGRESS_VALUE);
}

#[test]
fn what_was_stored_is_read() {
    let mut rows = Table::new();
    for (key, value) in [(SCHEDULE_KEY, SCHEDULE_VALUE), (PROGRESS_KEY, PROGRESS_VALUE)] {
        rows.insert(unhex(key).into(), unhex(value).into());
    }
    let id = MessageId::of_firing(&alice(), "rent", 0, 1_700_000_060_000);
    let last = Some(LastMessage { id, sent_ms: 1_700_000_060_007 });
    let progress = Progress { generation: 0, due_ms: 1_700_000_120_000, fired: 1, last };
    assert_eq!(schedules::all(&rows), Ok(vec![(alice(), "rent".to_owned(), progress)]));
    let schedule = Schedule {
        generation: 0,
        when: cron(),
        missed: Missed::Once,
        to: bob(),
        method: "Deposit".to_owned(),
        request: Bytes::from_static(b"req"),
        set_ms: 1_700_000_000_000,
        origin: Origin::EMPTY,
    };
    let standing = StoredSchedule { agent: alice(), name: "rent".to_owned(), schedule, progress };
    assert_eq!(schedules::page(&rows, None, 10).unwrap().schedules, [standing]);
    assert_eq!(schedules::count_of_agent(&rows, &alice(), 10), Ok(1));
    assert_eq!(schedules::count_of_agent(&rows, &bob(), 10), Ok(0));
}

#[test]
fn a_schedule_keeps_its_origin_but_is_traced_only_once() {
    let mut region = Region::default();
    let schedules = vec![new("rent", cron(), Missed::Once)];
    region.apply_ops(
        3,
        1,
        vec![Op::CommitTurn(CommitTurn { schedules, origin: origin(), ..turn(response(), vec![]) })],
    );
    is_row(&region.rows, 0x25, SCHEDULE_KEY, &with_origin(SCHEDULE_VALUE));
    region.apply_ops(3, 2, vec![fire(vec![1_700_000_060_000], Some(1_700_000_120_000))]);
    assert_eq!(
        schedules::get(&region.rows, &alice(), "rent").unwrap().unwrap().origin,
        origin().with_trace(None)
    );
}

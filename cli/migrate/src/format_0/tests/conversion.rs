//! A replica that applies converted entries gets the rows of a replica that converts its checkpoint.

use super::{frozen::*, unhex};
use crate::format_0::{Role, convert_command, convert_row, encode};
use afdg_catalog_machine::{CatalogMachine, NodeState};
use afdg_region_machine::{Command, Op, Outcome, RegionMachine, table::schedules};
use bytes::Bytes;
use std::collections::BTreeMap;

type Table = BTreeMap<Bytes, Bytes>;

fn converted(command: &str) -> Command {
    Command::decode(&convert_command(Role::RegionNode, &unhex(command)).unwrap()).unwrap()
}

fn rows_after(commands: &[&str]) -> Table {
    let (mut machine, mut rows) = (RegionMachine::default(), Table::new());
    for (sequence, command) in (1..).zip(commands) {
        let command = Command { sequence, ..converted(command) };
        let outcome = machine.apply(command.term, &command.encode().unwrap(), &mut rows);
        assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{outcome:?}");
    }
    rows
}

#[test]
fn entries_and_rows_of_a_region_agree() {
    for (commands, key, value) in [
        (&[RECORD_TURN][..], MAILBOX_KEY, MAILBOX_VALUE),
        (&[RECORD_CHAINED_TURN], MAILBOX_KEY, MAILBOX_VALUE_WITH_REENTRIES),
        (&[ACCEPT_SEND], INBOX_KEY, INBOX_VALUE),
        (&[ACCEPT_SEND, GIVE_UP], LETTER_KEY, LETTER_VALUE),
        (&[COMMIT_MESSAGING], OUTBOX_KEY, OUTBOX_VALUE),
        (&[COMMIT_SCHEDULING], SCHEDULE_KEY, SCHEDULE_VALUE),
        (&[COMMIT_TURN_RESPONSE], GARBAGE_KEY, ""),
    ] {
        let row = convert_row(Role::RegionNode, &unhex(key), &unhex(value)).unwrap();
        assert_eq!(rows_after(commands).get(&unhex(key)), Some(&row), "{key}");
        // As if a newer server had written the row.
        assert_eq!(convert_row(Role::RegionNode, &unhex(key), &row).unwrap(), row, "{key}");
    }
}

#[test]
fn a_schedule_keeps_its_progress() {
    let key = unhex(PROGRESS_KEY);
    let row = convert_row(Role::RegionNode, &key, &unhex(PROGRESS_VALUE)).unwrap();
    for rows in [[(key, row)].into(), rows_after(&[COMMIT_SCHEDULING, FIRE_SCHEDULE])] {
        let (_, name, progress) = schedules::all(&rows).unwrap().remove(0);
        assert_eq!((&*name, progress.due_ms, progress.fired), ("rent", 1_700_000_120_000, 1));
    }
}

#[test]
fn housekeeping_and_operators_keep_their_meaning() {
    let ops = [KEEP_ID, COLLECT_GARBAGE, SETTLE_SENDS, RETRY_LETTER, CANCEL_SCHEDULE, FORGET_IDS];
    let ops = ops.map(|command| converted(command).ops).concat();
    let [
        Op::KeepId(_),
        Op::CollectGarbage(_),
        Op::SettleSends(_),
        Op::SettleDeadLetter(_),
        Op::CancelSchedule(_),
        forgets @ ..,
    ] = &ops[..]
    else {
        panic!("{ops:?}");
    };
    let forget =
        afdg_region_machine::op::ForgetIds { now_s: 1_700_000_000, routers_until_ms: 1_699_999_080_000 };
    assert_eq!(forgets, vec![Op::ForgetIds(forget); 4]);
}

#[test]
fn a_command_of_a_newer_server_is_kept_and_a_broken_one_is_an_error() {
    let newer = converted(COMMIT_MESSAGING).encode().unwrap();
    assert_eq!(convert_command(Role::RegionNode, &newer).unwrap(), newer);
    convert_command(Role::RegionNode, &newer.slice(..20)).unwrap_err();
}

#[test]
fn entries_and_rows_of_the_catalog_agree() {
    let (id, none) = (&*"c".repeat(32), None::<()>);
    // The current catalog would refuse to register a node with this address.
    let node = ("node-1", "incarnation", "[::]:7300", "zone");
    let bank = ("bank.v1.Account", "version", "descriptors", [(); 0].as_slice());
    let form = encode(&(0_u8, id, 2_u16, 3_u8, 10_u64));
    let register = encode(&(1_u8, none, none, node, [bank].as_slice(), 20_u64));
    let cancel = encode(&(5_u8, "actor", "reason", (2_u8, 1_u32, "rent", ""), 30_u64));
    let (mut applied, mut rows) = (CatalogMachine::new(), Table::new());
    for (index, command) in (1..).zip([form, register, cancel]) {
        applied.apply(index, &convert_command(Role::Catalog, &command.unwrap()).unwrap(), &mut rows).unwrap();
    }
    assert_eq!(applied.state().audit.iter().next().unwrap().action, "cancel 1 schedule: rent");

    let node = (node, NodeState::Live, 20_u64, 20_u64, vec![bank.0], none);
    let (cluster, epochs) = (Some((id, 1_u32, 2_u16, 3_u8, 10_u64)), (1_u64, 1_u64));
    let state = encode(&(cluster, epochs, [(1_u64, node)].as_slice(), 1_u64, [(); 0].as_slice())).unwrap();
    assert_eq!(convert_row(Role::Catalog, b"state", &state).unwrap(), rows[&b"state"[..]]);
}

//! Schedules with a single due time, whose messages can be cancelled or replaced until their turn.

use crate::script::{check_after, effects_of};
use afdg_types::limits;

/// A named send is due at 100, and the recorded turn of message 2 runs.
const BUSY: &str = "
    call a 1 c1
    end a 1 once:100
    commit
    call a 2 c2
    record a 2
    commit
";

#[test]
fn a_named_send_that_waits_for_its_turn_is_cancelled() {
    check_after(
        &[BUSY],
        "
        wait 100
        > propose fire a tick times 1
        commit
        end a 2 unset
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        commit
        > reply c2 ok
        wait 2000
        ",
    );
}

#[test]
fn under_a_new_leader_it_is_replaced_and_its_successor_leaves_no_schedule() {
    check_after(
        &[BUSY],
        "
        wait 100
        > propose fire a tick times 1
        commit
        lead
        > reply c2 OUTCOME_UNKNOWN
        > start a 2 again
        end a 2 once:500
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        commit
        wait 400
        > propose fire a tick times 1
        commit
        > start a m2
        end a m2
        > propose turn a m2 ok
        commit
        > propose fire a tick times 0
        commit
        lead
        wait 2000
        ",
    );
}

#[test]
fn a_named_send_is_replaced_while_it_fires() {
    check_after(
        &[BUSY],
        "
        wait 100
        > propose fire a tick times 1
        end a 2 once:500
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        commit
        commit
        > reply c2 ok
        wait 400
        > propose fire a tick times 1
        commit
        > start a m2
        ",
    );
}

#[test]
fn a_named_send_that_is_cancelled_while_it_fires_does_not_run_under_a_new_leader() {
    check_after(
        &[BUSY],
        "
        wait 100
        > propose fire a tick times 1
        end a 2 unset
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        commit
        commit
        > reply c2 ok
        lead
        wait 2000
        ",
    );
}

#[test]
fn a_named_send_is_cancelled_with_the_turn_although_its_mailbox_is_half_full() {
    check_after(
        &[BUSY, "limit mailbox_messages_max 2\ncall a 3 c3"],
        "
        wait 100
        > propose fire a tick times 1
        commit
        end a 2 unset
        > start a 3
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        ",
    );
}

#[test]
fn a_named_send_is_cancelled_with_the_turn_although_a_new_leader_has_no_room_for_all_requests() {
    // These requests use all memory.
    let large = (0..16).map(|id| format!("send a s{id} c1 from:x due:9000 bytes:2097152\ncommit\n"));
    check_after(
        &["units 64", &large.collect::<String>(), BUSY, "wait 100\ncommit\nlead"],
        "
        end a 2 unset
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        ",
    );
}

#[test]
fn a_named_send_is_cancelled_while_it_is_being_read() {
    check_after(
        &[
            BUSY,
            "limit mailbox_messages_max 2\ncall a 3 c3\nwait 100\ncommit\nlimit mailbox_messages_max 9\nslow\nwait 20",
        ],
        "
        end a 2 unset
        > start a 3
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        rows
        end a 3
        > propose turn a 3 ok
        wait 2000
        ",
    );
}

#[test]
fn a_named_send_that_waits_for_another_program_is_cancelled_with_the_turn() {
    check_after(
        &["call a 1 c1\nend a 1 once:100\ncommit\nwait 100\ncommit\nend a m1 unknown\ncall a 2 c2"],
        "
        end a 2 unset
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        commit
        > reply c2 ok
        wait 2000
        ",
    );
}

#[test]
fn a_turn_that_fills_an_entry_shares_it_with_the_refusal() {
    let end = format!("end a 2 unset large={}", "x".repeat(limits::ENTRY_BYTES_TARGET));
    let effects = effects_of(&format!("{BUSY}\nwait 100\ncommit\n{end}"));
    assert_eq!(effects.last().unwrap(), "propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED");
}

#[test]
fn the_refusal_of_a_message_that_did_not_fire_is_harmless() {
    check_after(
        &[BUSY, "call a 3 c3\nend a 2 unset"],
        "
        wait 100
        > propose fire a tick times 1
        end a 3 unset
        > propose turn a 3 ok; turn a m1 MESSAGE_CANCELLED
        commit
        > reply c2 ok
        commit
        commit
        > reply c3 ok
        lead
        wait 2000
        ",
    );
}

//! Schedules with a single due time, whose messages can be cancelled or replaced until their turn.

use crate::script::check_after;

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

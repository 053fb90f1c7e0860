//! Named promises and operators make messages due before their time.

use crate::script::{check, check_after};

/// The turn of the send 1 has created the promise `payment`, and has begun a wait until 1000.
pub const WAITING: &str = "
    send a 1 c1
    record a 1
    create a 1 payment
    open a 1 0 1000
    commit
    commit
    commit
";
/// The send waits for its promise and for the name `x`.
pub const SUSPEND: &str = "
    end a 1 wait:0:1000:own:x
    commit
";

#[test]
fn only_the_awaited_name_of_the_same_agent_wakes_a_message() {
    check_after(
        &[WAITING, SUSPEND],
        "
        lead
        call b 2 c2
        > start b 2
        end b 2 set:x
        > propose turn b 2 ok
        call a 3 c3
        > start a 3
        end a 3 set:y
        > propose turn a 3 ok
        call a 4 c4
        > start a 4
        end a 4 set:x
        > propose wake a 1; turn a 4 ok
        commit
        > reply c2 ok
        commit
        > reply c3 ok
        commit
        > reply c4 ok
        > start a 1
        end a 1 passed set:x
        > propose finished 1; turn a 1 ok
        commit
        wait 1000
        ",
    );
}

#[test]
fn a_name_wakes_a_message_whose_suspension_is_not_committed() {
    check_after(
        &[WAITING],
        "
        end a 1 wait:0:1000:own:x
        > propose suspend a 1
        call a 2 c2
        > start a 2
        end a 2 set:x
        > propose wake a 1; turn a 2 ok
        commit
        commit
        > reply c2 ok
        > start a 1
        ",
    );
}

#[test]
fn after_a_failover_between_the_wake_up_and_its_turn_the_message_waits_again() {
    check_after(
        &[WAITING, SUSPEND],
        "
        call a 2 c2
        > start a 2
        end a 2 set:x
        > propose wake a 1; turn a 2 ok
        commit first
        lead
        > reply c2 OUTCOME_UNKNOWN
        > start a 1
        end a 1 wait:0:1000:own:x
        > propose suspend a 1
        commit
        timeline a
        > [Turn() ok, Wait(own x) open]
        call a 2 c2
        > start a 2
        end a 2 set:x
        > propose wake a 1; turn a 2 ok
        commit
        > reply c2 ok
        > start a 1
        ",
    );
}

#[test]
fn a_message_that_is_woken_while_its_row_is_read_gets_one_turn() {
    check_after(
        &[WAITING, SUSPEND],
        "
        call a 2 c2
        > start a 2
        slow
        wait 1000
        end a 2 set:x
        > propose wake a 1; turn a 2 ok
        commit
        > reply c2 ok
        rows
        > start a 1
        end a 1 passed
        > propose finished 1; turn a 1 ok
        wait 1000
        ",
    );
}

#[test]
fn a_wake_up_that_is_applied_after_the_deadline_leaves_the_running_turn_alone() {
    check_after(
        &[WAITING, SUSPEND],
        "
        call a 2 c2
        > start a 2
        end a 2 set:x
        > propose wake a 1; turn a 2 ok
        wait 1000
        > start a 1
        commit
        > reply c2 ok
        end a 1 passed
        > propose finished 1; turn a 1 ok
        wait 1000
        ",
    );
}

#[test]
fn neither_a_name_nor_a_completion_ends_a_backoff() {
    check_after(
        &[WAITING, SUSPEND],
        "
        wait 1000
        > start a 1
        end a 1 panic
        > propose fail a 1, again at 1050
        call a 2 c2
        > start a 2
        end a 2 set:x
        > propose turn a 2 ok
        commit
        commit
        > reply c2 ok
        lead
        call a 3 c3
        > start a 3
        end a 3 set:x
        > propose turn a 3 ok
        complete a 1 c4 reject
        > propose note completion 1; complete a 1
        commit
        > reply c3 ok
        commit
        > reply c4 accepted
        wait 50
        > start a 1
        ",
    );
}

#[test]
fn a_deletion_ends_a_waiting_message_instead_of_waking_it() {
    check_after(
        &[WAITING, SUSPEND],
        "
        attach a 1 c3
        call a 2 c2
        > start a 2
        end a 2 delete set:x
        > propose wake a 1; turn a 2 ok; forget finished; turn a 1 TURN_ABANDONED
        commit
        > reply c2 ok
        > reply c3 TURN_ABANDONED
        timeline a
        > []
        complete a 1 c4 good
        > propose note completion 1; complete nothing
        commit
        > reply c4 NOT_FOUND
        wait 1000
        ",
    );
}

#[test]
fn a_cancelled_message_is_not_woken_until_its_dead_letter_is_retried() {
    check_after(
        &[WAITING, SUSPEND],
        "
        operator cancel a 1
        > propose finished 1; fail a 1, given up
        call a 2 c2
        > start a 2
        end a 2 set:x
        > propose turn a 2 ok
        commit
        > operator true
        commit
        > reply c2 ok
        complete a 1 c3 reject
        > propose note completion 1; complete a 1
        commit
        > reply c3 accepted
        operator retry
        > propose letter a 1
        commit
        > operator true
        > start a 1
        end a 1 passed
        > propose finished 1; turn a 1 ok
        ",
    );
}

#[test]
fn an_operator_ends_a_backoff() {
    check(
        "
        send a 1 c1
        > start a 1
        end a 1 refused
        > propose accept a 1; fail a 1, again at 50
        commit
        > reply c1 accepted
        operator retry b 1
        > propose wake b 1
        commit
        > operator false
        operator retry a 1
        > propose wake a 1
        commit
        > operator true
        > start a 1
        operator retry a 1
        > propose wake a 1
        commit
        > operator false
        end a 1
        > propose turn a 1 ok
        commit
        wait 50
        ",
    );
}

#[test]
fn an_operator_ends_neither_a_wait_nor_a_delay() {
    check_after(
        &[WAITING, SUSPEND],
        "
        operator retry a 1
        > operator false
        send b 2 c2 due:500
        > propose accept b 2
        commit
        > reply c2 accepted
        operator retry b 2
        > operator false
        ",
    );
}
